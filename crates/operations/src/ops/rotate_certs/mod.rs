//! `certs rotate` replaces the CAs and the service account key in three phases: trust both keys,
//! sign with the new one, drop the old one. `certs renew --ca` uses the same steps for a single
//! phase, and keeps the keys.
//!
//! The order is that of <https://kubernetes.io/docs/tasks/tls/manual-rotation-of-ca-certificates/>.

mod change_hosts;
mod collect_facts;
mod context;
mod dependents;
mod find_keys;
mod key_store;
mod leaves;
mod new_keys;
mod phase;
mod plan;
mod preconditions;
mod prove;
mod restart_pods;
mod signer;
mod tokens;

pub use crate::facts::certs::rotation::KeyPurpose;
pub(crate) use find_keys::refuse_expired_authority;

use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepsEnd, groups};
use crate::facts::{node, recent_backup};
use crate::steps::rolling::RollingOptions;
use context::RotateContext;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;

/// The name of the command in run records.
pub const COMMAND: &str = "certs rotate";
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

    fn command(&self) -> &'static str {
        match self.goal {
            RotationGoal::Extend => "certs renew --ca",
            _ => COMMAND,
        }
    }

    fn refuses_new_machines(&self, _: &RunContext) -> bool {
        true
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let (rotation, servers) = Box::pin(collect_facts::read_context(self, cx)).await?;
        let mut notes = rotation.check_keys(&servers)?;
        let is_commit_begun = rotation.is_commit_begun(&servers);
        let is_commit_due = self.goal == RotationGoal::Commit && !is_commit_begun;
        let mut dependents = Box::pin(rotation.check_hosts(is_commit_due)).await?;

        if rotation.is_first_run() || is_commit_due && !rotation.is_cluster_down {
            Box::pin(rotation.check_health(&servers)).await?;
        }
        if let Some(limit) = self.rolling.backup_age
            && rotation.is_first_run()
        {
            recent_backup::require_recent_backup(&cx.site, limit).await?;
        }

        let mut restarts = PlanPart::default();
        let drops_keys = matches!(self.goal, RotationGoal::Commit | RotationGoal::Back);
        if rotation.has_kubernetes && self.goal != RotationGoal::Extend {
            let kube = node::open(&cx.site).await?;
            if drops_keys {
                dependents.extend(rotation.list_cluster_dependents(&kube).await?);
            }
            if self.restart_pods {
                restarts = restart_pods::plan_restarts(&rotation, &kube).await?;
            }
        }

        if rotation.is_cluster_down {
            notes.push("a CA has expired, so all hosts are changed first, and health is checked at the end".to_owned());
        } else if groups::control_plane_hosts(&cx.site).len() == 1
            || groups::etcd_hosts(&cx.site).len() == 1
        {
            notes.push("there is only one control-plane node or etcd member, so the API pauses at each restart".to_owned());
        }
        if drops_keys {
            notes.extend(dependents);
            let leaves = self.goal.name_keys().1;
            notes.push(format!("every kubeconfig, certificate and token from the {leaves} keys stops working, also outside the cluster"));
        }

        Ok(RotateCertsFindings {
            rotation: Arc::new(rotation),
            notes,
            restarts,
            is_commit_begun,
        })
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let title = match self.goal {
            RotationGoal::Rotate => "Rotate the cluster's keys",
            RotationGoal::Back => "Go back to the old keys",
            RotationGoal::Commit => "Drop the old keys for good",
            RotationGoal::Extend => "Renew the CAs with the same keys",
        };
        let steps = plan::plan_steps(&facts.rotation, &facts.restarts, facts.is_commit_begun);
        Ok(OperationPlan::new(
            title,
            PlanPart::from_notes(facts.notes.clone()).followed_by(steps),
        ))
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
                .hint("then see what still needs the old keys: kopsrun certs rotate --commit --plan"),
            RotationGoal::Back => OperationReport::done(proof),
            RotationGoal::Commit => OperationReport::done(proof).hint("older backup sets have the old keys, and a rebuild from one brings them back").hints(if_kubernetes("bootstrap tokens depend on no key and still work; list them on a control-plane node: kubeadm token list")),
            RotationGoal::Extend => OperationReport::done("all hosts have the renewed CAs")
                .hints(if_kubernetes("running pods and kubeconfigs outside the cluster keep the old expiry date: restart or replace them before it"))
                .hint("back up the new certificates: kopsrun backup certs"),
        };
        Ok(ended.into_report(cx, done, "hosts that are done keep the change"))
    }
}
