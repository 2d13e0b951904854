//! Whether a restore is the right thing, and what it will do. Pure.

use super::facts::{RestoreFacts, RestoreIntent, RestoreMachine, RestoreOverrides};
use crate::engine::StepFailure;
use crate::etcd::etcd_service::no_kubelet;
use kopsrun_cluster::etcd::quorum::quorum;
use kopsrun_cluster::etcd::temporary_etcd::EtcdVersion;

/// How far etcd's tool raises the revision: further than any cluster can have gone since it was seen. Raft's index says nothing of
/// that, because it begins anew with each restore. <https://etcd.io/docs/v3.5/op-guide/recovery/#restoring-with-revision-bump>
const BEYOND: i64 = 1_000_000_000;
/// And at least so far for each second of the clock, which is more than etcd writes. So the next restore goes further in any case, also of
/// the same set, and by somebody who knows nothing of this one.
const A_SECOND: i64 = 1_000;
/// How far the revision is raised by writing, where etcd's tool can't: beyond what was seen, by at least this…
const MARGIN: i64 = 1_000;
/// …and at most this, because each costs a write.
const MOST: i64 = 200_000;

/// More writes than that take longer than anybody waits.
const WRITES: i64 = 5_000_000;

/// What will be done, and what a person has to know first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestorePlan {
    pub intent: RestoreIntent,
    pub notes: Vec<String>,
    /// The new cluster serves already: an earlier try came so far.
    pub running: bool,
    /// Hosts that have lost the member since that was restored there, or got another one.
    pub left: Vec<String>,
}

/// Judge. `token` is for a restore that nobody has begun yet.
pub fn plan(
    facts: &RestoreFacts,
    overrides: &RestoreOverrides,
    token: &str,
) -> Result<RestorePlan, StepFailure> {
    let ours = facts
        .earlier
        .as_ref()
        .filter(|intent| same_intent(intent, facts));
    let serves = |intent: &&RestoreIntent| {
        let now = facts.quorum.as_ref();
        now.is_some_and(|now| now.cluster_id == intent.cluster_id())
    };
    if let Some(intent) = ours.filter(serves) {
        return Ok(resume_plan(facts, intent));
    }
    gates(facts, overrides)?;
    // What is left of a cluster that was at work isn't mixed with the backup: it gets ids of its own again.
    let intent = match ours.filter(|_| !facts.served) {
        Some(intent) => intent.clone(),
        None => decide(facts, token),
    };
    if intent.bump.is_none() && intent.revision - facts.set_revision > WRITES {
        return Err(StepFailure::new(format!(
            "the revision was {} and can't be raised so far again: etcd's tools there are older than 3.5.13",
            facts.seen_revision
        ))
        .hint("name a directory of this machine with a newer etcd and etcdutl: --programs DIR"));
    }
    Ok(RestorePlan {
        notes: notes(facts, &intent, overrides),
        intent,
        running: false,
        left: Vec::new(),
    })
}

/// The new cluster serves, so what lies on the hosts may have been written since: nothing is stopped or moved any more.
fn resume_plan(facts: &RestoreFacts, intent: &RestoreIntent) -> RestorePlan {
    let is_there = |machine: &RestoreMachine| {
        let data = machine.data;
        data.is_some_and(|data| intent.is_restored_member(&machine.place, data))
    };
    let gone = facts.machines.iter().filter(|machine| !is_there(machine));
    let left: Vec<String> = gone.map(|machine| machine.place.host.clone()).collect();
    let mut notes = vec![format!(
        "the restored cluster serves already, with the id {:x}: no data are touched any more",
        intent.cluster_id()
    )];
    notes.extend(
        left.iter()
            .map(|host| format!("the member that was restored on {host} is gone since, and {host} is left as it is; if nothing serves there: \
             kopsrun replace-node {host}")),
    );
    RestorePlan {
        intent: intent.clone(),
        notes,
        running: true,
        left,
    }
}

/// The earlier try was for this set and these members.
fn same_intent(intent: &RestoreIntent, facts: &RestoreFacts) -> bool {
    intent.set == facts.set
        && intent
            .members
            .iter()
            .eq(facts.machines.iter().map(|m| &m.place))
}

/// How an etcd makes room that isn't worth keeping.
const STOP: &str = "stop it (systemctl stop etcd; a static pod: move /etc/kubernetes/manifests/etcd.yaml to \
     /etc/kubernetes/kopsrun-restore/), then run this again; its data are moved aside like the others'";

fn gates(facts: &RestoreFacts, overrides: &RestoreOverrides) -> Result<(), StepFailure> {
    if let Some(now) = &facts.quorum {
        let failure = StepFailure::new(format!(
            "the cluster has its quorum: {} of {} voters are healthy. A restore would throw away everything written since the backup",
            now.healthy, now.voters
        ));
        if now.voters < facts.machines.len() && Some(now.cluster_id) != facts.set_cluster {
            return Err(StepFailure::new(format!(
                "an etcd serves that isn't the cluster of the backup: {} of {} voters, with the id {:x}",
                now.healthy, now.voters, now.cluster_id
            ))
            .hint("a member whose disk was lost may have begun a cluster of its own; see kopsrun etcd status")
            .hint(STOP));
        }
        // A revision never falls while the data stay.
        if let Some((revision, keys)) = now.has
            && revision < facts.set_revision
            && facts.foreign.is_none()
        {
            return Err(StepFailure::new(format!(
                "the etcd that serves has begun anew, empty or from older data: it has {keys} keys at revision {revision}, {} has \
                 {} at {}",
                facts.set, facts.set_keys, facts.set_revision
            ))
            .hint("when it is in use, a restore would throw away what was written to it; see kopsrun etcd status")
            .hint(format!(
                "when its disk was lost, and it began empty: {STOP}"
            )));
        }
        return Err(match now.unwell.as_slice() {
            [] => {
                failure.hint("there is nothing to restore; kopsrun etcd status shows the members")
            }
            unwell => unwell.iter().fold(failure, |f, member| {
                f.hint(format!(
                    "replace what is broken instead ({member}): kopsrun replace-node NODE"
                ))
            }),
        });
    }
    check_cluster_identity(facts, overrides)?;
    who_may_run(facts, overrides)?;
    machines(&facts.machines, facts.set_version, facts.set_size)
}

fn check_cluster_identity(
    facts: &RestoreFacts,
    overrides: &RestoreOverrides,
) -> Result<(), StepFailure> {
    if let Some(why) = facts.foreign.as_ref().filter(|_| !overrides.other_cluster) {
        return Err(
            StepFailure::new(format!("{} is of another cluster: {why}", facts.set))
                .hint("if you know that it has to be this one: --other-cluster (certificates of the set then replace none that are there)"),
        );
    }
    if !facts.verified && !overrides.unverified {
        return Err(StepFailure::new(format!(
            "{} is not verified: nobody knows whether etcd starts from it",
            facts.set
        ))
        .hint(format!(
            "prove it first: kopsrun backup drill {}",
            facts.set
        ))
        .hint("or take the risk: --unverified"));
    }
    Ok(())
}

/// Nobody may run who still believes in the old cluster.
fn who_may_run(facts: &RestoreFacts, overrides: &RestoreOverrides) -> Result<(), StepFailure> {
    let closed = facts
        .closed
        .iter()
        .find(|(host, _)| !overrides.fenced.contains(host));
    if let Some((host, why)) = closed {
        return Err(StepFailure::new(format!(
            "{host} can't be reached, and its etcd may still run: {why}"
        ))
        .hint("two clusters at the same addresses would destroy each other's data")
        .hint(format!(
            "bring it back; or cut its power for certain, then: --fenced {host}"
        )));
    }
    let stranger = facts
        .strangers
        .iter()
        .find(|member| !overrides.fenced.contains(member));
    if let Some(member) = stranger {
        return Err(StepFailure::new(format!(
            "the member {member} of the backed-up cluster is on no host of the inventory, and may still run"
        ))
        .hint(format!(
            "add its host to the group; or, when it is off for certain: --fenced {member}"
        )));
    }
    match facts.machines.is_empty() {
        true => Err(StepFailure::new("no host is left to restore on")),
        false => Ok(()),
    }
}

/// Whether data of this version and size can be restored on them.
pub(super) fn machines(
    machines: &[RestoreMachine],
    of: Option<EtcdVersion>,
    size: u64,
) -> Result<(), StepFailure> {
    for machine in machines {
        let host = &machine.place.host;
        if !machine.can_run {
            return Err(no_kubelet(host));
        }
        let fits = |version| of.is_none_or(|of| EtcdVersion::can_start_from(version, of));
        match machine.version {
            None => {
                return Err(StepFailure::new(format!(
                    "{host} has no etcd with etcdutl (before 3.6: or etcdctl), and no other host gives one"
                ))
                .hint("name a directory of this machine that holds them: --programs DIR"));
            }
            Some(version) if !fits(version) => {
                return Err(StepFailure::new(format!(
                    "{host} has etcd {version}, which doesn't start from data of {}",
                    of.map_or_else(String::new, |v| v.to_string())
                )));
            }
            Some(_) => {}
        }
        // The snapshot and the database that is made of it.
        let needed = size * 2 + (64 << 20);
        if machine.free.is_some_and(|free| free < needed) {
            return Err(StepFailure::new(format!(
                "{host} has {} MiB free where the data go, and needs {}",
                machine.free.unwrap_or_default() >> 20,
                needed >> 20
            )));
        }
    }
    Ok(())
}

fn decide(facts: &RestoreFacts, token: &str) -> RestoreIntent {
    let all = facts
        .machines
        .iter()
        .all(|machine: &RestoreMachine| machine.bumps);
    let (bump, revision) = match all {
        true => {
            let seen = facts.seen_revision.max(facts.set_revision);
            let by_clock = facts.clock.saturating_mul(A_SECOND);
            let revision = seen.saturating_add(BEYOND).max(by_clock);
            let bump = revision.saturating_sub(facts.set_revision);
            (Some(bump.unsigned_abs()), revision)
        }
        false => {
            // Every write takes an entry of raft's log, so since the last restore the revision grew by no more than the log.
            let index = i64::try_from(facts.raft_index).unwrap_or(i64::MAX / 4);
            let fifth = index.saturating_mul(6) / 5 + 1;
            let margin = (fifth - facts.seen_revision).clamp(MARGIN, MOST);
            (None, facts.seen_revision.max(facts.set_revision) + margin)
        }
    };
    RestoreIntent {
        set: facts.set.clone(),
        token: token.to_owned(),
        members: facts.machines.iter().map(|m| m.place.clone()).collect(),
        bump,
        revision,
    }
}

fn notes(
    facts: &RestoreFacts,
    intent: &RestoreIntent,
    overrides: &RestoreOverrides,
) -> Vec<String> {
    let lost = facts.seen_revision - facts.set_revision;
    let mut notes = vec![match lost {
        lost if lost > 0 => format!(
            "LOST: {lost} changes, from revision {} of the set to {}, {}",
            facts.set_revision, facts.seen_revision, facts.seen_where
        ),
        _ => format!(
            "nothing is known to be lost: revision {} of the set is the last that was seen, {}",
            facts.set_revision, facts.seen_where
        ),
    }];
    notes.push(match intent.bump {
        Some(bump) => format!("the revision is raised by {bump} and marked as compacted, so that whoever watches starts anew"),
        None => format!(
            "etcd's tools there can't raise the revision (3.5.13 and later can), so it is raised to {} by writing, \
             before the control plane starts; whoever connects to etcd before that may see the past",
            intent.revision
        ),
    });
    let members = intent.members.len();
    notes.push(format!(
        "the new cluster has {members} members, {} needed; its id will be {:x}",
        quorum(members),
        intent.cluster_id()
    ));
    if members.is_multiple_of(2) {
        notes.push(format!(
            "{members} members bear no more than {} would",
            members - 1
        ));
    }
    for host in &overrides.fenced {
        notes.push(format!(
            "{host} is left out, because you said that it is off; it must stay off until its data are gone"
        ));
    }
    notes.push(
        "data that are there are moved aside and stay until kopsrun restore commit".to_owned(),
    );
    notes
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
