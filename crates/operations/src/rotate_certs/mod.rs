//! `certs rotate` replaces the CAs and the service account key in three phases: trust both keys,
//! sign with the new one, drop the old one. `certs renew --ca` uses the same steps for a single
//! phase, and keeps the keys.
//!
//! The order is that of <https://kubernetes.io/docs/tasks/tls/manual-rotation-of-ca-certificates/>.

mod bootstrap_tokens;
mod change_hosts;
mod context;
mod decide;
mod dependents;
mod find_keys;
mod key_store;
mod leaves;
mod new_keys;
mod phase;
mod plan;
mod preconditions;
mod prepare;
mod prove;
mod restart_pods;
mod select_keys;
mod signer;
mod tokens;

pub(crate) use find_keys::refuse_expired_authority;
pub use kopsrun_facts::certs::rotation::KeyPurpose;

use crate::Operation;
use context::RotateContext;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_steps::rolling::RollingOptions;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;

/// The name of the command in run records.
pub const COMMAND: &str = kopsrun_step_engine::overtaken::ROTATE_CERTS;
/// The default validity of a CA in days, the same as in kubeadm.
pub const DEFAULT_CA_DAYS: i64 = 3650;

/// The state that a run should reach.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RotationGoal {
    /// The new keys sign, and the old ones are still trusted.
    #[default]
    Rotate,
    /// Only the old keys are left.
    Back,
    /// Only the new keys are left.
    Commit,
    /// The CAs keep their keys, and expire later.
    Extend,
}

impl RotationGoal {
    /// Returns the adjectives for the keys that stay and for those that are retired, in that order.
    fn name_keys(self) -> (&'static str, &'static str) {
        if self == Self::Back {
            ("old", "new")
        } else {
            ("new", "old")
        }
    }
}

/// Options of `certs rotate` and `certs renew --ca`, stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RotateCertsOptions {
    pub goal: RotationGoal,
    /// The keys to rotate. If empty, all keys of the cluster, or those of the rotation that is
    /// under way.
    pub only: Vec<KeyPurpose>,
    /// The validity of new CAs, in days.
    pub days: i64,
    /// A file on the controller with the certificate of the new CA. `ca_key` has its private key.
    pub ca_cert: Option<PathBuf>,
    pub ca_key: Option<PathBuf>,
    /// A directory on the controller for signing requests and their certificates.
    pub requests: Option<PathBuf>,
    pub restart_pods: bool,
    /// The maximum age of the last backup, and the drain options for `restart_pods`.
    #[serde(flatten)]
    pub rolling: RollingOptions,
}

pub(crate) struct RotateCertsFindings {
    rotation: Arc<RotateContext>,
    notes: Vec<String>,
    restarts: PlanPart,
    is_commit_begun: bool,
}

impl Operation for RotateCertsOptions {
    type Facts = RotateCertsFindings;

    const DRAINS_NODES: bool = true;

    fn command(&self) -> &'static str {
        match self.goal {
            RotationGoal::Extend => "certs renew --ca",
            _ => COMMAND,
        }
    }

    fn refuses_new_machines(&self, _: &RunContext) -> bool {
        true
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        prepare::lock_cluster(self, cx).await
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        decide::decide(cx, self, state)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let title = match self.goal {
            RotationGoal::Rotate => "Rotate the cluster's keys",
            RotationGoal::Back => "Go back to the old keys",
            RotationGoal::Commit => "Drop the old keys for good",
            RotationGoal::Extend => "Renew the CAs with the same keys",
        };
        let steps = plan::plan_steps(&facts.rotation, &facts.restarts, facts.is_commit_begun);
        let restarted = "the components that read the changed keys, one host at a time";
        let part = PlanPart::from_notes(facts.notes.clone())
            .followed_by(steps)
            .with_notes([PlanImpact::Restart.describe(restarted)])
            .with_notes(
                self.restart_pods
                    .then(|| PlanImpact::Drain.describe("each node, once")),
            )
            .with_time(10);
        Ok(OperationPlan::new(title, part))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let has_kubeconfigs = facts
            .rotation
            .state()
            .record
            .find_key(KeyPurpose::Kubernetes)
            .is_some();
        let if_kubernetes = |hint: &str| has_kubeconfigs.then(|| hint.to_owned());
        let proof = facts.rotation.proof.get().cloned().unwrap_or_default();

        let done = match self.goal {
            RotationGoal::Rotate => OperationReport::done("the cluster uses the new keys; THE OLD ONES STILL WORK")
                .hint("give new credentials to all people and programs outside the cluster")
                .hint(suggest_command("then see what still needs the old keys", "kopsrun certs rotate --commit --plan")),
            RotationGoal::Back => OperationReport::done(proof),
            RotationGoal::Commit => OperationReport::done(proof).hint("older backup sets have the old keys, and a rebuild from one brings them back").hints(facts.rotation.deletes_bootstrap_tokens().then_some("if a program joins nodes with a bootstrap token, give it a new one: kubeadm token create")),
            RotationGoal::Extend => OperationReport::done("all hosts have the renewed CAs")
                .hints(if_kubernetes("running pods and kubeconfigs outside the cluster keep the old expiry date: restart or replace them before it"))
                .hint(suggest_command("back up the new certificates", "kopsrun backup create --only certs")),
        };
        Ok(ended.into_report(cx, done, "hosts that are done keep the change"))
    }
}
