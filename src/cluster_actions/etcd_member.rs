//! `etcd_member`: adds one member as a learner, promotes it or removes it, with the safety checks
//! of `kopsrun replace-node`. A removal follows the rules of `kopsrun etcd remove`.

use super::{add_cluster_facts, failure_result, open};
use crate::cluster::etcd::quorum::{MembershipChange, UnsafeChange, VoterCount};
use crate::cluster::{
    ClusterLock, ClusterView, EtcdCluster, EtcdError, EtcdMember, LeaseError, MemberHealth,
    ObservedMember,
};
use crate::journal::LockHolder;
use crate::language::source_location::Diagnostic;
use crate::runner::{ActionCall, TaskResult};
use crate::steps::members;
use std::sync::Arc;
use tokio::sync::Mutex;

/// Serializes membership changes, because a play runs the task on several hosts at the same time.
static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());

pub(super) async fn run(call: ActionCall<'_>) -> Result<TaskResult, Diagnostic> {
    let _guard = ONE_AT_A_TIME.lock().await;
    let etcd = match open(call).await? {
        Ok(etcd) => Arc::new(etcd),
        Err(done) => return Ok(done),
    };
    let view = match etcd.cluster_view().await {
        Ok(view) => view,
        Err(error) => return Ok(failure_result(&error)),
    };

    let wanted = MemberArgs {
        state: call.text("state").unwrap_or_else(|| "present".to_owned()),
        name: call.text("name"),
        id: call.text("id"),
        peer_urls: call.list("peer_urls"),
    };
    let todo = match wanted.todo(&view) {
        Ok(Some(todo)) => todo,
        Ok(None) => return Ok(add_cluster_facts(TaskResult::changed(false), &view)),
        Err(why) => {
            return Ok(add_cluster_facts(
                TaskResult::failed(why).with("changed", false),
                &view,
            ));
        }
    };
    if let Err(why) = members::check_consistency(&etcd, &view, todo.find_leaving()).await {
        return Ok(add_cluster_facts(
            TaskResult::failed(why.to_line()).with("changed", false),
            &view,
        ));
    }

    if call.is_check_mode() {
        let done = TaskResult::changed(true).with("msg", todo.sentence());
        return Ok(add_cluster_facts(done, &view));
    }

    let sentence = todo.sentence();
    match carry_out(call, &etcd, &view, &wanted, todo).await {
        Ok(id) => {
            let view = match etcd.cluster_view().await {
                Ok(view) => view,
                Err(error) => return Ok(failure_result(&error)),
            };
            let done = TaskResult::changed(true)
                .with("msg", sentence)
                .with("id", format!("{id:x}"));
            Ok(add_cluster_facts(done, &view))
        }
        Err(why) => Ok(add_cluster_facts(TaskResult::failed(why), &view)),
    }
}

/// Arguments of an `etcd_member` task.
struct MemberArgs {
    state: String,
    name: Option<String>,
    id: Option<String>,
    peer_urls: Vec<String>,
}

/// One change of the membership.
enum MemberStep {
    Add(Vec<String>),
    Promote(EtcdMember),
    Remove(EtcdMember),
}

impl MemberStep {
    /// Returns the ID of the member that is removed, or `None` if none is.
    fn find_leaving(&self) -> Option<u64> {
        match self {
            Self::Remove(member) => Some(member.id),
            Self::Add(_) | Self::Promote(_) => None,
        }
    }

    /// Returns true if the change may be made without the cluster lock. An alarm blocks the lock, and
    /// a dead member blocks the defragmentation that ends the alarm.
    fn may_skip_lock(&self, view: &ClusterView) -> bool {
        let leaving = self.find_leaving().and_then(|id| view.by_id(id));
        !view.alarms.is_empty()
            && leaving.is_some_and(|seen| !seen.healthy() && seen.health != MemberHealth::Learning)
    }

    fn sentence(&self) -> String {
        match self {
            Self::Add(urls) => format!("{} is added as a learner", urls.join(",")),
            Self::Promote(member) => {
                format!("{} ({:x}) becomes a voter", member.label(), member.id)
            }
            Self::Remove(member) => format!("{} ({:x}) is removed", member.label(), member.id),
        }
    }
}

impl MemberArgs {
    /// Finds the member that the task names: by `id` if given, else by `peer_urls`, else by `name`.
    fn find<'a>(&self, view: &'a ClusterView) -> Option<&'a ObservedMember> {
        view.members.iter().find(|seen| {
            let member = &seen.member;
            let by_id = self
                .id
                .as_ref()
                .map(|id| u64::from_str_radix(id, 16) == Ok(member.id));
            match (by_id, &self.name) {
                (Some(has_id), _) => has_id,
                (None, Some(name)) if self.peer_urls.is_empty() => member.name == *name,
                (None, _) => member
                    .peer_urls
                    .iter()
                    .any(|url| self.peer_urls.contains(url)),
            }
        })
    }

    /// Returns the change that is needed, or `None` if the member is already in the requested
    /// state. The error says why the change is refused.
    fn todo(&self, view: &ClusterView) -> Result<Option<MemberStep>, String> {
        if view.stale {
            return Err("quorum is lost: no member can be added, promoted or removed".to_owned());
        }

        let voters = view.voters();
        match (self.state.as_str(), self.find(view)) {
            ("absent", None) => Ok(None),
            ("absent", Some(seen)) => {
                members::can_remove(view, seen.member.id).map_err(|why| why.to_line())?;
                // Unlike `etcd remove`, a task skips the lock in an alarm only for a dead member.
                if seen.healthy() && !view.alarms.is_empty() {
                    return Err(format!(
                        "etcd has raised an alarm ({}): refusing to remove a healthy member",
                        view.alarms.join(", ")
                    ));
                }
                Ok(Some(MemberStep::Remove(seen.member.clone())))
            }
            ("promoted", Some(seen)) if !seen.member.learner => Ok(None),
            ("promoted", Some(seen)) => {
                if seen.health != MemberHealth::Learning {
                    return Err(format!(
                        "{} doesn't answer: a learner must be running and following the leader before it can be promoted",
                        seen.member.label()
                    ));
                }
                voters
                    .step(MembershipChange::Promote)
                    .map_err(|why| describe_refusal(why, voters))?;
                Ok(Some(MemberStep::Promote(seen.member.clone())))
            }
            ("promoted", None) => {
                Err("there is no such member to promote: add it first (state: present)".to_owned())
            }
            (_, Some(_)) => Ok(None),
            (_, None) if self.peer_urls.is_empty() => {
                Err("etcd_member: peer_urls is required to add a member".to_owned())
            }
            (_, None) => {
                if !view.alarms.is_empty() {
                    return Err(format!(
                        "etcd has raised an alarm ({}): refusing to add a member",
                        view.alarms.join(", ")
                    ));
                }
                if voters.learners > 0 {
                    return Err(describe_refusal(UnsafeChange::LearnerPresent, voters));
                }
                if voters.dead() > 0 {
                    return Err(describe_refusal(
                        UnsafeChange::OtherDead {
                            dead: voters.dead(),
                        },
                        voters,
                    ));
                }
                Ok(Some(MemberStep::Add(self.peer_urls.clone())))
            }
        }
    }
}

/// Builds the message for a refused membership change.
fn describe_refusal(why: UnsafeChange, now: VoterCount) -> String {
    let reason = match why {
        UnsafeChange::QuorumLost { healthy, quorum } => {
            format!("quorum is lost: {healthy} voters are healthy, {quorum} are needed")
        }
        UnsafeChange::WouldLoseQuorum { healthy, quorum } => {
            format!(
                "quorum would be lost: {healthy} voters would be healthy, {quorum} would be needed"
            )
        }
        UnsafeChange::OtherDead { dead } => {
            format!("{dead} voter(s) are unhealthy: repair or remove them first")
        }
        UnsafeChange::LearnerPresent => {
            "the cluster already has a learner: promote or remove it first".to_owned()
        }
        UnsafeChange::LastCopy => {
            "only one voter would be left, with the only copy of the data".to_owned()
        }
        UnsafeChange::NoneToChange => "there is no such member".to_owned(),
    };

    format!(
        "refused ({} of {} voters are healthy): {reason}",
        now.healthy, now.total
    )
}

/// Makes the change under the cluster lock, and returns the member's ID. The safety checks are
/// repeated once the lock is held. See [`MemberStep::may_skip_lock`] for the one exception.
async fn carry_out(
    call: ActionCall<'_>,
    etcd: &Arc<EtcdCluster>,
    before: &ClusterView,
    wanted: &MemberArgs,
    todo: MemberStep,
) -> Result<u64, String> {
    let text = |error: EtcdError| error.to_string();
    let holder = LockHolder {
        run: format!("play task at {}", call.place()),
        user: String::new(),
        host: String::new(),
        pid: std::process::id(),
        command: format!("etcd_member on {}", call.host()),
        since: jiff::Timestamp::now(),
    };
    let holder = serde_json::to_string(&holder).map_err(|error| error.to_string())?;
    let lock = match ClusterLock::take(Arc::clone(etcd), holder, |_| false).await {
        Ok(lock) => Some(lock),
        Err(LeaseError::DatabaseFull(_)) if todo.may_skip_lock(before) => None,
        Err(LeaseError::Held(held)) => return Err(LockHolder::describe_holder(&held)),
        Err(error) => return Err(format!("the cluster lock could not be taken: {error}")),
    };
    let has_lock = lock.is_some();

    let result = async {
        let view = etcd.cluster_view().await.map_err(text)?;
        let may_remove = has_lock || todo.may_skip_lock(&view);
        match (wanted.todo(&view)?, todo) {
            (Some(MemberStep::Add(urls)), MemberStep::Add(_)) => {
                etcd.add_learner(&urls).await.map_err(text)
            }
            (Some(MemberStep::Promote(member)), MemberStep::Promote(_)) => etcd
                .promote(member.id)
                .await
                .map(|()| member.id)
                .map_err(text),
            (Some(MemberStep::Remove(member)), MemberStep::Remove(_)) if may_remove => {
                let removed = members::remove_by_id(etcd, &view, member.id).await;
                removed.map(|()| member.id).map_err(|why| why.to_line())
            }
            _ => Err(
                "the etcd membership changed in the meantime: check the members, then run the task again"
                    .to_owned(),
            ),
        }
    }
    .await;

    if let Some(lock) = lock {
        lock.release().await;
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_dead_member_leaves_without_the_lock_and_only_in_an_alarm() {
        let member = EtcdMember {
            id: 1,
            name: "etcd1".to_owned(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            learner: false,
        };
        let removal = MemberStep::Remove(member.clone());
        let mut view = ClusterView::default();
        view.members.push(ObservedMember {
            member,
            health: MemberHealth::Sick {
                reason: "no answer".to_owned(),
            },
            status: None,
        });
        assert!(!removal.may_skip_lock(&view));

        view.alarms.push("NOSPACE on etcd2".to_owned());
        assert!(removal.may_skip_lock(&view));
        assert!(!MemberStep::Add(Vec::new()).may_skip_lock(&view));

        view.members[0].health = MemberHealth::Healthy {
            took: std::time::Duration::ZERO,
        };
        assert!(!removal.may_skip_lock(&view));
    }
}
