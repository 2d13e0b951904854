//! `kopsrun recover`: looks at all machines and disks, and chooses the operations that lose least. Changes nothing; each of those
//! operations checks its own preconditions again.

use crate::checks::run_identity::RunIdentity;
use crate::checks::{cluster_identity, recent_backup};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::poll::poll_until;
use crate::etcd::GROUP;
use crate::etcd::membership::DataDirState;
use crate::etcd::restore_etcd::member_host::{self, RestoreHost};
use crate::etcd::restore_etcd::{self, collect_facts, detect_quorum};
use crate::etcd::stored_data::{self, KnownMembers};
use crate::etcd::{members, recover, separate_planes, status};
use crate::node::replace;
use crate::node::{self, control_plane, kubelet};
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::KnownCluster;
use kopsrun_cluster::etcd::quorum::quorum;
use kopsrun_cluster::etcd::wal::WalIdentity;
use kopsrun_cluster::kube::is_ready;
use kopsrun_cluster::{ClusterView, ObservedMember, RemoteHost};
use kopsrun_journal::{RunEnd, RunState, RunSummary};
use kopsrun_safe_types::foreign::JoinName;
use std::fmt;
use std::time::Duration;

/// Pause and limit for a kubelet to tell an API server that is back that it is ready.
const READY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// One operation on the way back. Shown as the command that does the same.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecoveryAction {
    Coldstart,
    /// From this host, or from the one whose log goes furthest.
    FromSurvivor(Option<String>),
    Restore(String),
    Reclaim,
    RemoveCorrupt(Vec<u64>),
    /// By its id.
    RemoveMember(String),
    ReplaceNode(String),
}

impl fmt::Display for RecoveryAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Coldstart => write!(f, "etcd coldstart"),
            Self::FromSurvivor(None) => write!(f, "etcd recover"),
            Self::FromSurvivor(Some(host)) => write!(f, "etcd recover --from {host}"),
            Self::Restore(set) => write!(f, "restore etcd {set}"),
            Self::Reclaim => write!(f, "etcd reclaim"),
            Self::RemoveCorrupt(_) => write!(f, "clear the CORRUPT alarm"),
            Self::RemoveMember(id) => write!(f, "etcd remove {id}"),
            Self::ReplaceNode(host) => write!(f, "replace-node {host}"),
        }
    }
}

/// What was found, and what follows from it. After the first action it is made again.
#[derive(Debug, Default)]
pub struct RecoveryPlan {
    pub notes: Vec<String>,
    pub actions: Vec<RecoveryAction>,
    /// What no action mends, with what a person can do.
    pub problems: Vec<String>,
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
pub async fn assess(site: &ClusterSite, fenced: &[String]) -> Result<RecoveryPlan, StepFailure> {
    let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
    if group.is_empty() {
        return Err(StepFailure::new(format!(
            "the inventory has no group '{GROUP}' with hosts in it"
        )));
    }
    let (mut plan, mut remotes, mut data) = (RecoveryPlan::default(), Vec::new(), Vec::new());
    let mut closed = Vec::new();
    for (name, result) in group
        .iter()
        .zip(join_all(group.iter().map(|name| site.host(name))).await)
    {
        match result.map_err(StepFailure::from) {
            Ok(remote) => {
                data.extend(stored_data::member_with_data(&remote).await?);
                remotes.push(remote);
            }
            Err(why) => {
                plan.problems.push(describe_unreached(name));
                if !fenced.iter().any(|host| **host == **name) {
                    closed.push((name.to_string(), why));
                }
            }
        }
    }
    let census = detect_quorum::majority(&remotes).await;
    let known = cluster_identity::last_seen(site, &cluster_identity::on_disks(&remotes).await)?;
    let facts = DisasterFacts {
        site,
        fenced,
        remotes,
        data,
        known,
        identity: RunIdentity::read_from_hosts(site).await,
    };
    if let Some(action) = facts
        .find_interrupted_restore(
            census
                .quorum
                .as_ref()
                .map(|majority| (majority.cluster_id, majority.voters)),
        )
        .await?
    {
        plan.notes
            .push("a restore was interrupted and will be finished first".to_owned());
        plan.actions.push(action);
    } else if census.quorum.is_some() {
        facts.with_quorum(&mut plan).await?;
    } else {
        let action = facts.without_quorum(&census.members, &mut plan.notes).await;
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
            run.meta.command == replace::COMMAND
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
        let intent = |run: &RunSummary| collect_facts::intent(&self.site.runs.entry(&run.meta.id));
        let run = self.find_unfinished_run(|run| {
            [restore_etcd::COMMAND, recover::COMMAND].contains(&run.meta.command.as_str())
                && intent(run).is_some()
        });
        let Some(intent) = run.as_ref().and_then(intent) else {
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
        Ok(goes_on.then(
            || match run.is_some_and(|run| run.meta.command == recover::COMMAND) {
                true => RecoveryAction::FromSurvivor(None),
                false => RecoveryAction::Restore(intent.set),
            },
        ))
    }

    async fn without_quorum(
        &self,
        listed: &[ObservedMember],
        notes: &mut Vec<String>,
    ) -> Result<RecoveryAction, StepFailure> {
        let mut sound = Vec::new();
        for (host, identity) in &self.data {
            let name = &host.remote.name;
            match stored_data::database(self.site, host).await? {
                Ok(stored) => {
                    notes.push(format!(
                        "{name} has data up to revision {}",
                        stored.revision
                    ));
                    sound.push((stored, host, *identity));
                }
                Err(why) => notes.push(format!("the etcd data on {name} is damaged: {why}")),
            }
        }
        let all_sound = sound.len() == self.data.len();
        sound.sort_by_key(|(stored, ..)| (stored.revision, stored.applied));
        let newest = sound.last().map(|(stored, host, _)| (*host, stored));
        let known = KnownMembers::new(self.site, listed, newest);
        sound.retain(|(.., identity)| !known.is_learner(identity.member));
        let best = sound.last();
        if let Some(set) = self
            .newer_backup(best.map(|(stored, ..)| stored.revision), notes)
            .await?
        {
            return Ok(RecoveryAction::Restore(set));
        }
        let Some((stored, host, _)) = best else {
            return Err(StepFailure::new("no voter has usable data, and this controller has no verified backup of the cluster").hint("look for a backup, also in the stores: kopsrun backup list; then: kopsrun restore etcd SET"));
        };
        let (mut revision, voters) = (stored.revision, known.voters());
        let there = known.count_voters(sound.iter().map(|(.., identity)| *identity));
        if there >= quorum(voters) && all_sound {
            notes.push(format!(
                "{there} of {voters} members have their data: nothing is lost"
            ));
            return Ok(RecoveryAction::Coldstart);
        }
        let mut host = *host;
        if !all_sound {
            if self
                .data
                .windows(2)
                .any(|two| two[0].1.cluster != two[1].1.cluster)
            {
                return Err(
                    StepFailure::new("the hosts have data of different etcd clusters").hint(
                        "choose the host whose data to keep: kopsrun etcd recover --from NODE",
                    ),
                );
            }
            // Acknowledged writes are in the log before they are in the database.
            let mut furthest = None;
            for (stored, other, _) in &sound {
                let position = Some(recover::select_survivor::position(other).await?);
                if position > furthest {
                    (furthest, host, revision) = (position, other, stored.revision);
                }
            }
        }
        notes.push(format!(
            "best recovery source: the data on {}, up to revision {revision}",
            host.remote.name
        ));
        Ok(RecoveryAction::FromSurvivor(
            (!all_sound).then(|| host.remote.name.clone()),
        ))
    }

    /// The set that goes further than the best disk. Where it isn't certain that it is the best there is, a person decides.
    async fn newer_backup(
        &self,
        on_disk: Option<i64>,
        notes: &mut Vec<String>,
    ) -> Result<Option<String>, StepFailure> {
        let sets = recent_backup::sets(self.site, self.known.as_ref())?;
        let all = sets
            .iter()
            .filter_map(|set| Some((set, set.manifest.snapshot.as_ref()?)));
        let best =
            all.max_by_key(|(set, snapshot)| (snapshot.summary.revision, set.mark().is_some()));
        let Some((set, snapshot)) =
            best.filter(|(_, snapshot)| Some(snapshot.summary.revision) > on_disk)
        else {
            return Ok(None);
        };
        let name = &set.manifest.set;
        if set.mark().is_none() {
            return Err(StepFailure::new(format!(
                "backup set {name} has the newest data, but is not verified"
            ))
            .hint(format!(
                "verify it, then run this command again: kopsrun backup drill {name}"
            ))
            .hint(
                "if that fails, restore another backup set (`kopsrun restore etcd SET`) or use the data on disk: kopsrun etcd recover",
            ));
        }
        for remote in &self.remotes {
            let why = match stored_data::member_host(remote)
                .await?
                .and_then(|host| host.data)
            {
                Some(DataDirState::Unreadable) => "its write-ahead log can't be read",
                Some(DataDirState::Of(identity))
                    if format!("{:x}", identity.cluster) != snapshot.cluster_id =>
                {
                    "it has a different cluster id"
                }
                _ => continue,
            };
            return Err(StepFailure::new(format!(
                "the data on {} can't be compared with backup set {name}: {why}",
                remote.name
            ))
            .hint(format!(
                "see what restoring the backup would lose: kopsrun restore etcd {name} --plan"
            ))
            .hint("or keep the data on the disks: kopsrun etcd recover --plan"));
        }
        notes.push(format!(
            "best recovery source: the backup taken {}, at revision {}",
            set.manifest.taken.strftime("%F %T UTC"),
            snapshot.summary.revision
        ));
        Ok(Some(name.clone()))
    }

    /// Data that don't serve are neither started when they are damaged, nor given up when they are ahead.
    async fn check_idle_disks(&self, view: &ClusterView, revision: i64) -> Result<(), StepFailure> {
        for (host, identity) in &self.data {
            let (name, listed) = (&host.remote.name, view.by_id(identity.member));
            if listed.is_some_and(|seen| seen.status.is_some() || seen.member.learner) {
                continue;
            }
            let failure = match stored_data::database(self.site, host).await? {
                Ok(stored) if listed.is_some() || stored.revision <= revision => continue,
                Ok(stored) => StepFailure::new(format!(
                    "{name} has data up to revision {}, but the running etcd is only at revision {revision}",
                    stored.revision
                ))
                .hint(format!(
                    "to keep the newer data, stop the running etcd, then: kopsrun etcd recover --from {name}"
                )),
                Err(why) => StepFailure::new(format!("the etcd data on {name} is damaged: {why}")),
            };
            return Err(failure.hint(format!(
                "to discard the data on {name}: kopsrun replace-node {name} --discard-data"
            )));
        }
        Ok(())
    }

    async fn with_quorum(&self, plan: &mut RecoveryPlan) -> Result<(), StepFailure> {
        let view = status::etcd(self.site).await?.view;
        // kubeadm's first member comes back from an empty disk as a cluster of its own. Nobody may join that.
        let revision = view
            .members
            .iter()
            .filter_map(|seen| Some(seen.status.as_ref()?.revision))
            .max()
            .unwrap_or_default();
        if let Some(seen) = self.known.as_ref().filter(|seen| seen.revision > revision) {
            return Err(StepFailure::new(format!("the running etcd has restarted empty or from older data: it is at revision {revision}, but the cluster had reached {}", seen.revision)).hint("stop that etcd and move its data directory aside, then run this command again"));
        }
        if let Some((host, _)) = self
            .data
            .iter()
            .find(|(_, identity)| identity.cluster != view.cluster_id)
        {
            let host = &host.remote.name;
            return Err(StepFailure::new(format!(
                "{host} has data of a different etcd cluster than the running one"
            ))
            .hint(format!(
                "to keep the running cluster and discard the data on {host}: kopsrun replace-node {host} --discard-data"
            ))
            .hint(format!(
                "to keep the data on {host} instead, stop the running members, then: kopsrun etcd recover --from {host}"
            )));
        }
        if view.alarms.iter().any(|alarm| alarm.starts_with("CORRUPT")) {
            let ids =
                crate::etcd::corruption::outliers(&status::open(self.site).await?.0, &view).await?;
            plan.actions
                .push(RecoveryAction::RemoveCorrupt(ids.clone()));
            let hosts = self
                .data
                .iter()
                .filter(|(_, identity)| ids.contains(&identity.member));
            plan.actions.extend(
                hosts.map(|(host, _)| RecoveryAction::ReplaceNode(host.remote.name.clone())),
            );
            return Ok(());
        }
        self.check_idle_disks(&view, revision).await?;
        let voters = view.voters();
        plan.notes.push(format!(
            "etcd is available: {} of {} voters are healthy",
            voters.healthy, voters.total
        ));
        let (mut stopped, mut missing, mut lost) = (false, Vec::new(), self.fenced.to_vec());
        for remote in &self.remotes {
            let name = &remote.name;
            lost.retain(|host| host != name);
            let disk = self.data.iter().find(|(host, _)| host.remote.name == *name);
            let member = disk.and_then(|(_, identity)| view.by_id(identity.member));
            let has_moved = match disk {
                Some((host, _)) => stored_data::has_moved(self.site, remote, &host.settings).await,
                None => false,
            };
            match member.filter(|_| !has_moved) {
                Some(seen)
                    if !seen.member.learner
                        && !self.is_being_replaced(name)
                        && !replace::lacks_node(self.site, name).await =>
                {
                    stopped |=
                        !seen.healthy() || control_plane::why_not_serving(remote).await?.is_some();
                }
                // What is half done comes first: etcd has one learner at a time.
                Some(_) => missing.insert(0, name.clone()),
                None => {
                    missing.push(name.clone());
                    if has_moved || !detect_quorum::may_run_etcd(remote).await {
                        lost.push(name.clone());
                    }
                }
            }
        }
        plan.actions
            .extend(stopped.then_some(RecoveryAction::Coldstart));
        let is_full = view.alarms.iter().any(|alarm| alarm.starts_with("NOSPACE"));
        // A replacement removes its own dead member. But it needs an etcd without alarms, and no other member may be down.
        let next = missing.first().filter(|_| !is_full);
        let in_the_way =
            self.members_in_the_way(&view, &lost, next, is_full || !missing.is_empty());
        plan.actions
            .extend(in_the_way.map(|id| RecoveryAction::RemoveMember(format!("{id:x}"))));
        plan.actions
            .extend(is_full.then_some(RecoveryAction::Reclaim));
        plan.actions
            .extend(missing.into_iter().map(RecoveryAction::ReplaceNode));
        let unhealthy = view.members.iter().filter(|seen| !seen.healthy());
        plan.problems.extend(unhealthy.map(|seen| {
            format!(
                "etcd member {} isn't healthy; see why: kopsrun doctor",
                seen.member.label()
            )
        }));
        plan.problems.extend(
            view.alarms
                .iter()
                .map(|alarm| format!("etcd has raised an alarm: {alarm}")),
        );
        if plan.actions.is_empty() {
            self.check_nodes(plan).await?;
        }
        Ok(())
    }

    /// Ids of learners on no host of the inventory; and where something `has_to_change`, of the other learners and of the dead members on
    /// `lost` hosts. Not that of the host that is replaced `next`.
    fn members_in_the_way(
        &self,
        view: &ClusterView,
        lost: &[String],
        next: Option<&String>,
        has_to_change: bool,
    ) -> impl Iterator<Item = u64> {
        let id = |host: &str| members::of_host(self.site, view, host).map(|seen| seen.member.id);
        let owned: Vec<u64> = self
            .site
            .inventory
            .hosts()
            .iter()
            .filter_map(|host| id(host))
            .collect();
        let lost: Vec<u64> = lost.iter().filter_map(|host| id(host)).collect();
        let next = next.and_then(|host| id(host));
        let unhealthy = view.members.iter().filter(|seen| !seen.healthy());
        let in_the_way = unhealthy.filter(move |seen| {
            let (id, learner) = (seen.member.id, seen.member.learner);
            Some(id) != next
                && (learner && seen.status.is_none() && !owned.contains(&id)
                    || has_to_change && (learner || lost.contains(&id)))
        });
        in_the_way.map(|seen| seen.member.id)
    }

    /// Last, so that no broken node holds up etcd: what has stopped is started, nodes that have a new machine are replaced, and the others have to be ready.
    async fn check_nodes(&self, plan: &mut RecoveryPlan) -> Result<(), StepFailure> {
        let mut stopped = !kubelet::find_stopped(self.site).await.is_empty();
        for remote in separate_planes::connect(self.site).await.0 {
            stopped |= control_plane::why_not_serving(&remote).await?.is_some();
        }
        if stopped {
            plan.actions.push(RecoveryAction::Coldstart);
            return Ok(());
        }
        let Some(kube) = node::open_if_there(self.site).await? else {
            return Ok(());
        };
        let nodes = kube.nodes().await?;
        let mut hosts = node::planes_and_workers(self.site);
        hosts.retain(|host| !self.fenced.contains(host));
        // Its node may be deleted already.
        if let Some(host) = hosts.iter().find(|host| self.is_being_replaced(host)) {
            plan.actions.push(RecoveryAction::ReplaceNode(host.clone()));
            return Ok(());
        }
        let strangers = hosts
            .iter()
            .filter(|host| node::find(self.site, &nodes, host).is_none());
        let workers = node::workers(self.site);
        plan.problems
            .extend(strangers.filter(|host| workers.contains(host)).map(|host| {
                format!("{host} is not a Kubernetes node; to add it: kopsrun add-node {host}")
            }));
        let known = hosts
            .iter()
            .filter_map(|host| Some((host, node::find(self.site, &nodes, host)?)));
        let kube = &kube;
        let looks = known.map(|(host, found)| async move {
            let remote = self
                .site
                .host(host)
                .await
                .map_err(|_| describe_unreached(host))?;
            if !node::runs_on_machine(found, &remote)
                .await
                .map_err(|why| why.message)?
            {
                return Ok(Some(host.clone()));
            }
            let look = async || {
                Ok(kube
                    .node(node::name(found))
                    .await?
                    .filter(is_ready)
                    .ok_or(String::new()))
            };
            let late =
                |_| StepFailure::new(format!("{host} is not Ready; see why: kopsrun doctor"));
            poll_until(look, READY, &self.site.request.cancel, late)
                .await
                .map_err(|why| why.message)?;
            Ok::<_, String>(None)
        });
        let mut ready = 0;
        for look in join_all(looks).await {
            match look {
                Ok(Some(host)) => plan.actions.push(RecoveryAction::ReplaceNode(host)),
                Ok(None) => ready += 1,
                Err(problem) if plan.problems.contains(&problem) => {}
                Err(problem) => plan.problems.push(problem),
            }
        }
        plan.notes.push(format!(
            "Kubernetes is available: {ready} of {} nodes are Ready",
            nodes.len()
        ));
        Ok(())
    }
}
