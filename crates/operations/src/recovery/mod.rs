//! `kopsrun recover`: examines all machines and disks, and chooses the operations that lose the
//! least data. Each operation is a child run that checks its own preconditions again. The cluster
//! is assessed again after each.

mod carry_out;
mod certificates;
mod emptied_cluster;
mod fence_hosts;
mod forecast;
mod lost_control_plane;
mod new_writes;
mod nodes;
mod other_sets;
#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod table_tests;
#[cfg(test)]
mod tests;
mod with_quorum;
mod without_quorum;

pub use forecast::{LostParts, forecast_recovery};
pub(crate) use lost_control_plane::takes_over;

use crate::change_address::{find_only_server, is_change_begun};
use crate::rebuild;
use crate::replace_node;
use crate::restore_etcd::decide::find_intent_of_run;
use crate::restore_etcd::{self, facts::RestoreIntent};
use jiff::SignedDuration;
use kopsrun_backup::KnownCluster;
use kopsrun_cluster::etcd::wal::WalIdentity;
use kopsrun_facts::backup_catalog::ListedSet;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_facts::fence;
use kopsrun_journal::{RunEnd, RunState, RunSummary};
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::{OperationError, RunContext, groups};
use kopsrun_steps::readiness::ReadyTimeout;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;

/// The name of this command in run records.
pub const COMMAND: &str = "recover";

/// Options of `recover`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecoverOptions {
    /// The hosts and members that are confirmed to be powered off.
    pub fenced: Vec<String>,
    /// The host whose data to use, even if other hosts have newer data.
    pub from: Option<String>,
    /// A directory on the controller with etcd and etcdutl or etcdctl.
    pub programs: Option<PathBuf>,
    /// Further directories in which to search for etcd.
    pub path: Vec<PathBuf>,
    /// The fingerprint of a new machine's host key. It is not recorded, because the key is stored
    /// before anything else is done.
    #[serde(skip)]
    pub host_key: Option<String>,
    /// The time limit for each node that is made anew. Only `replace-node` sets and records it.
    #[serde(skip)]
    pub ready_timeout: ReadyTimeout,
}

/// One operation of a recovery. It is displayed as the equivalent command, if there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecoveryAction {
    /// Renew the expired certificates on these hosts.
    RenewCerts(Vec<String>),
    StartEtcd,
    /// Give this host, the only server, the address that its machine has now.
    ChangeAddress(String),
    /// Recover from the data of this host or, if `None`, of the host with the most advanced log.
    FromSurvivor(Option<String>),
    Restore(String),
    /// Restore this backup set over the only member, which runs without the cluster's data.
    RestoreOverEmptied(String),
    /// Rebuild the control plane on empty machines from this backup set.
    Rebuild(String),
    /// Do the same beside an external etcd, which keeps its data.
    RebuildBesideEtcd(String),
    /// Install kubespray's control plane from this backup set, beside an etcd that keeps its data.
    Reinstall(String),
    Reclaim,
    RemoveCorrupt {
        ids: Vec<u64>,
        has_alarm: bool,
    },
    /// Remove the etcd member with this hexadecimal ID.
    RemoveMember(String),
    ReplaceNode(String),
    UpdateEtcdServers,
}

impl fmt::Display for RecoveryAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RenewCerts(_) => write!(f, "certs renew --within 0"),
            Self::UpdateEtcdServers => write!(f, "update --etcd-servers on the API servers"),
            Self::StartEtcd => write!(f, "start etcd and the control plane"),
            Self::ChangeAddress(host) => write!(f, "move {host} to its new address"),
            Self::FromSurvivor(None) => write!(f, "recover etcd from a surviving member"),
            Self::FromSurvivor(Some(host)) => write!(f, "recover etcd from the data on {host}"),
            Self::Restore(set) => write!(f, "restore etcd {set}"),
            Self::RestoreOverEmptied(set) => write!(f, "restore etcd {set} --rollback"),
            Self::Rebuild(set) | Self::RebuildBesideEtcd(set) => write!(f, "rebuild {set}"),
            Self::Reinstall(set) => write!(f, "install the control plane from {set}"),
            Self::Reclaim => write!(f, "etcd reclaim"),
            Self::RemoveCorrupt {
                has_alarm: true, ..
            } => write!(f, "clear the CORRUPT alarm"),
            Self::RemoveCorrupt { .. } => write!(f, "remove each member whose data differs"),
            Self::RemoveMember(id) => write!(f, "etcd remove {id}"),
            Self::ReplaceNode(host) => write!(f, "replace-node {host}"),
        }
    }
}

/// The findings of an assessment, and the resulting actions. It is rebuilt after its first action.
#[derive(Debug, Default)]
pub(crate) struct RecoveryPlan {
    pub notes: Vec<String>,
    pub actions: Vec<RecoveryAction>,
    /// The problems that no action can fix, each with advice for the operator.
    pub problems: Vec<OperatorHint>,
    /// The name of any node, to own the test pod. `None` if no node was read from Kubernetes.
    pub any_node: Option<String>,
    /// The nodes that are not Ready, although they run on their own machines.
    pub unready_nodes: Vec<String>,
}

impl RecoverOptions {
    /// Returns the plan with which a new recovery would begin.
    pub(crate) fn plan_start(
        &self,
        cx: &RunContext,
        state: &ClusterState,
    ) -> PlanResult<RecoveryPlan> {
        let only = |action| RecoveryPlan {
            actions: vec![action],
            ..RecoveryPlan::default()
        };
        let expired = self.find_expired_hosts(cx, state);
        let plan = if self.from.is_some() {
            Ok(only(RecoveryAction::FromSurvivor(self.from.clone())))
        } else {
            assess(&cx.site, &self.fenced, &[], state)
        };

        let expired = expired?;
        if expired.is_empty() {
            plan
        } else {
            Ok(only(RecoveryAction::RenewCerts(expired)))
        }
    }
}

/// The input that all parts of one assessment share.
struct DisasterFacts<'a> {
    site: &'a ClusterSite,
    state: &'a ClusterState,
    fenced: &'a [String],
    /// The nodes that have become Ready since `state` listed them.
    late_nodes: &'a [String],
    /// The reachable hosts of the etcd group.
    hosts: &'a [String],
    data: Vec<(RestoreHost, WalIdentity)>,
    known: Option<&'a KnownCluster>,
    /// The runs on this cluster, the oldest first.
    runs: &'a [RunSummary],
}

/// Plans the recovery of the cluster, without I/O. `fenced` are the hosts that are confirmed to be
/// powered off. `late_nodes` count as Ready, whatever `state` says.
///
/// # Errors
/// Nothing is left to recover from, or the operator must choose whose data to keep.
fn assess(
    site: &ClusterSite,
    fenced: &[String],
    late_nodes: &[String],
    state: &ClusterState,
) -> PlanResult<RecoveryPlan> {
    let runs = state.cluster_runs();
    let (hosts, mut closed) = state.split_reachable(groups::require_etcd_hosts(site)?)?;
    let mut plan = RecoveryPlan::default();
    plan.problems
        .extend(closed.iter().map(|(host, _)| describe_unreached(host)));
    closed.retain(|(host, _)| !fenced.contains(host));

    let data = hosts.iter();
    let data = collect_all(data.map(|host| state.host(host).member_with_data(site.etcd_cluster)));
    let census = state.etcd_census(&hosts);
    let known = state.last_seen_cluster(site);
    if let Some(action) = lost_control_plane::choose_resumption(site, &hosts, state)? {
        plan.notes
            .push("a rebuild was interrupted and will be finished first".to_owned());
        plan.actions.push(action);
        return Ok(plan);
    }

    PlanChecks::default()
        .and(&data)
        .and(&census)
        .and(&known)
        .finish()?;
    let census = census?;
    let facts = DisasterFacts {
        site,
        state,
        fenced,
        late_nodes,
        hosts: &hosts,
        data: data?.into_iter().flatten().collect(),
        known: known?,
        runs: runs?,
    };

    let serving = census.quorum.as_ref();
    let serving = serving.map(|majority| (majority.cluster_id, majority.voters));
    if let Some(action) = facts.find_interrupted_restore(serving)? {
        plan.notes
            .push("a restore was interrupted and will be finished first".to_owned());
        plan.actions.push(action);
    } else if let Some(host) = facts.find_interrupted_move()? {
        plan.notes
            .push("a change of address was interrupted and will be finished first".to_owned());
        plan.actions.push(RecoveryAction::ChangeAddress(host));
    } else if let Some(host) = facts.find_emptied_host(census.quorum.as_ref())? {
        if let Some(why) = refuse_unreachable(closed) {
            return Err(why.into());
        }
        let action = facts.choose_set_for_emptied(host, &mut plan.notes)?;
        plan.actions.push(action);
    } else if census.quorum.is_some() {
        facts.check_install_marks(&mut plan.notes)?;
        facts.with_quorum(&mut plan)?;
    } else {
        let empty_hosts = facts.list_empty_hosts();
        let action = facts.without_quorum(&census.members, &mut plan.notes);
        let action = action.attempt()?;
        // Hosts with a fence device are powered off before the action, so they need no `--fenced`.
        if action.is_ok() && !hosts.is_empty() {
            closed.retain(|(host, _)| !fence::has_device(site, host));
        }
        // An unreachable host may have better data than all others, so nothing else is refused.
        if action != Ok(RecoveryAction::StartEtcd)
            && let Some(why) = refuse_unreachable(closed)
        {
            return Err(why.into());
        }

        if let Ok(RecoveryAction::Restore(set)) = &action
            && facts.restores_control_plane(set)?
        {
            plan.actions.push(action?);
            return Ok(plan);
        }

        // A rebuild joins all empty machines itself.
        let is_rebuild = matches!(action, Ok(RecoveryAction::Rebuild(_)));
        let is_restore = matches!(action, Ok(RecoveryAction::Restore(_)));
        plan.actions.push(action?);
        if is_restore && let Some(next) = facts.choose_action_beside_etcd(&mut plan.notes)? {
            plan.actions.push(next);
        } else if !is_rebuild {
            plan.actions
                .extend(empty_hosts?.into_iter().map(RecoveryAction::ReplaceNode));
        }
    }
    Ok(plan)
}

fn refuse_unreachable(mut hosts: Vec<(String, OperationError)>) -> Option<OperationError> {
    let options: Vec<String> = hosts
        .iter()
        .map(|(host, _)| format!("--fenced {host}"))
        .collect();
    let options = options.join(" ");
    Some(match hosts.len() {
        0 => return None,
        1 => hosts.remove(0).1.hint(format!(
            "it may have the newest data; to confirm that it is lost or powered off: {options}"
        )),
        count => OperationError::new(format!("{count} etcd hosts are unreachable"))
            .with_causes(&hosts)
            .hint(format!(
                "they may have the newest data; to confirm that they are lost or powered off: {options}"
            )),
    })
}

fn describe_source(set: &ListedSet) -> String {
    format!(
        "best recovery source: the backup taken {}, at revision {}",
        set.taken.strftime("%F %T UTC"),
        set.revision
    )
}

/// Describes an unreachable host. The text is the same for etcd members and nodes, so that a host
/// that is both is listed only once.
fn describe_unreached(host: &str) -> OperatorHint {
    suggest_command(
        format!("{host} is unreachable; after replacing its machine"),
        "kopsrun recover --accept-new-host-key",
    )
    .value(&host)
}

impl DisasterFacts<'_> {
    fn list_empty_hosts(&self) -> PlanResult<Vec<String>> {
        let hosts = self.hosts.iter().map(|name| {
            let is_empty = self.state.host(name).is_empty_of_etcd()?;
            Ok(is_empty.then(|| name.clone()))
        });
        Ok(collect_all(hosts)?.into_iter().flatten().collect())
    }

    /// Returns the runs of `command`, the newest first. Refused runs and runs that only planned are
    /// skipped.
    fn list_runs(&self, command: &'static str) -> impl Iterator<Item = &RunSummary> {
        self.runs.iter().rev().filter(move |run| {
            run.meta.command == command
                && !run.meta.only_plans()
                && run.state != RunState::Ended(RunEnd::Refused)
        })
    }

    /// Returns true if the run was killed or got stuck within the last day.
    fn is_interrupted(&self, run: &RunSummary) -> bool {
        self.state.now().duration_since(run.last) < SignedDuration::from_hours(24)
            && matches!(run.state, RunState::Killed | RunState::Ended(RunEnd::Stuck))
    }

    fn is_being_replaced(&self, host: &str) -> bool {
        let newest = self
            .list_runs(replace_node::COMMAND)
            .find(|run| run.meta.options["node"] == host && run.meta.options["with"].is_null());
        // A rebuild since has made the node anew. The replacement may have started it itself.
        let is_overtaken = |run: &RunSummary| {
            self.list_runs(rebuild::COMMAND)
                .any(|later| later.last > run.meta.started)
        };
        newest.is_some_and(|run| self.is_interrupted(run) && !is_overtaken(run))
    }

    /// Returns the only server if the change of its address is unfinished. A report has no marks.
    fn find_interrupted_move(&self) -> PlanResult<Option<String>> {
        match find_only_server(self.site) {
            Some(host) if !self.data.is_empty() && !self.state.is_for_report() => {
                Ok(is_change_begun(self.state.host(&host))?.then_some(host))
            }
            _ => Ok(None),
        }
    }

    /// Returns the decisions of the newest restore that has recorded any, if it was interrupted.
    fn find_interrupted_intent(&self) -> PlanResult<Option<&RestoreIntent>> {
        for run in self.list_runs(restore_etcd::COMMAND) {
            // A record that can't be read matters only if its run was interrupted.
            match find_intent_of_run(&run.meta.id, self.state).attempt()? {
                Ok(None) => {}
                intent if self.is_interrupted(run) => return Ok(intent?),
                _ => break,
            }
        }
        Ok(None)
    }

    /// Returns the action that finishes a restore which has already moved data. The disks then hold
    /// neither the old cluster nor the new one.
    ///
    /// `serving` is the cluster ID and number of voters of the running etcd, if it has quorum.
    fn find_interrupted_restore(
        &self,
        serving: Option<(u64, usize)>,
    ) -> PlanResult<Option<RecoveryAction>> {
        let Some(intent) = self.find_interrupted_intent()? else {
            return Ok(None);
        };

        let id = intent.cluster_id();
        let old_data = self.hosts.iter();
        let old_data = collect_all(old_data.map(|host| self.state.host(host).old_etcd_data()))?;
        let mut old_data = old_data.into_iter().flatten();
        let has_begun = self.data.iter().any(|(_, identity)| identity.cluster == id)
            || old_data.any(|(path, _)| path.ends_with(&intent.old_data_name()))
            || serving.is_none() && self.has_emptied_data(intent)?;

        // Once the restored cluster has served, its data is newer than the set.
        let has_served = self.known.is_some_and(|seen| seen.had_cluster_id(id));
        let goes_on = serving.map_or(has_begun && !has_served, |current| {
            current == (id, intent.members.len())
        });
        Ok(goes_on.then(|| RecoveryAction::Restore(intent.set.clone())))
    }
}
