//! `kopsrun recover`: examines all machines and disks, and chooses the operations that lose the
//! least data. Each operation is a child run that checks its own preconditions again. The cluster
//! is assessed again after each.

mod carry_out;
mod certificates;
mod fence_hosts;
mod nodes;
mod with_quorum;
mod without_quorum;

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::intents::read_intent;
use crate::engine::run_identity::RunIdentity;
use crate::facts::addresses;
use crate::facts::cluster_identity;
use crate::facts::etcd::detect_quorum;
use crate::facts::etcd::member_host::{self, RestoreHost};
use crate::facts::etcd::{self, stored_data};
use crate::ops::replace_node;
use crate::ops::restore_etcd::{self, INTENT, facts::RestoreIntent};
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::KnownCluster;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::wal::WalIdentity;
use kopsrun_journal::{RunEnd, RunState, RunSummary};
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
}

/// One operation of a recovery. It is displayed as the equivalent command, if there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RecoveryAction {
    /// Renew the expired certificates on these hosts.
    RenewCerts(Vec<String>),
    StartEtcd,
    /// Recover from the data of this host or, if `None`, of the host with the most advanced log.
    FromSurvivor(Option<String>),
    Restore(String),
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
            Self::FromSurvivor(None) => write!(f, "recover etcd from a surviving member"),
            Self::FromSurvivor(Some(host)) => write!(f, "recover etcd from the data on {host}"),
            Self::Restore(set) => write!(f, "restore etcd {set}"),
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
    pub problems: Vec<String>,
    /// The name of any node, to own the test pod. `None` if no node was read from Kubernetes.
    pub any_node: Option<String>,
}

struct DisasterFacts<'a> {
    site: &'a ClusterSite,
    fenced: &'a [String],
    remotes: Vec<RemoteHost>,
    data: Vec<(RestoreHost, WalIdentity)>,
    known: Option<KnownCluster>,
    identity: RunIdentity,
}

/// Examines the cluster and plans its recovery. `fenced` are the hosts that are confirmed to be
/// powered off.
///
/// # Errors
/// Nothing is left to recover from, or the operator must choose whose data to keep.
pub(crate) async fn assess(
    site: &ClusterSite,
    fenced: &[String],
) -> Result<RecoveryPlan, StepFailure> {
    addresses::observe(site, None).await;
    let (remotes, mut closed) = etcd::connect_hosts(site, groups::require_etcd_hosts(site)?).await;
    let mut plan = RecoveryPlan::default();
    plan.problems
        .extend(closed.iter().map(|(host, _)| describe_unreached(host)));
    closed.retain(|(host, _)| !fenced.contains(host));

    let mut data = Vec::new();
    for remote in &remotes {
        data.extend(stored_data::member_with_data(remote).await?);
    }
    let census = detect_quorum::majority(site, &remotes).await?;
    let known = cluster_identity::last_seen(site, &cluster_identity::on_disks(&remotes).await)?;
    let facts = DisasterFacts {
        site,
        fenced,
        remotes,
        data,
        known,
        identity: RunIdentity::read_from_hosts(site).await,
    };

    let serving = census.quorum.as_ref();
    let serving = serving.map(|majority| (majority.cluster_id, majority.voters));
    if let Some(action) = facts.find_interrupted_restore(serving).await? {
        plan.notes
            .push("a restore was interrupted and will be finished first".to_owned());
        plan.actions.push(action);
    } else if census.quorum.is_some() {
        facts.with_quorum(&mut plan).await?;
    } else {
        let action = facts.without_quorum(&census.members, &mut plan.notes).await;
        // Hosts with a fence device are powered off before the action, so they need no `--fenced`.
        if action.is_ok() && !facts.remotes.is_empty() {
            closed.retain(|(host, _)| !crate::facts::fence::has_device(site, host));
        }
        if action != Ok(RecoveryAction::StartEtcd)
            && let Some(why) = refuse_unreachable(closed)
        {
            return Err(why);
        }

        plan.actions.push(action?);
        for remote in &facts.remotes {
            if stored_data::is_empty(remote).await {
                plan.actions
                    .push(RecoveryAction::ReplaceNode(remote.name.clone()));
            }
        }
    }
    Ok(plan)
}

fn refuse_unreachable(mut hosts: Vec<(String, StepFailure)>) -> Option<StepFailure> {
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
        count => StepFailure::new(format!("{count} etcd hosts are unreachable"))
            .with_causes(&hosts)
            .hint(format!(
                "they may have the newest data; to confirm that they are lost or powered off: {options}"
            )),
    })
}

/// Describes an unreachable host. The text is the same for etcd members and nodes, so that a host
/// that is both is listed only once.
fn describe_unreached(host: &str) -> String {
    format!(
        "{host} is unreachable; after replacing its machine: kopsrun recover --accept-new-host-key {host}"
    )
}

impl DisasterFacts<'_> {
    /// Returns the newest run that `is_meant` accepts, if it was killed or got stuck within the
    /// last day. Refused runs and runs that only planned are skipped.
    fn find_unfinished_run(&self, is_meant: impl Fn(&RunSummary) -> bool) -> Option<RunSummary> {
        let mut runs = cluster_identity::cluster_runs(self.site, None, &self.identity)
            .into_iter()
            .rev();
        let newest = runs.find(|run| {
            is_meant(run) && !run.meta.only_plans() && run.state != RunState::Ended(RunEnd::Refused)
        })?;
        let is_recent =
            Timestamp::now().duration_since(newest.last) < SignedDuration::from_hours(24);
        (is_recent
            && matches!(
                newest.state,
                RunState::Killed | RunState::Ended(RunEnd::Stuck)
            ))
        .then_some(newest)
    }

    fn is_being_replaced(&self, host: &str) -> bool {
        let run = self.find_unfinished_run(|run| {
            run.meta.command == replace_node::COMMAND
                && run.meta.options["node"] == host
                && run.meta.options["with"].is_null()
        });
        run.is_some()
    }

    /// Returns the action that finishes a restore which has already moved data. The disks then hold
    /// neither the old cluster nor the new one.
    ///
    /// `serving` is the cluster ID and number of voters of the running etcd, if it has quorum.
    async fn find_interrupted_restore(
        &self,
        serving: Option<(u64, usize)>,
    ) -> Result<Option<RecoveryAction>, StepFailure> {
        let intent = |run: &RunSummary| {
            read_intent::<RestoreIntent>(self.site, &run.meta.id, INTENT).transpose()
        };
        let run = self.find_unfinished_run(|run| {
            run.meta.command == restore_etcd::COMMAND && intent(run).is_some()
        });
        let Some(intent) = run.as_ref().and_then(intent).transpose()? else {
            return Ok(None);
        };

        let id = intent.cluster_id();
        let mut has_begun = self.data.iter().any(|(_, identity)| identity.cluster == id);
        for remote in &self.remotes {
            has_begun |= member_host::list_old_data(remote)
                .await?
                .iter()
                .any(|(path, _)| path.ends_with(&intent.old_data_name()));
        }

        // Once the restored cluster has served, its data is newer than the set.
        let has_served = self
            .known
            .as_ref()
            .is_some_and(|seen| seen.had_cluster_id(id));
        let goes_on = serving.map_or(has_begun && !has_served, |now| {
            now == (id, intent.members.len())
        });
        Ok(goes_on.then_some(RecoveryAction::Restore(intent.set)))
    }
}
