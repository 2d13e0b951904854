//! The rules that check that a change of etcd keeps the quorum and the data, and describe what the
//! change will do. This module does no I/O.

use super::MemberChange;
use kopsrun_cluster::etcd::quorum::{MembershipChange, VoterCount, may_remove};
use kopsrun_cluster::{ClusterView, EtcdMember, ObservedMember};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::wording::count_of;

/// A learner can be promoted if it is at most this many entries behind the leader.
const MAX_LEARNER_LAG: u64 = 1_000;

/// Refuses every change if etcd has no quorum.
pub fn check_quorum(view: &ClusterView) -> Result<(), OperationError> {
    let voters = view.voters();
    if view.stale || !voters.has_quorum() {
        return Err(OperationError::new(format!(
            "quorum is lost: {} of {} voters are healthy, {} are needed, so nothing can be changed",
            voters.healthy,
            voters.total,
            voters.quorum()
        ))
        .hint(suggest_command(
            "recover with the least data loss",
            "kopsrun recover",
        )));
    }
    Ok(())
}

/// Refuses an unsafe change. Otherwise returns the lines of the plan, empty if nothing is to do.
pub(super) fn check_rules(
    view: &ClusterView,
    member_change: &MemberChange,
) -> Result<Vec<String>, OperationError> {
    check_quorum(view)?;

    let voters = view.voters();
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
        MemberChange::Reclaim {} => {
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
            let mut lines: Vec<String> = lines.collect();
            if view.has_alarm("CORRUPT") {
                lines.push("disarm the CORRUPT alarm".to_owned());
            }
            Ok(lines)
        }
        MemberChange::Disarm { corrupt } => disarm(view, *corrupt),
    }
}

fn describe_outcome(
    voters: VoterCount,
    change: MembershipChange,
) -> Result<String, OperationError> {
    let after = voters
        .step(change)
        .map_err(|why| OperationError::new(why.to_string()))?;
    Ok(format!(
        "afterwards: {}, {} healthy, {} needed, {} more may fail",
        count_of(after.total, "voter"),
        after.healthy,
        after.quorum(),
        after.tolerance()
    ))
}

fn add(view: &ClusterView, voters: VoterCount, url: &str) -> Result<Vec<String>, OperationError> {
    let rest = url
        .strip_prefix("https://")
        .or_else(|| url.strip_prefix("http://"));
    if !rest.is_some_and(|rest| rest.contains(':') && !rest.contains('/')) {
        return Err(OperationError::new(format!(
            "'{url}' is not a peer URL (expected https://ADDRESS:2380)"
        )));
    }

    if let Some(taken) = view
        .members
        .iter()
        .find(|s| s.member.peer_urls.iter().any(|u| u == url))
    {
        return Err(OperationError::new(format!(
            "{url} already belongs to {}",
            taken.member.label()
        )));
    }

    if voters.learners > 0 {
        return Err(OperationError::new(
            "the cluster already has a learner: promote or remove it first",
        ));
    }
    if let Some(dead) = view.members.iter().find(|s| !s.healthy()) {
        return Err(OperationError::new(format!(
            "{} is unhealthy: etcd adds no member while a voter is down",
            dead.member.label()
        ))
        .hint(suggest_command("replace it", "kopsrun replace-node NODE")));
    }

    Ok(vec![
        format!("add {url} as a learner, which doesn't count towards quorum"),
        describe_outcome(voters, MembershipChange::AddLearner)?,
    ])
}

fn remove(
    view: &ClusterView,
    voters: VoterCount,
    name: &str,
) -> Result<Vec<String>, OperationError> {
    let seen = find_member(view, name)?;
    if seen.member.learner {
        return Ok(vec![format!(
            "remove the learner {}",
            describe_member(&seen.member)
        )]);
    }

    if seen.healthy() && voters.total <= 3 {
        // Of at most two voters that are left, a quorum needs every one.
        let result = if voters.healthy < voters.total {
            "without a quorum, because another is unhealthy"
        } else {
            "with a failure tolerance of 0"
        };
        return Err(OperationError::new(format!(
            "{} is healthy, and {} would be left, {result}",
            seen.member.label(),
            count_of(voters.total - 1, "voter")
        ))
        .hint(suggest_command(
            "to move a member without lowering the failure tolerance",
            "kopsrun replace-node NODE --with OTHER",
        )));
    }
    may_remove(voters, !seen.healthy()).map_err(|why| OperationError::new(why.to_string()))?;

    let change = if seen.healthy() {
        MembershipChange::RemoveHealthy
    } else {
        MembershipChange::RemoveDead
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

fn promote(
    view: &ClusterView,
    voters: VoterCount,
    name: &str,
) -> Result<Vec<String>, OperationError> {
    let seen = find_member(view, name)?;
    if !seen.member.learner {
        return Err(OperationError::new(format!(
            "{} is already a voter",
            seen.member.label()
        )));
    }

    let index = |seen: &ObservedMember| seen.status.as_ref().map(|s| s.applied_index);
    let leader = view.leader.and_then(|id| view.by_id(id)).and_then(index);
    match (index(seen), leader) {
        (None, _) => Err(OperationError::new(format!(
            "{} doesn't answer: promoting it would add an unhealthy voter",
            seen.member.label()
        ))),
        (Some(learner), Some(leader)) if learner + MAX_LEARNER_LAG < leader => {
            Err(OperationError::new(format!(
                "{} is {} entries behind the leader",
                seen.member.label(),
                leader - learner
            ))
            .hint("wait until it has caught up"))
        }
        _ => Ok(vec![
            format!("promote {} to a voter", describe_member(&seen.member)),
            describe_outcome(voters, MembershipChange::Promote)?,
        ]),
    }
}

fn move_leader(view: &ClusterView, name: &str) -> Result<Vec<String>, OperationError> {
    let seen = find_member(view, name)?;
    match seen {
        seen if seen.member.learner => Err(OperationError::new(format!(
            "{} is a learner and can't become the leader",
            seen.member.label()
        ))),
        seen if !seen.healthy() => Err(OperationError::new(format!(
            "{} is unhealthy, so the leadership can't move to it",
            seen.member.label()
        ))),
        seen => Ok(vec![format!(
            "transfer leadership to {}",
            describe_member(&seen.member)
        )]),
    }
}

/// Returns the members that have at least `free` percent of unused space, with the leader last.
/// Refuses if a member is unhealthy or a CORRUPT alarm is active.
pub(super) fn defragment<'a>(
    view: &'a ClusterView,
    member: Option<&str>,
    free: u8,
) -> Result<Vec<&'a ObservedMember>, OperationError> {
    if let Some(unhealthy) = view.members.iter().find(|s| !s.healthy()) {
        return Err(OperationError::new(format!(
            "{} is unhealthy: defragmentation blocks one member at a time, so all members must be healthy",
            unhealthy.member.label()
        ))
        .hint(suggest_command("start or replace the member, and clear any NOSPACE alarm", "kopsrun recover"))
        .hint(suggest_command("if the member is lost and kopsrun doesn't detect that", "kopsrun etcd remove").value(&format!("{:x}", unhealthy.member.id))));
    }
    if let Some(alarm) = view.alarms.iter().find(|a| a.starts_with("CORRUPT")) {
        return Err(OperationError::new(format!(
            "etcd has raised an alarm: {alarm}"
        )));
    }

    let mut chosen: Vec<&ObservedMember> = match member {
        Some(name) => vec![find_member(view, name)?],
        None => view.members.iter().collect(),
    };
    // A member reports the space that a compaction has freed only after a later write, and NOSPACE
    // prevents all writes.
    if !view.has_alarm("NOSPACE") {
        chosen.retain(|seen| free_percent(seen) >= f64::from(free));
    }
    chosen.sort_by_key(|seen| view.leader == Some(seen.member.id));
    Ok(chosen)
}

fn free_percent(seen: &ObservedMember) -> f64 {
    seen.status.as_ref().map_or(0.0, |s| {
        let size = s.db_size.max(1) as f64;
        100.0 * (size - s.db_in_use as f64) / size
    })
}

pub(super) fn sizes(seen: &ObservedMember) -> String {
    seen.status.as_ref().map_or_else(String::new, |s| {
        let mib = |bytes: i64| bytes as f64 / 1_048_576.0;
        format!(
            "{:.1} MiB, {:.1} MiB in use",
            mib(s.db_size),
            mib(s.db_in_use)
        )
    })
}

/// Returns the revision to compact to, so that the last `keep` revisions stay.
pub(super) fn compact_to(view: &ClusterView, keep: i64) -> i64 {
    // Always keep the last revision: etcd 3.4 returns no hash for fully compacted data.
    (view.revision() - keep.max(1)).max(1)
}

fn disarm(view: &ClusterView, corrupt: bool) -> Result<Vec<String>, OperationError> {
    if view.alarms.is_empty() {
        return Ok(Vec::new());
    }
    if let Some(alarm) = view.alarms.iter().find(|a| a.starts_with("CORRUPT"))
        && !corrupt
    {
        return Err(OperationError::new(format!(
            "etcd reports corrupt data ({alarm}), and disarming the alarm doesn't repair it"
        ))
        .hint(suggest_command(
            "replace the corrupt member",
            "kopsrun recover",
        ))
        .hint("once all members have the same data, add --corrupt"));
    }
    Ok(view.alarms.iter().map(|a| format!("disarm {a}")).collect())
}

/// Finds a member by its name or its hexadecimal id.
pub(super) fn find_member<'a>(
    view: &'a ClusterView,
    name: &str,
) -> Result<&'a ObservedMember, OperationError> {
    let id = u64::from_str_radix(name, 16).ok();
    let mut matching = view
        .members
        .iter()
        .filter(|s| s.member.name == name || Some(s.member.id) == id);
    match (matching.next(), matching.next()) {
        (Some(seen), None) => Ok(seen),
        (Some(_), Some(_)) => Err(OperationError::new(format!(
            "several members are called {name}: use the member id instead"
        ))),
        (None, _) => {
            // etcd lists members by id, which is random, so sort them by name.
            let mut members: Vec<&EtcdMember> = view.members.iter().map(|s| &s.member).collect();
            members.sort_by(|a, b| a.name.cmp(&b.name));
            let all: Vec<String> = members.iter().copied().map(describe_member).collect();
            let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
            Err(OperationError::new(format!("there is no member {name}"))
                .suggest(name, &names)
                .hint(format!("the members are {}", all.join(", "))))
        }
    }
}

pub(super) fn describe_member(member: &EtcdMember) -> String {
    format!("{} ({:x})", member.label(), member.id)
}

#[cfg(test)]
#[path = "rules_tests.rs"]
mod tests;
