//! Decides from the facts if a restore is appropriate, and what it will do. Performs no I/O.

use super::facts::{RestoreFacts, RestoreIntent, RestoreOverrides};
use constcat::concat;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::quorum::quorum;
use kopsrun_cluster::machine::layout::{MANIFESTS, MANIFESTS_ASIDE};
use kopsrun_facts::etcd::etcd_service::no_kubelet;
use kopsrun_facts::etcd::member_host::RestoreMachine;
use kopsrun_state::PlanChecks;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::hint::{suggest_command, suggest_options};
use kopsrun_step_engine::wording::count_of;

/// The minimum by which etcd's restore tool raises the revision: more than any cluster can have
/// advanced since it was last seen. The raft index is no guide, because each restore resets it.
/// <https://etcd.io/docs/v3.5/op-guide/recovery/#restoring-with-revision-bump>
const MIN_REVISION_BUMP: i64 = 1_000_000_000;
/// The minimum revision per second of Unix time, which is more than etcd can write. A later restore
/// thus always gets a higher revision, even from the same set and without knowledge of this one.
const REVISIONS_PER_SECOND: i64 = 1_000;
/// The minimum margin above the last seen revision, if the revision must be raised by dummy writes
/// because the restore tool cannot raise it.
const MIN_REVISION_MARGIN: i64 = 1_000;
/// The maximum of that margin. It is limited because each revision costs one write.
const MAX_REVISION_MARGIN: i64 = 200_000;

/// The maximum number of dummy writes. More would take too long.
const MAX_DUMMY_WRITES: i64 = 5_000_000;

/// The decisions of a restore, and the notes that the operator must read first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestorePlan {
    pub intent: RestoreIntent,
    pub notes: Vec<String>,
    /// True if an earlier attempt got so far that the new cluster is already serving.
    pub running: bool,
    /// The hosts that have lost their restored member since, or now have another one.
    pub left: Vec<String>,
}

/// Checks the facts and plans the restore. `token` is the cluster token to use, unless an earlier
/// attempt is continued.
pub fn plan(
    facts: &RestoreFacts,
    overrides: &RestoreOverrides,
    token: &str,
) -> Result<RestorePlan, OperationError> {
    let ours = facts
        .earlier
        .as_ref()
        .filter(|intent| same_intent(intent, facts));
    let serves = |intent: &&RestoreIntent| {
        let current = facts.quorum.as_ref();
        current.is_some_and(|current| current.cluster_id == intent.cluster_id())
    };
    if let Some(intent) = ours.filter(serves) {
        return Ok(resume_plan(facts, intent));
    }

    gates(facts, overrides)?;
    // Once the restored cluster has served, its remains must not be mixed with members restored
    // from the backup again, so the next cluster gets new IDs.
    let intent = match ours {
        Some(intent) if !facts.served && facts.quorum.is_none() => intent.clone(),
        _ => decide(facts, token),
    };

    if intent.bump.is_none() && intent.revision - facts.set_revision > MAX_DUMMY_WRITES {
        return Err(OperationError::new(format!(
            "the revision can't be raised above its last value {}: the etcd tools on the hosts are older than 3.5.13",
            facts.seen_revision
        ))
        .hint("give a directory on the controller with a newer etcd and etcdutl: --programs DIR"));
    }

    Ok(RestorePlan {
        notes: notes(facts, &intent, overrides),
        intent,
        running: false,
        left: Vec::new(),
    })
}

/// Plans the rest of a restore whose new cluster is already serving. The data on the hosts may have
/// new writes, so nothing is stopped or moved any more.
fn resume_plan(facts: &RestoreFacts, intent: &RestoreIntent) -> RestorePlan {
    let has_restored_member = |machine: &RestoreMachine| {
        let data = machine.data;
        data.is_some_and(|data| intent.is_restored_member(&machine.place, data))
    };
    let gone = facts
        .machines
        .iter()
        .filter(|machine| !has_restored_member(machine));
    let left: Vec<String> = gone.map(|machine| machine.place.host.clone()).collect();

    let mut notes = vec![format!(
        "the restored cluster (id {:x}) is already running, so its data is not touched again",
        intent.cluster_id()
    )];
    notes.extend(
        left.iter()
            .map(|host| format!("{host} no longer has the restored member and is left unchanged; if it has no working member: \
                kopsrun replace-node {host}")),
    );
    RestorePlan {
        intent: intent.clone(),
        notes,
        running: true,
        left,
    }
}

/// Returns true if the earlier attempt was for the same set and the same members.
fn same_intent(intent: &RestoreIntent, facts: &RestoreFacts) -> bool {
    intent.set == facts.set
        && intent
            .members
            .iter()
            .eq(facts.machines.iter().map(|m| &m.place))
}

/// The hint on how to stop a running etcd whose data is not worth keeping.
const STOP: &str = concat!(
    "stop it (systemctl stop etcd; static pod: move ",
    MANIFESTS,
    "/etcd.yaml to ",
    MANIFESTS_ASIDE,
    "/), then run this command again. Its data will be moved aside"
);

/// Runs all safety checks of a restore. A running etcd with quorum is refused, except in a
/// rollback.
fn gates(facts: &RestoreFacts, overrides: &RestoreOverrides) -> Result<(), OperationError> {
    if !overrides.rollback
        && let Some(now) = &facts.quorum
    {
        // Check versions first, so that nobody stops a healthy etcd for a restore that can't work.
        if now.unwell.is_empty() {
            for machine in &facts.machines {
                check_version(machine, facts.set_version)?;
            }
        }

        let failure = OperationError::new(format!(
            "etcd has quorum: {} of {} voters are healthy. A restore would lose everything written since the backup",
            now.healthy, now.voters
        ));
        if now.voters < facts.machines.len() && Some(now.cluster_id) != facts.set_cluster {
            return Err(OperationError::new(format!(
                "the running etcd is not the cluster that was backed up: {} of {} voters are healthy, cluster id {:x}",
                now.healthy, now.voters, now.cluster_id
            ))
            .hint(suggest_command("a member that lost its disk may have started a new cluster; check", "kopsrun etcd status"))
            .hint(STOP));
        }

        if facts.emptied_revision.is_some() && facts.foreign.is_none() {
            let why = "the only etcd member has lost the cluster's data, and has started empty";
            let rollback = suggest_command("or restore this set over it", "kopsrun restore etcd");
            let rollback = rollback.value(&facts.set).words("--rollback");
            return Err(OperationError::new(why)
                .hint(suggest_command("find the best data", "kopsrun recover"))
                .hint(rollback));
        }

        // The revision only falls if etcd has lost its data.
        if let Some((revision, keys)) = now.has
            && revision < facts.set_revision
            && facts.foreign.is_none()
        {
            return Err(OperationError::new(format!("the running etcd has restarted empty or from older data: it has {} at revision {revision}, but {} has \
                 {} at revision {}", count_of(keys, "key"), facts.set, count_of(facts.set_keys, "key"), facts.set_revision))
            .hint(suggest_command("if this etcd is in use, a restore would lose everything written to it; check", "kopsrun etcd status"))
            .hint(format!(
                "if it lost its disk and started empty: {STOP}"
            )));
        }

        return Err(match now.unwell.as_slice() {
            [] => failure
                .hint(
                    suggest_command(
                        "to get deleted objects back and keep all else",
                        "kopsrun restore objects",
                    )
                    .value(&facts.set)
                    .words("TYPE/NAME"),
                )
                .hint(suggest_command(
                    "if they were deleted minutes ago, at once",
                    "kopsrun restore objects --deleted",
                ))
                .hint(
                    suggest_command("to set the whole cluster back", "kopsrun restore etcd")
                        .value(&facts.set)
                        .words("--rollback"),
                ),
            unwell => unwell.iter().fold(failure, |f, member| {
                f.hint(suggest_command(
                    format!("replace the unhealthy member {member} instead"),
                    "kopsrun replace-node NODE",
                ))
            }),
        });
    }

    Ok(PlanChecks::default()
        .and(&check_cluster_identity(facts, overrides))
        .and(&check_verification(facts, overrides))
        .and(&who_may_run(facts, overrides))
        .and(&machines(
            &facts.machines,
            facts.set_version,
            facts.set_size,
        ))
        .finish()?)
}

fn check_cluster_identity(
    facts: &RestoreFacts,
    overrides: &RestoreOverrides,
) -> Result<(), OperationError> {
    if !overrides.other_cluster
        && let Some(why) = &facts.foreign
    {
        return Err(
            OperationError::new(format!("{} is from another cluster: {why}", facts.set)).hint(
                suggest_options(
                    "to restore it anyway (existing certificates are not replaced)",
                    "--skip-check=cluster-identity",
                ),
            ),
        );
    }
    Ok(())
}

fn check_verification(
    facts: &RestoreFacts,
    overrides: &RestoreOverrides,
) -> Result<(), OperationError> {
    if !facts.verified && !overrides.unverified {
        return Err(OperationError::new(format!(
            "{} is not verified: etcd may fail to start from it",
            facts.set
        ))
        .hint(suggest_command("verify it first", "kopsrun backup drill").value(&facts.set))
        .hint(suggest_options(
            "or accept the risk",
            "--skip-check=verification",
        )));
    }
    Ok(())
}

/// Refuses if a member of the old cluster may still run where the restore cannot stop it, or if no
/// host is left.
fn who_may_run(facts: &RestoreFacts, overrides: &RestoreOverrides) -> Result<(), OperationError> {
    let closed = facts
        .closed
        .iter()
        .find(|(host, _)| !overrides.fenced.contains(host));
    if let Some((host, why)) = closed {
        return Err(OperationError::new(format!(
            "{host} is unreachable, and its etcd may still be running: {why}"
        ))
        .hint("two clusters at the same addresses would destroy each other's data")
        .hint(
            suggest_options(
                "bring it back, or power it off and confirm that",
                "--fenced",
            )
            .value(&host),
        ));
    }

    let stranger = facts
        .strangers
        .iter()
        .find(|member| !overrides.fenced.contains(member));
    if let Some(member) = stranger {
        return Err(OperationError::new(format!(
            "etcd member {member} of the backed-up cluster is on no host of the inventory group 'etcd', and may still be running"
        ))
        .hint(suggest_options("add its host to the group 'etcd', or confirm that it is powered off", "--fenced").value(&member)));
    }

    if facts.machines.is_empty() {
        Err(OperationError::new("no host is left to restore on"))
    } else {
        Ok(())
    }
}

/// Checks that `size` bytes of data from the etcd version `data_version` can be restored on these machines.
pub(super) fn machines(
    machines: &[RestoreMachine],
    data_version: Option<ReleaseVersion>,
    size: u64,
) -> Result<(), OperationError> {
    for machine in machines {
        let host = &machine.place.host;
        if !machine.can_run {
            return Err(no_kubelet(host));
        }
        if machine.version.is_none() {
            return Err(OperationError::new(format!(
                "{host} has no etcd with etcdutl (or etcdctl before 3.6), and no other host can provide them"
            ))
            .hint("give a directory on the controller with these binaries: --programs DIR"));
        }
        check_version(machine, data_version)?;

        // Space is needed for both the snapshot and the database that is made from it.
        let needed = size * 2 + (64 << 20);
        if machine.free.is_some_and(|free| free < needed) {
            return Err(OperationError::new(format!(
                "{host} has {} MiB free for the etcd data directory, but needs {} MiB",
                machine.free.unwrap_or_default() >> 20,
                needed >> 20
            )));
        }
    }
    Ok(())
}

fn check_version(
    machine: &RestoreMachine,
    data_version: Option<ReleaseVersion>,
) -> Result<(), OperationError> {
    let Some((version, data_version)) = machine
        .version
        .zip(data_version)
        .filter(|(own, data_version)| !own.can_start_from(*data_version))
    else {
        return Ok(());
    };
    let host = &machine.place.host;
    Err(OperationError::new(format!(
        "{host} has etcd {version}, which can't start from data written by etcd {data_version}"
    ))
    .hint(format!("to install etcd {data_version} with the restore, unpack that release on the controller and add: --programs DIR"))
    .hint(suggest_command(format!("for a static pod or Docker, set the image of etcd {data_version} and its flags by hand; the set has the old files"), "kopsrun backup fetch SET --output-dir DIR"))
    .hint(suggest_command("or choose a newer backup set", "kopsrun backup list")))
}

/// Makes the decisions of a new restore: its members, and how far the revision is raised.
fn decide(facts: &RestoreFacts, token: &str) -> RestoreIntent {
    let can_bump = facts
        .machines
        .iter()
        .all(|machine: &RestoreMachine| machine.can_bump_revision);
    let (bump, revision) = if can_bump {
        let seen = facts.seen_revision.max(facts.set_revision);
        let revision = raised_revision(seen, facts.clock);
        let bump = revision.saturating_sub(facts.set_revision);
        (Some(bump.unsigned_abs()), revision)
    } else {
        // Every write adds an entry to the raft log, so since the last restore the revision has
        // grown by no more than the raft index.
        let index = i64::try_from(facts.raft_index).unwrap_or(i64::MAX / 4);
        let fifth = index.saturating_mul(6) / 5 + 1;
        let margin = (fifth - facts.seen_revision).clamp(MIN_REVISION_MARGIN, MAX_REVISION_MARGIN);
        (None, facts.seen_revision.max(facts.set_revision) + margin)
    };

    RestoreIntent {
        set: facts.set.clone(),
        token: token.to_owned(),
        members: facts.machines.iter().map(|m| m.place.clone()).collect(),
        bump,
        revision,
        emptied_revision: facts.emptied_revision,
    }
}

/// Returns a revision above any that a client may have seen. `clock` is the Unix time in seconds.
pub(crate) fn raised_revision(seen: i64, clock: i64) -> i64 {
    seen.saturating_add(MIN_REVISION_BUMP)
        .max(clock.saturating_mul(REVISIONS_PER_SECOND))
}

fn notes(
    facts: &RestoreFacts,
    intent: &RestoreIntent,
    overrides: &RestoreOverrides,
) -> Vec<String> {
    let mut notes = Vec::new();
    if facts.emptied_revision.is_some() {
        notes.push(PlanImpact::Lost.describe("the etcd that has started empty, with all that was written to it since. Don't go on if its old disk is only unmounted, or if you created this cluster again on purpose"));
    } else if facts.quorum.is_some() {
        notes.push(PlanImpact::Downtime.describe(
            "the API is down during the rollback; newer pods end, and the data in volumes is not set back",
        ));
    }

    if intent.bump.is_none() {
        notes.push("the etcd tools on the hosts are older than 3.5.13, so clients that connect before the control plane starts may see stale data".to_owned());
    }

    let members = intent.members.len();
    notes.push(format!(
        "the new cluster will have {}, and a quorum of {}",
        count_of(members, "member"),
        quorum(members)
    ));
    notes.extend(describe_members(members, overrides));
    notes
}

/// Returns the revision and the id of the restored cluster, for the details of the plan.
pub(super) fn describe_numbers(intent: &RestoreIntent) -> Vec<String> {
    let revision = match intent.bump {
        Some(bump) => format!(
            "the revision is raised by {bump} and marked as compacted, so that watchers resync"
        ),
        None => format!(
            "the revision is raised to {} by dummy writes",
            intent.revision
        ),
    };
    let id = format!("the new cluster will have the id {:x}", intent.cluster_id());
    vec![revision, id]
}

/// Returns the notes that do not depend on the restored data, for a cluster of this many members.
pub(super) fn describe_members(members: usize, overrides: &RestoreOverrides) -> Vec<String> {
    let mut notes = Vec::new();
    if members.is_multiple_of(2) {
        notes.push(format!(
            "{members} members tolerate no more failures than {}",
            members - 1
        ));
    }
    for host in &overrides.fenced {
        notes.push(format!(
            "{host} is left out (--fenced): keep the machine with its old etcd data powered off until that data is erased"
        ));
    }
    notes.push(
        "existing data is moved aside and kept until you run kopsrun restore etcd --commit"
            .to_owned(),
    );
    notes
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
