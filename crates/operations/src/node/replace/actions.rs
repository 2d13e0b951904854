//! Steps that change or judge the cluster. Member lists are read anew before each of them.

use super::facts::ReplaceStrategy;
use super::replace_context::ReplaceContext;
use super::{host_steps, step_rules};
use crate::engine::{StepCheck, StepFailure};
use kopsrun_cluster::etcd::quorum;
use kopsrun_cluster::{ClusterView, EtcdMember, LOCK_KEY, MemberHealth, ObservedMember};
use std::time::{Duration, Instant};

/// The learner is level when it is at most this many entries behind the leader…
const LEVEL: u64 = 100;
/// …this many times in a row.
const SAMPLES: u32 = 3;
const BETWEEN: Duration = Duration::from_millis(100);
/// How long a learner may take without coming any nearer.
const STALLED: Duration = Duration::from_secs(120);
/// How long a cluster that can't bear a removal is asked again.
const PASSES: Duration = Duration::from_secs(15);
/// How long the cluster may take to be well again after the last change.
const SETTLE: Duration = Duration::from_secs(60);

pub(super) async fn check_leader(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    let view = work.etcd.cluster_view().await?;
    Ok(match (view.leader, &work.old) {
        (Some(leader), Some(old)) if leader == old.id => StepCheck::Needed,
        (Some(leader), _) => StepCheck::Done(format!("{} leads", label(&view, leader))),
        (None, _) => StepCheck::Blocked(StepFailure::new("the members agree on no leader")),
    })
}

fn label(view: &ClusterView, id: u64) -> String {
    view.by_id(id)
        .map_or_else(|| format!("{id:x}"), |s| s.member.label().to_owned())
}

/// The healthy voter that is furthest, other than the one that goes.
pub(super) async fn move_leader(work: &ReplaceContext) -> Result<(), StepFailure> {
    let view = work.etcd.cluster_view().await?;
    let target = view
        .members
        .iter()
        .filter(|s| s.healthy() && !s.member.learner)
        .filter(|s| Some(s.member.id) != work.old.as_ref().map(|o| o.id))
        .max_by_key(|s| s.status.as_ref().map(|t| t.applied_index))
        .ok_or_else(|| StepFailure::new("there is no other healthy voter to lead"))?;
    Ok(work.etcd.move_leader(target.member.id).await?)
}

pub(super) async fn check_removed(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    let Some(old) = &work.old else {
        return Ok(StepCheck::Done("it is not in the list".to_owned()));
    };
    let begin = Instant::now();
    let view = loop {
        let view = work.etcd.cluster_view().await?;
        let bears = |seen: &ObservedMember| {
            seen.member.learner || quorum::may_remove(view.voters(), !seen.healthy()).is_ok()
        };
        // A member that has just become a voter may cost the others a moment.
        if begin.elapsed() > PASSES || (!view.stale && view.by_id(old.id).is_none_or(bears)) {
            break view;
        }
        tokio::time::sleep(BETWEEN * 5).await;
    };
    if view.stale {
        return Ok(StepCheck::Blocked(StepFailure::new(
            "quorum is lost: the member list can't be confirmed",
        )));
    }
    let Some(seen) = view.by_id(old.id) else {
        return Ok(StepCheck::Done(format!("{:x} is not in the list", old.id)));
    };
    Ok(check_removal(work, &view, seen)
        .await?
        .map_or(StepCheck::Needed, StepCheck::Blocked))
}

/// The last look before the step that can't be taken back.
async fn check_removal(
    work: &ReplaceContext,
    view: &ClusterView,
    seen: &ObservedMember,
) -> Result<Option<StepFailure>, StepFailure> {
    if let Err(why) = step_rules::removal(&work.node.host, work.branch, view, seen) {
        return Ok(Some(why));
    }
    // Proof that the old member can't come back: the machine at its address is in our hands, without etcd or its data.
    if work.branch == ReplaceStrategy::RemoveFirst && work.home.host == work.node.host {
        match host_steps::check_fence(work).await? {
            StepCheck::Done(_) => {}
            StepCheck::Needed => {
                let home = &work.home.host;
                return Ok(Some(StepFailure::new(format!(
                    "an earlier etcd has appeared on {home} again"
                ))));
            }
            StepCheck::Blocked(why) => return Ok(Some(why)),
        }
    }
    Ok(None)
}

pub(super) async fn remove(work: &ReplaceContext) -> Result<(), StepFailure> {
    work.verify_lock().await?;
    match &work.old {
        Some(old) => Ok(work.etcd.remove(old.id).await?),
        None => Ok(()),
    }
}

pub(super) async fn check_added(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    Ok(match work.new_member().await? {
        Some(m) => StepCheck::Done(format!(
            "{:x} is {}",
            m.id,
            if m.learner { "a learner" } else { "a voter" }
        )),
        None => StepCheck::Needed,
    })
}

pub(super) async fn add_learner(work: &ReplaceContext) -> Result<(), StepFailure> {
    work.verify_lock().await?;
    let urls = [work.home.peer_url.clone()];
    work.etcd.add_learner(&urls).await?;
    Ok(())
}

/// A learner is free to go; a voter is not touched.
pub(super) async fn undo_add(work: &ReplaceContext) -> Result<String, StepFailure> {
    match work.new_member().await? {
        Some(m) if m.learner => {
            work.etcd.remove(m.id).await?;
            Ok(format!("the learner {:x} was removed", m.id))
        }
        _ => Ok("there is no learner".to_owned()),
    }
}

/// Entries by which the newcomer is behind the leader; none: it is a voter already.
async fn behind(work: &ReplaceContext) -> Result<Option<u64>, StepFailure> {
    let new_node = work
        .new_member()
        .await?
        .ok_or_else(|| StepFailure::new("the new member is not in the list any more"))?;
    if !new_node.learner {
        return Ok(None);
    }
    let view = work.etcd.cluster_view().await?;
    let applied = |id: u64| {
        view.by_id(id)
            .and_then(|s| s.status.as_ref())
            .map(|s| s.applied_index)
    };
    let leader = view.leader.and_then(applied);
    match (leader, applied(new_node.id)) {
        (Some(leader), Some(learner)) => Ok(Some(leader.saturating_sub(learner))),
        (None, _) => Err(StepFailure::new("the members agree on no leader")),
        (_, None) => Err(StepFailure::new("the learner doesn't answer").hint(format!(
            "look at it: kopsrun exec {} -b -m command -a 'journalctl -u etcd -n 50'",
            work.home.host
        ))),
    }
}

pub(super) async fn check_level(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    for sample in 0..SAMPLES {
        match behind(work).await {
            Ok(None) => return Ok(StepCheck::Done("it is a voter".to_owned())),
            Ok(Some(lag)) if lag <= LEVEL => {}
            // Not level, or not answering yet: waiting for it is what the step is for.
            Ok(Some(_)) | Err(_) => return Ok(StepCheck::Needed),
        }
        if sample + 1 < SAMPLES {
            tokio::time::sleep(BETWEEN).await;
        }
    }
    Ok(StepCheck::Done(format!(
        "at most {LEVEL} entries behind, {SAMPLES} times in a row"
    )))
}

pub(super) async fn catch_up(work: &ReplaceContext) -> Result<(), StepFailure> {
    let begin = Instant::now();
    let (mut first, mut least, mut nearer) = (None, u64::MAX, Instant::now());
    loop {
        if matches!(check_level(work).await?, StepCheck::Done(_)) {
            return Ok(());
        }
        work.check_cancelled()?;
        let result = behind(work).await;
        if let Ok(Some(lag)) = result {
            let first = *first.get_or_insert(lag);
            if lag < least {
                (least, nearer) = (lag, Instant::now());
            }
            let text = format!("{lag} entries behind{}", eta(begin.elapsed(), first, lag));
            work.progress(
                "catch-up",
                text,
                Some(first.saturating_sub(lag)),
                Some(first),
            );
        }
        if nearer.elapsed() > STALLED {
            return Err(match result {
                Err(why) => why,
                Ok(_) => StepFailure::new(format!(
                    "the learner has come no nearer for {} s: it is {least} entries behind",
                    STALLED.as_secs()
                ))
                .hint("writes come faster than it can follow: look at its disk, or lower the load on the cluster"),
            });
        }
        tokio::time::sleep(BETWEEN * 3).await;
    }
}

/// How long it will take at the rate so far.
fn eta(elapsed: Duration, first: u64, lag: u64) -> String {
    let gained = first.saturating_sub(lag);
    if gained == 0 {
        return String::new();
    }
    let left = elapsed.as_millis().saturating_mul(lag.into()) / u128::from(gained);
    format!(", about {} s left", left.div_ceil(1000))
}

pub(super) async fn check_promoted(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    Ok(match work.new_member().await? {
        Some(m) if !m.learner => StepCheck::Done(format!("{:x} is a voter", m.id)),
        Some(_) => StepCheck::Needed,
        None => StepCheck::Blocked(StepFailure::new(
            "the new member is not in the list any more",
        )),
    })
}

pub(super) async fn promote(work: &ReplaceContext) -> Result<(), StepFailure> {
    work.verify_lock().await?;
    let new_node = work
        .new_member()
        .await?
        .ok_or_else(|| StepFailure::new("the new member is not in the list any more"))?;
    Ok(work.etcd.promote(new_node.id).await?)
}

pub(super) async fn check_verified(work: &ReplaceContext) -> Result<StepCheck, StepFailure> {
    let verified = work
        .verified
        .read()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
        .clone();
    Ok(verified.map_or(StepCheck::Needed, StepCheck::Done))
}

pub(super) async fn verify(work: &ReplaceContext) -> Result<(), StepFailure> {
    let begin = Instant::now();
    loop {
        let judged = match work.etcd.cluster_view().await {
            Ok(view) => check_result(work, &view).await,
            Err(error) => Err(error.into()),
        };
        match judged {
            Ok(sentence) => {
                let mut verified = work
                    .verified
                    .write()
                    .unwrap_or_else(std::sync::PoisonError::into_inner);
                *verified = Some(sentence);
                return Ok(());
            }
            Err(why) if begin.elapsed() > SETTLE => return Err(why),
            Err(_) => tokio::time::sleep(BETWEEN * 3).await,
        }
    }
}

/// Everything that has to be true in the end; the error names the first thing that isn't.
async fn check_result(work: &ReplaceContext, view: &ClusterView) -> Result<String, StepFailure> {
    let no = |text: String| Err(StepFailure::new(text));
    let voters = view.voters();
    if view.stale {
        return no("quorum is lost".to_owned());
    }
    if let Some(old) = work.old.as_ref().and_then(|o| view.by_id(o.id)) {
        return no(format!(
            "the old member {:x} is still in the list",
            old.member.id
        ));
    }
    if voters.learners > 0 {
        return no("there is still a learner".to_owned());
    }
    if voters.total != work.voters {
        return no(format!(
            "{} voters where {} were to be",
            voters.total, work.voters
        ));
    }
    if let Some(sick) = view.members.iter().find(|s| !s.healthy()) {
        let why = match &sick.health {
            MemberHealth::Sick { reason } => reason.as_str(),
            _ => "it never started",
        };
        return no(format!("{} is not healthy: {why}", sick.member.label()));
    }
    let Some(leader) = view.leader else {
        return no("the members agree on no leader".to_owned());
    };
    if !view.alarms.is_empty() {
        return no(format!("alarms: {}", view.alarms.join(", ")));
    }
    let members: Vec<EtcdMember> = view.members.iter().map(|s| s.member.clone()).collect();
    let Some(new) = work.home.find(members.iter()) else {
        return no(format!("{} has no member", work.home.host));
    };
    let mark = work.etcd.get_from(new, LOCK_KEY).await?;
    if mark.as_deref() != Some(work.mark.as_bytes()) {
        return no(format!(
            "{} doesn't have what was written before the change",
            work.home.host
        ));
    }
    let (revision, same) = work.etcd.compare_hashes(&members).await?;
    if !same {
        return Err(StepFailure::new(format!(
            "the members hold different data at revision {revision}"
        ))
        .hint("compare them before anything else is changed: kopsrun etcd status"));
    }
    Ok(format!(
        "{} voters, all healthy, {} more may fail, {} leads, equal hashes at revision {revision}",
        voters.total,
        voters.tolerance(),
        label(view, leader)
    ))
}
