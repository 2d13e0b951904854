//! `kopsrun recover`: looks at all machines and disks, and chooses the operations that lose least. Each of them is a child
//! run, and checks its own preconditions again. After each, the cluster is assessed anew.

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

/// The verb, as runs record it.
pub const COMMAND: &str = "recover";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecoverOptions {
    /// Hosts and members that are off for certain.
    pub fenced: Vec<String>,
    /// Take the data of this host, whatever the others have.
    pub from: Option<String>,
    /// Directory of the controller with etcd and etcdutl or etcdctl.
    pub programs: Option<PathBuf>,
    /// Where etcd is looked for beside that.
    pub path: Vec<PathBuf>,
}

/// One operation on the way back. Shown as the command that does the same, where there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RecoveryAction {
    /// Those that have expired, on these hosts.
    RenewCerts(Vec<String>),
    Coldstart,
    /// From this host, or from the one whose log goes furthest.
    FromSurvivor(Option<String>),
    Restore(String),
    Reclaim,
    RemoveCorrupt {
        ids: Vec<u64>,
        has_alarm: bool,
    },
    /// By its id.
    RemoveMember(String),
    ReplaceNode(String),
    UpdateEtcdServers,
}

impl fmt::Display for RecoveryAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RenewCerts(_) => write!(f, "certs renew --within 0"),
            Self::UpdateEtcdServers => write!(f, "update --etcd-servers on the API servers"),
            Self::Coldstart => write!(f, "start etcd and the control plane"),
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

/// What was found, and what follows from it. After the first action it is made again.
#[derive(Debug, Default)]
pub(crate) struct RecoveryPlan {
    pub notes: Vec<String>,
    pub actions: Vec<RecoveryAction>,
    /// What no action mends, with what a person can do.
    pub problems: Vec<String>,
    /// Any node, where Kubernetes answers. It owns the test pod.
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

/// `fenced`: hosts that are off for certain.
///
/// # Errors
/// Nothing is left to recover from, or a person has to say whose data count.
pub(crate) async fn assess(
    site: &ClusterSite,
    fenced: &[String],
) -> Result<RecoveryPlan, StepFailure> {
    addresses::observe(site, None).await;
    let (remotes, mut closed) = etcd::connect_hosts(site, groups::list_group(site)?).await;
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
        // Those with a fence device are powered off before the action.
        if action.is_ok() && !facts.remotes.is_empty() {
            closed.retain(|(host, _)| !crate::facts::fence::has_device(site, host));
        }
        if let Some(why) =
            refuse_unreachable(closed).filter(|_| action != Ok(RecoveryAction::Coldstart))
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

/// One text for members and nodes: a host that is both is listed once.
fn describe_unreached(host: &str) -> String {
    format!(
        "{host} is unreachable; after replacing its machine: kopsrun recover --accept-new-host-key {host}"
    )
}

impl DisasterFacts<'_> {
    /// The newest such run of the last day, if it was begun and has come to no end.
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

    /// A restore that has moved data already. What the disks show then is neither the old cluster nor the new one.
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
        // Once it has served, its own data are newer than the set.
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
