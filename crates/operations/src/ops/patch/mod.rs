//! Updates the operating system, node by node. Control-plane and etcd hosts go first, one at a time
//! and the etcd leader last. One worker node follows, then the others as the budgets allow.

mod advisory;
mod oval;
mod packages;
mod report;
mod system_change;

use crate::engine::cluster_site::ClusterSite;
use crate::engine::fan_out::try_join_hosts;
use crate::engine::groups;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepFailure, StepsEnd};
use crate::facts::addresses;
use crate::facts::etcd::host_members;
use crate::facts::etcd::status;
use crate::facts::package_manager;
use crate::facts::{concurrent_maintenance, recent_backup};
use crate::facts::{machine, node};
use crate::steps::lock_cluster;
use crate::steps::rolling::{self, RollingContext, RollingOptions, RollingTarget, steps};
use crate::steps::{maintenance_cordon, readiness};
use crate::wording::{count_of, list_some};
use futures::stream::{self, StreamExt, TryStreamExt};
use kopsrun_cluster::ObservedMember;
use kopsrun_cluster::kube::Node;
use kopsrun_cluster::machine::KernelState;
use kopsrun_journal::EventSink;
use kopsrun_safe_types::foreign::JoinName;
use packages::HostPackages;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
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

impl Operation for PatchOptions {
    type Facts = PatchFindings;

    fn refuses_new_machines(&self, _: &RunContext) -> bool {
        true
    }

    fn list_hosts(&self) -> Option<Vec<String>> {
        Some(self.rolling.hosts.clone())
    }

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let mut names = self.packages.iter();
        if let Some(odd) = names.find(|name| name.is_empty() || !packages::is_plain(name)) {
            return Err(StepFailure::new(format!("'{odd}' is not a valid package name")).into());
        }
        let advisory = self.advisory.as_deref().map(advisory::read).transpose()?;

        let kube = node::open(&cx.site).await?;
        lock_cluster(cx).await?;
        let nodes = addresses::list_nodes(&cx.site, &kube).await?;

        // Ask about losses first: that takes seconds, and the search for updates takes minutes.
        let selected = self
            .rolling
            .hosts
            .iter()
            .filter_map(|host| node::find(&cx.site, &nodes, host));
        let selected: Vec<&str> = selected.map(node::name).collect();
        let mut options = self.rolling.clone();
        match options.drain.ask_about_losses(cx, &kube, &selected).await {
            Ok(agreed) => options.drain = agreed,
            // Only a node that has updates is drained, so it is too early to refuse.
            Err(why) => cx.inform(
                None,
                format!(
                    "on a node that has updates, {}: {}",
                    why.message,
                    why.hints.join("; ")
                ),
            ),
        }

        let change = Arc::new(read_hosts(cx, self, &nodes).await?);
        let roll = Arc::new(RollingContext {
            command: COMMAND,
            step_suffix: String::new(),
            cx: cx.clone(),
            kube,
            options,
            change: Arc::clone(&change) as _,
            progress: Arc::default(),
        });

        let targets = targets(&roll, &change, &nodes).await?;
        let (notes, waves) = match targets.first() {
            None => Default::default(),
            Some(first) => {
                self.rolling.hooks.check(cx, COMMAND, &first.host)?;
                order_waves(&roll, &change, &nodes, targets).await?
            }
        };
        Ok(PatchFindings {
            change,
            advisory: advisory.unwrap_or_default(),
            rollout: roll,
            notes,
            waves,
        })
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        if facts.waves.is_empty() {
            return Ok(OperationPlan::default());
        }
        let what = match self.reboot {
            RebootPolicy::IfNeeded => "install updates, reboot if needed",
            RebootPolicy::Always => "install updates, reboot",
            RebootPolicy::Never => "install updates, restart services",
        };

        let mut all = vec![steps::stage::step(&facts.rollout, "the updates")];
        for wave in self.rolling.join_waves(facts.waves.clone()) {
            let title = format!("Patch {}", list_some(rolling::names(&wave)));
            all.push(steps::wave::step(&facts.rollout, wave, title, what));
        }
        let mut notes = facts.notes.clone();
        notes.extend(self.rolling.estimate_time(facts.waves.len()));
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
        let done = OperationReport::done(match facts.count_hosts() {
            0 => "there is nothing to install; nothing was changed".to_owned(),
            count => format!("{} patched and healthy", count_of(count, "node")),
        });
        let report = ended
            .into_report(cx, done, rolling::UNDONE)
            .hints(left_out(&facts.change));
        if cx.mode.plan_only {
            return Ok(report);
        }
        let written = facts.change.finish_report(&cx.run, &facts.advisory).await;
        Ok(report.hint(match written {
            Ok(()) => format!(
                "patch report: {}",
                cx.run.dir().entry(report::FILE).display()
            ),
            Err(why) => why.message,
        }))
    }
}

/// Returns true for a control-plane or etcd host.
fn is_server(site: &ClusterSite, host: &String) -> bool {
    crate::engine::groups::is_member(site, host) || groups::control_plane_hosts(site).contains(host)
}

/// Reads the package state of the selected hosts that belong to the cluster. Their package lists
/// are refreshed, even if only a plan is made.
async fn read_hosts(
    cx: &RunContext,
    options: &PatchOptions,
    nodes: &[Node],
) -> Result<SystemChange, StepFailure> {
    for host in &options.rolling.hosts {
        node::refuse_contested(&cx.site, nodes, host)?;
    }
    cx.progress("checking the hosts for updates".to_owned());

    let hosts =
        options.rolling.hosts.iter().filter(|host| {
            is_server(&cx.site, host) || node::find(&cx.site, nodes, host).is_some()
        });
    let read = hosts.map(async |host| {
        let leave_out = |why: StepFailure| {
            let limit = groups::advise_limit(&cx.site, &options.rolling.hosts, &[host]);
            why.hint(format!("repair the host, or exclude it: {limit}"))
        };
        let packages = HostPackages::open(&cx.site, host, options)
            .await
            .map_err(leave_out)?;
        package_manager::wait_until_free(&packages.remote, cx.wait())
            .await
            .map_err(leave_out)?;
        let state = packages
            .state("refresh; updates; kept")
            .await
            .map_err(leave_out)?;
        Ok::<_, StepFailure>((host.clone(), (packages, state)))
    });
    let hosts: BTreeMap<_, _> = try_join_hosts(read.collect()).await?.into_iter().collect();

    if hosts.is_empty() {
        return Err(StepFailure::new(
            "none of the selected hosts belongs to the cluster",
        ));
    }
    if let Some(name) = options
        .packages
        .iter()
        .find(|name| !hosts.values().any(|(_, state)| state.has.contains(name)))
    {
        return Err(StepFailure::new(format!(
            "the package {name} is not installed on any selected host"
        )));
    }

    let mut report = report::find_unfinished_report(cx)?;
    for (host, (_, state)) in &hosts {
        report
            .entry(host.clone())
            .or_insert_with(|| report::PatchedHost {
                boot_id_before: state.boot_id.clone(),
                ..Default::default()
            });
    }
    Ok(SystemChange {
        options: options.clone(),
        hosts,
        report: report.into(),
        is_report_saved: false.into(),
    })
}

/// Returns the hosts that have work left.
async fn targets(
    rollout: &RollingContext,
    change: &SystemChange,
    nodes: &[Node],
) -> Result<Vec<RollingTarget>, StepFailure> {
    let reads = change.hosts.iter().map(async |(host, (_, state))| {
        let node = node::find(&rollout.cx.site, nodes, host);
        if change.is_done(host, state) && !node.is_some_and(maintenance_cordon::is_held) {
            return Ok::<_, StepFailure>(None);
        }
        let mut ready = readiness::ReadinessConditions::default();
        if let Some(node) = node {
            node::check_inventory_groups(&rollout.cx.site, node, host)?;
            ready.drivers = rollout.kube.drivers(node::name(node)).await?;
        }
        Ok(Some(RollingTarget {
            name: node.map_or(host.as_str(), node::name).to_owned(),
            host: host.clone(),
            is_node: node.is_some(),
            plane: groups::control_plane_hosts(&rollout.cx.site).contains(host),
            ready,
        }))
    });
    let all: Vec<_> = stream::iter(reads)
        .buffered(rolling::AT_ONCE)
        .try_collect()
        .await?;
    Ok(all.into_iter().flatten().collect())
}

/// Returns the notes for the plan, and the targets in waves. Refuses if the cluster can't do
/// without the hosts while they are patched.
async fn order_waves(
    rollout: &RollingContext,
    change: &SystemChange,
    nodes: &[Node],
    targets: Vec<RollingTarget>,
) -> Result<(Vec<String>, Vec<Vec<RollingTarget>>), StepFailure> {
    let site = &rollout.cx.site;
    let options = &rollout.options;
    let mut notes = concurrent_maintenance::find_maintenance(&rollout.kube, nodes).await?;
    concurrent_maintenance::refuse(&notes, options.despite_others)?;

    let updates: BTreeSet<&str> = change
        .hosts
        .values()
        .flat_map(|(_, state)| &state.updates)
        .map(|update| update.name.as_str())
        .collect();
    notes.push(match updates.len() {
        0 => "no package has an update".to_owned(),
        count => format!(
            "packages to update ({count}): {}",
            updates.into_iter().collect::<Vec<_>>().join(" ")
        ),
    });

    if change.options.reboot != RebootPolicy::Never {
        let checks = targets.iter().map(async |target| {
            let remote = &change.hosts[&target.host].0.remote;
            let model = machine::read_machine(remote).await?;
            machine::check_start_at_boot(&target.host, &model)?;
            machine::check_swap_at_boot(remote, &model).await
        });
        try_join_hosts(checks.collect()).await?;

        let own_boot = KernelState::read_local().boot_id;
        let is_controller = |target: &&RollingTarget| {
            !own_boot.is_empty() && change.hosts[&target.host].1.boot_id == own_boot
        };
        notes.extend(targets.iter().find(is_controller).map(|target| format!(
            "kopsrun runs on {}: a reboot ends this run, and leaves the node cordoned until you run the same command again",
            target.host
        )));
    }
    notes.extend(left_out(change));
    let drained: Vec<_> = targets.iter().filter(|target| target.is_node).collect();
    notes.extend(rolling::survey_pods(&rollout.cx, &rollout.kube, &drained, &options.drain).await?);

    let (mut servers, workers): (Vec<_>, Vec<_>) = targets
        .into_iter()
        .partition(|target| is_server(site, &target.host));
    if !servers.is_empty() {
        if let Some(limit) = options.backup_age {
            notes.push(format!(
                "the backup {} is recent and verified",
                recent_backup::require_recent_backup(site, limit).await?
            ));
        }
        let view = status::etcd(site).await?.view;
        if view.voters().total == 1 || groups::control_plane_hosts(site).len() == 1 {
            notes.push("the cluster has only one control-plane node or etcd member: the API is down while it reboots".to_owned());
        }
        // Hosts that are out of service come first, and the etcd leader last.
        servers.sort_by_cached_key(|target| {
            let seen = host_members::find_member(site, &view, &target.host);
            let serves = seen.is_none_or(ObservedMember::healthy)
                && change.report()[&target.host].out_of_service_since.is_none();
            (
                serves,
                seen.is_some_and(|seen| view.leader == Some(seen.member.id)),
            )
        });
    }

    let mut done_before = groups::control_plane_hosts(site);
    done_before.extend(servers.iter().map(|target| target.host.clone()));
    let budget = rolling::budget_nodes(site, nodes, &done_before, &rolling::names(&workers));
    let worker_waves = rolling::worker_waves(budget, options.budget, false)?;
    let worker_waves = worker_waves.iter().map(|wave| {
        workers
            .iter()
            .filter(|target| wave.contains(&target.name))
            .cloned()
            .collect()
    });

    let server_waves = servers.into_iter().map(|target| vec![target]);
    Ok((notes, server_waves.chain(worker_waves).collect()))
}

/// Returns a note about the packages whose update is held back, or `None` if there are none.
fn left_out(change: &SystemChange) -> Option<String> {
    let kept: BTreeSet<&str> = change
        .hosts
        .values()
        .flat_map(|(_, state)| &state.kept)
        .map(String::as_str)
        .collect();
    (!kept.is_empty()).then(|| {
        format!(
            "held back: {} (to include one, name it in --packages; for Kubernetes use kopsrun upgrade)",
            kept.into_iter().collect::<Vec<_>>().join(" ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_cluster::{TestCluster, assert_plan};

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
            rollout: cluster.rollout(COMMAND, "", Arc::clone(&change) as _),
            change,
            advisory: Vec::new(),
            notes: Vec::new(),
            waves: waves
                .map(|wave| wave.iter().map(|host| cluster.target(host)).collect())
                .into(),
        };
        assert_plan("patch", &cluster.draw_plan(&options, &facts));
    }
}
