//! Renews certificates with the cluster's own CAs, one node at a time.
//!
//! Keys, names and extensions are kept, so a certificate matches its key at every moment, and one
//! rename installs the new one. etcd reads its files for every new connection and is not restarted.
//! The Kubernetes control-plane components are restarted.

mod collect_facts;
mod decide;
mod facts;
mod file_content;
mod health;
mod kubelet;
mod node;
mod processes;
mod remaining;
mod renew_context;
mod steps;
pub(crate) mod subjects;

pub(crate) use decide::find_due_certificates;
pub use facts::{CertificateUse, RenewOptions};

use crate::Operation;
use kopsrun_state::{ClusterState, PlanResult, StateReader};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{OperationError, OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_steps::{change_settings, lock_if_serving};
use std::sync::Arc;

/// The name of this command in run records.
pub const COMMAND: &str = "certs renew";
/// The file in the run record that holds the decisions of the renewal.
const INTENT: &str = "intent.json";

pub(crate) struct RenewFindings {
    /// The context of the steps, or `None` if no certificate can or needs to be renewed.
    context: Option<Arc<renew_context::RenewContext>>,
    notes: Vec<String>,
    /// One line for each certificate.
    details: Vec<String>,
    /// The failure to report for due certificates that kopsrun cannot renew, with hints.
    unrenewed: Option<OperationError>,
    /// True if the notes name certificates that are not renewed.
    is_incomplete: bool,
}

impl Operation for RenewOptions {
    type Facts = RenewFindings;

    fn list_hosts(&self) -> Option<Vec<String>> {
        Some(self.hosts.clone())
    }

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        change_settings::wait_for_reverts(cx, &self.hosts).await?;

        let members = decide::list_members(&cx.site);
        if cx.mode.plan_only || !members.iter().any(|host| self.hosts.contains(host)) {
            return Ok(());
        }
        let Err(stop) = lock_if_serving(cx).await else {
            return Ok(());
        };

        // A run that has nothing to renew would not have used the lock.
        let mut reader = StateReader::new(cx);
        match reader.decide(|state| self.decide(cx, state)).await {
            Ok(findings) if findings.context.is_none() => Ok(()),
            _ => Err(stop),
        }
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        decide::decide(cx, self, state)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let mut part = PlanPart::from_notes(facts.notes.clone());
        part.details.clone_from(&facts.details);
        if let Some(renewal) = &facts.context {
            let restarted = "the components that read a renewed file, one node at a time";
            let hosts = renewal.hosts.iter();
            part = part
                .followed_by(PlanPart::from_steps(
                    hosts.map(|host| steps::renew_node::step(renewal, host)),
                ))
                .ends_with(Some(steps::verify::step(renewal)))
                .with_intent(INTENT, None, &renewal.intent)
                .with_notes([PlanImpact::Restart.describe(restarted)])
                .with_time(renewal.hosts.len());
        }
        Ok(OperationPlan::new("Renew certificates", part))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let mut done = match &facts.context {
            Some(renewal) => OperationReport::done(renewal.done.get().cloned().unwrap_or_default())
                .hints(renewal.unwell.iter().map(|host| {
                    suggest_command(format!("the control plane of {host} was unhealthy before, and was not checked; to do that"), "kopsrun doctor")
                }))
                .hint(format!(
                    "the old certificates are kept in the same directories as *{}{}",
                    kopsrun_backup::find_certificates::BEFORE,
                    cx.run.id()
                ))
                .hint(suggest_command("back up the new certificates", "kopsrun backup create --only certs"))
                .hints(facts.is_incomplete.then(|| {
                    "some certificates were not renewed: the plan's notes name them".to_owned()
                })),
            None if facts.unrenewed.is_some() => OperationReport::done("nothing was changed"),
            None if facts.is_incomplete => OperationReport::failed(OperationError::new(
                "the certificates in the notes were not renewed; nothing was changed",
            )),
            None => OperationReport::done("no certificate needs renewal; nothing was changed"),
        };

        let has_quorum = facts
            .context
            .as_ref()
            .and_then(|renewal| renewal.quorum_of_damaged_etcd.get());
        if let Some(has_quorum) = has_quorum {
            done.next.insert(
                0,
                suggest_command(
                    "the new certificates are in place; bring the rest of the cluster back",
                    "kopsrun recover",
                ),
            );
            if !has_quorum && !self.is_best_effort {
                done = OperationReport::failed(done.to_failure());
            }
        }
        if let Some(mut why) = facts.unrenewed.clone() {
            why.message = format!("{}; {}", why.message, done.message.unwrap_or_default());
            done = OperationReport::failed(why).hints(done.next);
        }

        Ok(ended.into_report(
            cx,
            done,
            "nodes on which the new certificates work keep them, the others have their old ones",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::draw_operation;
    use jiff::Timestamp;
    use kopsrun_step_engine::test_cluster::{TestCluster, assert_plan};
    use std::collections::BTreeSet;

    #[test]
    fn hosts_are_renewed_one_at_a_time_and_verified_together() {
        let cluster = TestCluster::new();
        let options = RenewOptions::default();
        let context = renew_context::RenewContext {
            cx: cluster.cx.clone(),
            targets: Vec::new(),
            hosts: ["node1", "node2"].map(str::to_owned).into(),
            signed: Default::default(),
            intent: facts::RenewIntent {
                options: options.clone(),
                begin: Timestamp::UNIX_EPOCH,
                healthy_hosts: BTreeSet::new(),
            },
            health: health::HealthBefore::Apart,
            unwell: BTreeSet::new(),
            restarted_kubelets: Default::default(),
            first_remaining: None,
            quorum_of_damaged_etcd: Default::default(),
            done: Default::default(),
        };
        let facts = RenewFindings {
            context: Some(Arc::new(context)),
            notes: Vec::new(),
            details: Vec::new(),
            unrenewed: None,
            is_incomplete: false,
        };

        assert_plan(
            "renew-certificates",
            &draw_operation(&cluster, &options, &facts),
        );
    }
}
