//! Updates the operating system, node by node. Control-plane and etcd hosts go first, one at a time
//! and the etcd leader last. One worker node follows, then the others as the budgets allow.

mod advisory;
mod decide;
mod oval;
mod packages;
mod pending;
mod report;
mod system_change;

pub use pending::{PendingUpdates, list_pending_updates};

use crate::Operation;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::system_packages::UpdateSelection;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_steps::change_settings;
use kopsrun_steps::lock_cluster;
use kopsrun_steps::rolling::{self, RollingContext, RollingOptions, RollingTarget, steps};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;
use system_change::SystemChange;

/// The name of the command in run records.
pub const COMMAND: &str = "patch";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RebootPolicy {
    #[default]
    IfNeeded,
    Always,
    Never,
}

/// Options of `patch`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PatchOptions {
    pub security: bool,
    /// Update only these packages, even if they are held. If empty, update all that are not held.
    pub packages: Vec<String>,
    pub reboot: RebootPolicy,
    /// The absolute path of a vulnerability scanner's report.
    pub advisory: Option<PathBuf>,
    #[serde(flatten)]
    pub rolling: RollingOptions,
}

impl PatchOptions {
    fn to_selection(&self) -> UpdateSelection {
        UpdateSelection {
            only_security: self.security,
            named: self.packages.clone(),
        }
    }
}

pub(crate) struct PatchFindings {
    change: Arc<SystemChange>,
    advisory: Vec<advisory::ScannerFinding>,
    rollout: Arc<RollingContext>,
    notes: Vec<String>,
    /// The hosts that have work left, in the order in which they are patched.
    waves: Vec<Vec<RollingTarget>>,
}

impl PatchFindings {
    fn count_hosts(&self) -> usize {
        self.waves.iter().map(Vec::len).sum()
    }
}

impl PatchOptions {
    fn describe_impacts(&self, waves: &[Vec<RollingTarget>]) -> Vec<String> {
        let hosts = list_some(waves.iter().flatten().map(|target| &target.name));
        let reboots = match self.reboot {
            RebootPolicy::IfNeeded => {
                PlanImpact::Reboot.describe(format!("{hosts}, if an update needs it"))
            }
            RebootPolicy::Always => PlanImpact::Reboot.describe(hosts),
            RebootPolicy::Never => {
                PlanImpact::Restart.describe(format!("the updated services on {hosts}"))
            }
        };

        let mut notes = vec![reboots, self.rolling.estimate_time(waves.len())];
        notes.extend(rolling::describe_drains(waves));
        notes
    }
}

/// Returns the note on reboots of etcd hosts, or `None` if the plan has none. The reboot of the only
/// member is a downtime, which has its own note.
fn describe_etcd_risk(cx: &RunContext, waves: &[Vec<RollingTarget>]) -> Option<String> {
    let members = kopsrun_step_engine::groups::etcd_hosts(&cx.site);
    let hosts = waves.iter().flatten().map(|target| &target.host);
    let hosts = list_some(hosts.filter(|host| members.contains(host)));
    (members.len() > 1 && !hosts.is_empty()).then(|| {
        PlanImpact::Risk.describe(format!(
            "etcd has one member fewer during each reboot of {hosts}"
        ))
    })
}

impl Operation for PatchOptions {
    type Facts = PatchFindings;

    const DRAINS_NODES: bool = true;

    fn refuses_new_machines(&self, _: &RunContext) -> bool {
        true
    }

    fn list_hosts(&self) -> Option<Vec<String>> {
        Some(self.rolling.hosts.clone())
    }

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        // A revert survives a reboot, and would restart components while the next node is down.
        change_settings::wait_for_reverts(cx, &self.rolling.hosts).await?;

        // An unreachable API explains more than a failure of the lock would.
        cx.kube().await?;
        lock_cluster(cx).await
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        decide::decide(cx, self, state)
    }

    fn plan(&self, cx: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        if facts.waves.is_empty() {
            return Ok(OperationPlan::default());
        }
        let what = match self.reboot {
            RebootPolicy::IfNeeded => "install updates, reboot if needed",
            RebootPolicy::Always => "install updates, reboot",
            RebootPolicy::Never => "install updates, restart services",
        };

        let targets = facts.waves.iter().flatten();
        let hosts = targets.map(|target| target.host.clone()).collect();
        let mut all = vec![steps::stage::step(&facts.rollout, "the updates", hosts)];
        for wave in self.rolling.join_waves(facts.waves.clone()) {
            let title = format!("Patch {}", list_some(rolling::names(&wave)));
            all.push(steps::wave::step(&facts.rollout, wave, title, what));
        }
        let mut notes = facts.notes.clone();
        notes.extend(self.describe_impacts(&facts.waves));
        if self.reboot != RebootPolicy::Never {
            notes.extend(describe_etcd_risk(cx, &facts.waves));
        }
        Ok(OperationPlan::new(
            format!("Patch {}", count_of(facts.count_hosts(), "node")),
            PlanPart::new(notes, all),
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let mut systems = facts.change.hosts.values();
        let done = OperationReport::done(match facts.count_hosts() {
            0 if systems.any(|system| !system.unclassified.is_empty()) => {
                "no update is marked for security; nothing was changed".to_owned()
            }
            0 => "there is nothing to install; nothing was changed".to_owned(),
            count => format!("{} patched and healthy", count_of(count, "node")),
        });
        let report = ended
            .into_report(cx, done, rolling::UNDONE)
            .hints(facts.change.describe_gaps());
        if cx.mode.plan_only {
            return Ok(report);
        }
        let written = facts.change.finish_report(cx, &facts.advisory).await;
        pending::write_counts(cx, &facts.change);
        Ok(report.hint(match written {
            Ok(()) => format!(
                "patch report: {}",
                cx.run.dir().entry(report::FILE).display()
            ),
            Err(why) => why.message,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::draw_operation;
    use kopsrun_step_engine::test_cluster::{TestCluster, assert_plan};
    use kopsrun_steps::rolling::findings_for_tests::{make_rollout, make_target};
    use std::collections::BTreeMap;

    #[test]
    fn updates_are_staged_before_the_first_wave() {
        let cluster = TestCluster::new();
        let options = PatchOptions::default();
        let change = Arc::new(SystemChange {
            is_report_saved: false.into(),
            options: options.clone(),
            hosts: BTreeMap::new(),
            report: Default::default(),
        });
        let waves: [&[&str]; 3] = [&["node1"], &["node4"], &["node5", "node6"]];
        let facts = PatchFindings {
            rollout: make_rollout(&cluster, COMMAND, "", Arc::clone(&change) as _),
            change,
            advisory: Vec::new(),
            notes: Vec::new(),
            waves: waves
                .map(|wave| {
                    wave.iter()
                        .map(|host| make_target(&cluster, host))
                        .collect()
                })
                .into(),
        };
        assert_plan("patch", &draw_operation(&cluster, &options, &facts));
    }
}
