//! Single changes of a running etcd, each behind the rules that keep its quorum and its data.

use crate::certs::etcd_member_certs;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::etcd::status;
use crate::wording::count_of;
use kopsrun_cluster::etcd::quorum::{MembershipChange, VoterCount, may_remove};
use kopsrun_cluster::{
    ClusterLock, ClusterView, EtcdCluster, EtcdMember, LeaseError, ObservedMember,
};
use kopsrun_journal::{EventSink, FileLock, LockHolder, MessageLevel, RunEvent, is_dead};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A learner may be this many entries behind the leader and be promoted.
const LEVEL: u64 = 1_000;
/// How long the members may take to be well again after one was busy.
const SETTLE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(500);
/// Alarms of space are taken back only when the databases are smaller than this part of their quota.
const ROOM: f64 = 0.9;

/// A change of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// Add a learner with this peer URL.
    Add(String),
    Remove(String),
    Promote(String),
    MoveLeader(String),
    /// Rewrite databases of which at least so many percent are free; of one member or of all, the leader last.
    Defragment {
        member: Option<String>,
        free: u8,
    },
    /// Forget the history but for the last so many revisions.
    Compact {
        keep: i64,
    },
    /// The way out of NOSPACE: forget all history, rewrite every database, take the alarm back.
    Reclaim,
    /// The way out of CORRUPT: remove these members, whose data differ from the majority's, and disarm.
    RemoveCorrupt(Vec<u64>),
    /// Take alarms back whose cause is gone.
    Disarm {
        corrupt: bool,
    },
}

/// What is going to happen, after every rule was asked.
pub struct CheckedChange {
    etcd: Arc<EtcdCluster>,
    view: ClusterView,
    member_change: MemberChange,
    /// One line each, for the person who is asked.
    pub plan: Vec<String>,
}

/// Look at the cluster and judge.
///
/// # Errors
/// The change would cost the quorum or data, or there is no such member.
pub async fn prepare(
    site: &ClusterSite,
    member_change: MemberChange,
    sink: &dyn EventSink,
) -> Result<CheckedChange, StepFailure> {
    let (etcd, closed) = status::open(site).await?;
    status::warn_of_closed_hosts(&closed, sink);
    let view = etcd.cluster_view().await?;
    let plan = check_rules(&view, &member_change)?;
    Ok(CheckedChange {
        etcd: Arc::new(etcd),
        view,
        member_change,
        plan,
    })
}

/// The rules, from what is seen. Pure.
fn check_rules(
    view: &ClusterView,
    member_change: &MemberChange,
) -> Result<Vec<String>, StepFailure> {
    let voters = view.voters();
    if view.stale || !voters.has_quorum() {
        return Err(StepFailure::new(format!(
            "quorum is lost: {} of {} voters are healthy, {} are needed, so nothing can be changed",
            voters.healthy,
            voters.total,
            voters.quorum()
        ))
        .hint("recover with the least data loss: kopsrun recover"));
    }
    match member_change {
        MemberChange::Add(url) => add(view, voters, url),
        MemberChange::Remove(name) => remove(view, voters, name),
        MemberChange::Promote(name) => promote(view, voters, name),
        MemberChange::MoveLeader(name) => move_leader(view, name),
        MemberChange::Defragment { member, free } => {
            let chosen = defragment(view, member.as_deref(), *free)?;
            Ok(chosen
                .iter()
                .map(|seen| {
                    format!(
                        "defragment the database of {}: {}",
                        seen.member.label(),
                        sizes(seen)
                    )
                })
                .collect())
        }
        MemberChange::Compact { keep } => {
            let to = compact_to(view, *keep);
            Ok(vec![format!("compact the history before revision {to}")])
        }
        MemberChange::Reclaim => {
            let parts = [
                MemberChange::Compact { keep: 0 },
                MemberChange::Defragment {
                    member: None,
                    free: 0,
                },
                MemberChange::Disarm { corrupt: false },
            ];
            let plans: Result<Vec<_>, _> =
                parts.iter().map(|part| check_rules(view, part)).collect();
            Ok(plans?.concat())
        }
        MemberChange::RemoveCorrupt(ids) => {
            let members = ids.iter().filter_map(|id| view.by_id(*id));
            let lines = members.map(|seen| {
                format!(
                    "remove {}, whose data differs from the quorum's (the data stays on its disk)",
                    describe_member(&seen.member)
                )
            });
            Ok(lines
                .chain(["disarm the CORRUPT alarm".to_owned()])
                .collect())
        }
        MemberChange::Disarm { corrupt } => disarm(view, *corrupt),
    }
}

fn describe_outcome(voters: VoterCount, change: MembershipChange) -> Result<String, StepFailure> {
    let then = voters
        .step(change)
        .map_err(|why| StepFailure::new(why.to_string()))?;
    Ok(format!(
        "afterwards: {}, {} healthy, {} needed, {} more may fail",
        count_of(then.total, "voter"),
        then.healthy,
        then.quorum(),
        then.tolerance()
    ))
}

fn add(view: &ClusterView, voters: VoterCount, url: &str) -> Result<Vec<String>, StepFailure> {
    let rest = url
        .strip_prefix("https://")
        .or_else(|| url.strip_prefix("http://"));
    if !rest.is_some_and(|rest| rest.contains(':') && !rest.contains('/')) {
        return Err(StepFailure::new(format!(
            "'{url}' is not a peer URL (expected https://ADDRESS:2380)"
        )));
    }
    if let Some(taken) = view
        .members
        .iter()
        .find(|s| s.member.peer_urls.iter().any(|u| u == url))
    {
        return Err(StepFailure::new(format!(
            "{url} already belongs to {}",
            taken.member.label()
        )));
    }
    if voters.learners > 0 {
        return Err(StepFailure::new(
            "the cluster already has a learner: promote or remove it first",
        ));
    }
    if let Some(dead) = view.members.iter().find(|s| !s.healthy()) {
        return Err(StepFailure::new(format!(
            "{} is unhealthy: etcd adds no member while a voter is down",
            dead.member.label()
        ))
        .hint("replace it: kopsrun replace-node NODE"));
    }
    Ok(vec![
        format!("add {url} as a learner, which doesn't count towards quorum"),
        describe_outcome(voters, MembershipChange::AddLearner)?,
    ])
}

fn remove(view: &ClusterView, voters: VoterCount, name: &str) -> Result<Vec<String>, StepFailure> {
    let seen = find_member(view, name)?;
    if seen.member.learner {
        return Ok(vec![format!(
            "remove the learner {}",
            describe_member(&seen.member)
        )]);
    }
    if seen.healthy() && voters.total <= 3 {
        return Err(StepFailure::new(format!(
            "{} is healthy, and {} would be left, with a failure tolerance of 0",
            seen.member.label(),
            count_of(voters.total - 1, "voter")
        ))
        .hint("to move a member without lowering the failure tolerance: kopsrun replace-node NODE --with OTHER"));
    }
    may_remove(voters, !seen.healthy()).map_err(|why| StepFailure::new(why.to_string()))?;
    let change = match seen.healthy() {
        true => MembershipChange::RemoveHealthy,
        false => MembershipChange::RemoveDead,
    };
    let mut plan = Vec::new();
    if view.leader == Some(seen.member.id) {
        plan.push("transfer leadership to another member first".to_owned());
    }
    plan.push(format!(
        "remove {} (its data stays on its disk)",
        describe_member(&seen.member)
    ));
    plan.push(describe_outcome(voters, change)?);
    Ok(plan)
}

/// The member that lives on this host: by the host's addresses, or the name that it may have.
pub fn of_host<'a>(
    site: &ClusterSite,
    view: &'a ClusterView,
    host: &str,
) -> Option<&'a ObservedMember> {
    let addresses = etcd_member_certs::addresses(site, host);
    let name = (site.variable)(host, "etcd_member_name");
    let lives_there = |seen: &&ObservedMember| {
        let mut urls = seen.member.peer_urls.iter();
        urls.any(|url| {
            let uri: Option<http::Uri> = url.parse().ok();
            let at = uri.as_ref().and_then(http::Uri::host);
            at.is_some_and(|at| addresses.contains(at.trim_matches(['[', ']'])))
        })
    };
    let named = |seen: &&ObservedMember| seen.member.name == name.as_deref().unwrap_or(host);
    let mut members = view.members.iter();
    members
        .find(lives_there)
        .or_else(|| view.members.iter().find(named))
}

/// Whether the member with this id may leave now; what that means, in sentences.
pub(crate) fn can_remove(view: &ClusterView, id: u64) -> Result<Vec<String>, StepFailure> {
    check_rules(view, &MemberChange::Remove(format!("{id:x}")))
}

/// Before a member stops for a while: a leader that hands over costs no election.
pub(crate) async fn move_leader_away(
    etcd: &EtcdCluster,
    view: &ClusterView,
    id: u64,
) -> Result<(), StepFailure> {
    if view.leader == Some(id)
        && let Ok(heir) = best_successor(view, id)
    {
        etcd.move_leader(heir.id).await?;
    }
    Ok(())
}

/// The leadership goes first.
pub(crate) async fn remove_by_id(
    etcd: &EtcdCluster,
    view: &ClusterView,
    id: u64,
) -> Result<(), StepFailure> {
    if view.leader == Some(id) {
        let heir = best_successor(view, id)?;
        etcd.move_leader(heir.id).await?;
    }
    Ok(etcd.remove(id).await?)
}

fn promote(view: &ClusterView, voters: VoterCount, name: &str) -> Result<Vec<String>, StepFailure> {
    let seen = find_member(view, name)?;
    if !seen.member.learner {
        return Err(StepFailure::new(format!(
            "{} is already a voter",
            seen.member.label()
        )));
    }
    let index = |seen: &ObservedMember| seen.status.as_ref().map(|s| s.applied_index);
    let leader = view.leader.and_then(|id| view.by_id(id)).and_then(index);
    match (index(seen), leader) {
        (None, _) => Err(StepFailure::new(format!(
            "{} doesn't answer: promoting it would add an unhealthy voter",
            seen.member.label()
        ))),
        (Some(here), Some(there)) if here + LEVEL < there => Err(StepFailure::new(format!(
            "{} is {} entries behind the leader",
            seen.member.label(),
            there - here
        ))
        .hint("wait until it has caught up")),
        _ => Ok(vec![
            format!("promote {} to a voter", describe_member(&seen.member)),
            describe_outcome(voters, MembershipChange::Promote)?,
        ]),
    }
}

fn move_leader(view: &ClusterView, name: &str) -> Result<Vec<String>, StepFailure> {
    let seen = find_member(view, name)?;
    match seen {
        seen if seen.member.learner => Err(StepFailure::new(format!(
            "{} is a learner and can't become the leader",
            seen.member.label()
        ))),
        seen if !seen.healthy() => Err(StepFailure::new(format!(
            "{} is unhealthy",
            seen.member.label()
        ))),
        seen => Ok(vec![format!(
            "transfer leadership to {}",
            describe_member(&seen.member)
        )]),
    }
}

/// Members whose databases are worth rewriting, followers first.
fn defragment<'a>(
    view: &'a ClusterView,
    member: Option<&str>,
    free: u8,
) -> Result<Vec<&'a ObservedMember>, StepFailure> {
    if let Some(sick) = view.members.iter().find(|s| !s.healthy()) {
        return Err(StepFailure::new(format!(
            "{} is unhealthy: defragmentation blocks one member at a time, so all members must be healthy",
            sick.member.label()
        ))
        .hint("start or replace the member, and clear any NOSPACE alarm: kopsrun recover")
        .hint(format!("if the member is lost and kopsrun doesn't detect that: kopsrun etcd remove {:x}", sick.member.id)));
    }
    if let Some(alarm) = view.alarms.iter().find(|a| a.starts_with("CORRUPT")) {
        return Err(StepFailure::new(format!(
            "etcd has raised an alarm: {alarm}"
        )));
    }
    let mut chosen: Vec<&ObservedMember> = match member {
        Some(name) => vec![find_member(view, name)?],
        None => view.members.iter().collect(),
    };
    chosen.retain(|seen| free_percent(seen) >= f64::from(free));
    chosen.sort_by_key(|seen| view.leader == Some(seen.member.id));
    Ok(chosen)
}

fn free_percent(seen: &ObservedMember) -> f64 {
    seen.status.as_ref().map_or(0.0, |s| {
        let size = s.db_size.max(1) as f64;
        100.0 * (size - s.db_in_use as f64) / size
    })
}

fn sizes(seen: &ObservedMember) -> String {
    seen.status.as_ref().map_or_else(String::new, |s| {
        let mib = |bytes: i64| bytes as f64 / 1_048_576.0;
        format!(
            "{:.1} MiB, {:.1} MiB in use",
            mib(s.db_size),
            mib(s.db_in_use)
        )
    })
}

fn compact_to(view: &ClusterView, keep: i64) -> i64 {
    let statuses = view.members.iter().filter_map(|s| s.status.as_ref());
    let revision = statuses.map(|s| s.revision).max().unwrap_or_default();
    // The last revision stays: etcd 3.4 gives no hash of data that are compacted to their end.
    (revision - keep.max(1)).max(1)
}

fn disarm(view: &ClusterView, corrupt: bool) -> Result<Vec<String>, StepFailure> {
    if view.alarms.is_empty() {
        return Ok(Vec::new());
    }
    if let Some(alarm) = view.alarms.iter().find(|a| a.starts_with("CORRUPT"))
        && !corrupt
    {
        return Err(StepFailure::new(format!(
            "etcd reports corrupt data ({alarm}), and disarming the alarm doesn't repair it"
        ))
        .hint("replace the corrupt member: kopsrun recover")
        .hint("once all members have the same data, add --corrupt"));
    }
    Ok(view.alarms.iter().map(|a| format!("disarm {a}")).collect())
}

/// A member by its name or id.
fn find_member<'a>(view: &'a ClusterView, name: &str) -> Result<&'a ObservedMember, StepFailure> {
    let id = u64::from_str_radix(name, 16).ok();
    let mut found = view
        .members
        .iter()
        .filter(|s| s.member.name == name || Some(s.member.id) == id);
    match (found.next(), found.next()) {
        (Some(one), None) => Ok(one),
        (Some(_), Some(_)) => Err(StepFailure::new(format!(
            "several members are called {name}: use the member id instead"
        ))),
        (None, _) => {
            // etcd lists them by id, which is random.
            let mut members: Vec<&EtcdMember> = view.members.iter().map(|s| &s.member).collect();
            members.sort_by(|a, b| a.name.cmp(&b.name));
            let all: Vec<String> = members.iter().copied().map(describe_member).collect();
            let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
            Err(StepFailure::new(format!("there is no member {name}"))
                .suggest(name, &names)
                .hint(format!("the members are {}", all.join(", "))))
        }
    }
}

fn describe_member(member: &EtcdMember) -> String {
    format!("{} ({:x})", member.label(), member.id)
}

impl CheckedChange {
    /// Do it, with the cluster locked. Returns what came of it, in words.
    pub async fn run(
        mut self,
        site: &ClusterSite,
        holder: &LockHolder,
        sink: &dyn EventSink,
    ) -> Result<String, StepFailure> {
        let _here = FileLock::take(&site.locks, &site.cluster, holder)
            .map_err(|error| StepFailure::new(error.to_string()))?;
        let mark = serde_json::to_string(holder).unwrap_or_default();
        let dead = |held: &str| {
            serde_json::from_str::<LockHolder>(held).is_ok_and(|h| is_dead(&site.runs, &h.run))
        };
        let lease = match ClusterLock::take(Arc::clone(&self.etcd), mark, dead).await {
            Ok(lease) => Some(lease),
            Err(LeaseError::Held(held)) => {
                return Err(StepFailure::new(LockHolder::describe_holder(&held)));
            }
            // Under an alarm etcd takes no key.
            Err(LeaseError::Etcd(_)) if self.leads_out_of_alarm() => None,
            Err(LeaseError::Etcd(error)) => return Err(error.into()),
        };
        let done = match self.check_again().await {
            Ok(()) => self.apply_change(sink).await,
            Err(why) => Err(why),
        };
        if let Some(lease) = lease {
            lease.release().await;
        }
        done
    }

    /// Others may have changed the cluster until the lock was held.
    async fn check_again(&mut self) -> Result<(), StepFailure> {
        self.view = self.etcd.cluster_view().await?;
        check_rules(&self.view, &self.member_change).map(drop)
    }

    fn leads_out_of_alarm(&self) -> bool {
        !self.view.alarms.is_empty()
            && matches!(
                self.member_change,
                MemberChange::Compact { .. }
                    | MemberChange::Defragment { .. }
                    | MemberChange::Disarm { .. }
                    | MemberChange::Reclaim
                    | MemberChange::RemoveCorrupt(_)
                    | MemberChange::Remove(_)
            )
    }

    async fn apply_change(&self, sink: &dyn EventSink) -> Result<String, StepFailure> {
        let (etcd, view) = (&self.etcd, &self.view);
        match &self.member_change {
            MemberChange::Add(url) => {
                let id = etcd.add_learner(std::slice::from_ref(url)).await?;
                Ok(format!(
                    "added {url} as learner {id:x}; start it with ETCD_INITIAL_CLUSTER_STATE=existing, then: kopsrun etcd promote {id:x}"
                ))
            }
            MemberChange::Remove(name) => {
                let seen = find_member(view, name)?;
                remove_by_id(etcd, view, seen.member.id).await?;
                Ok(format!("{} is removed", describe_member(&seen.member)))
            }
            MemberChange::Promote(name) => {
                let member = &find_member(view, name)?.member;
                etcd.promote(member.id).await?;
                Ok(format!("{} is a voter", describe_member(member)))
            }
            MemberChange::MoveLeader(name) => {
                let member = &find_member(view, name)?.member;
                etcd.move_leader(member.id).await?;
                Ok(format!("{} is now the leader", describe_member(member)))
            }
            MemberChange::Defragment { member, free } => {
                self.rewrite(member.as_deref(), *free, sink).await
            }
            MemberChange::Compact { keep } => {
                let to = compact_to(view, *keep);
                etcd.compact(to).await?;
                Ok(format!("compacted the history before revision {to}"))
            }
            MemberChange::Reclaim => {
                etcd.compact(compact_to(view, 0)).await?;
                self.rewrite(None, 0, sink).await?;
                self.take_back(false).await
            }
            MemberChange::RemoveCorrupt(ids) => super::corruption::end_alarm(etcd, view, ids).await,
            MemberChange::Disarm { corrupt } => self.take_back(*corrupt).await,
        }
    }

    /// One after the other, each only when all are well.
    async fn rewrite(
        &self,
        member: Option<&str>,
        free: u8,
        sink: &dyn EventSink,
    ) -> Result<String, StepFailure> {
        let chosen = defragment(&self.view, member, free)?;
        for seen in &chosen {
            self.wait_until_healthy().await?;
            self.etcd.defragment(&seen.member).await?;
            let now = self.etcd.member_health(seen.member.clone()).await;
            sink.emit(RunEvent::Note {
                level: MessageLevel::Info,
                text: format!("{}: {} → {}", seen.member.label(), sizes(seen), sizes(&now)),
                host: None,
            });
        }
        self.wait_until_healthy().await?;
        Ok(match chosen.len() {
            0 => "no database has that much free space".to_owned(),
            count => format!("{count} databases defragmented"),
        })
    }

    async fn wait_until_healthy(&self) -> Result<(), StepFailure> {
        let begin = Instant::now();
        loop {
            let view = self.etcd.cluster_view().await?;
            let Some(sick) = view.members.iter().find(|s| !s.healthy()) else {
                return Ok(());
            };
            if begin.elapsed() > SETTLE {
                return Err(StepFailure::new(format!(
                    "{} is still unhealthy after {} s, so no more members are defragmented",
                    sick.member.label(),
                    SETTLE.as_secs()
                )));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn take_back(&self, corrupt: bool) -> Result<String, StepFailure> {
        let space = self.view.alarms.iter().any(|a| a.starts_with("NOSPACE"));
        if space {
            self.has_room(&self.etcd.cluster_view().await?)?;
        }
        // An alarm outlives the member that raised it.
        for kind in [false, true].into_iter().filter(|kind| corrupt || !kind) {
            for id in self.etcd.alarmed_members(kind).await? {
                self.etcd.disarm(id, kind).await?;
            }
        }
        let left = self.etcd.cluster_view().await?.alarms;
        match left.as_slice() {
            [] => Ok("no alarm is left".to_owned()),
            left => Err(StepFailure::new(format!(
                "alarms still active: {}",
                left.join(", ")
            ))),
        }
    }

    /// Every database is well below its quota; else the alarm comes back at once.
    fn has_room(&self, view: &ClusterView) -> Result<(), StepFailure> {
        let quota = status::quota(&self.etcd) as f64;
        for seen in &view.members {
            let size = seen.status.as_ref().map_or(0.0, |s| s.db_size as f64);
            if size > quota * ROOM {
                return Err(StepFailure::new(format!(
                    "{} uses {:.0} % of its quota, so the alarm would come back",
                    seen.member.label(),
                    100.0 * size / quota
                ))
                .hint(match self.member_change {
                    MemberChange::Reclaim => {
                        "the current data is too large: raise quota-backend-bytes on every member, then run this command again"
                    }
                    _ => "free space and disarm the alarm: kopsrun etcd reclaim",
                }));
            }
        }
        Ok(())
    }
}

/// The healthy voter that has applied most.
fn best_successor(view: &ClusterView, leaving: u64) -> Result<&EtcdMember, StepFailure> {
    view.members
        .iter()
        .filter(|s| s.healthy() && !s.member.learner && s.member.id != leaving)
        .max_by_key(|s| s.status.as_ref().map(|s| s.applied_index))
        .map(|s| &s.member)
        .ok_or_else(|| StepFailure::new("no other healthy voter can become the leader"))
}

/// Whether all members have the same keys and history, by etcd's own hash at one revision.
pub async fn compare_hashes(site: &ClusterSite) -> Result<(i64, bool, Vec<String>), StepFailure> {
    let (etcd, _) = status::open(site).await?;
    let view = etcd.cluster_view().await?;
    if let Some(sick) = view.members.iter().find(|s| !s.healthy()) {
        return Err(StepFailure::new(format!(
            "{} is unhealthy, so its hash can't be compared",
            sick.member.label()
        )));
    }
    let members: Vec<EtcdMember> = view.members.into_iter().map(|s| s.member).collect();
    let (revision, same) = etcd.compare_hashes(&members).await?;
    let mut lines = Vec::new();
    for member in &members {
        let (hash, begin) = etcd.hash_kv(member, revision).await?;
        lines.push(format!(
            "{}: {hash:08x} from revision {begin}",
            describe_member(member)
        ));
    }
    Ok((revision, same, lines))
}

#[cfg(test)]
#[path = "members_tests.rs"]
mod tests;
