//! Plans a membership change: first the safety checks, then the steps. Takes facts and options, and
//! returns a plan or a refusal. This module does no I/O.

use super::facts::{
    CertificateSource, HostsByMember, MembershipFacts, MembershipIntent, MembershipOrder,
};
use super::steps::{self, MembershipStep, PlanInput, StepForecast};
use kopsrun_cluster::etcd::quorum::{VoterCount, may_replace};
use kopsrun_cluster::{ClusterView, EtcdMember, MemberHealth, ObservedMember};
use kopsrun_facts::etcd::inspect_member_machine::{DataDirState, MachineState};
use kopsrun_journal::QuorumTolerance;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::hint::{quote_value, suggest_command, suggest_options};
use kopsrun_step_engine::wording::count_of;

/// The number of applied entries by which a voter may be behind the most advanced one. A larger lag
/// means that the voter has a problem.
const MAX_LAG: u64 = 10_000;

/// The options of the command that affect the plan.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MembershipOverrides {
    /// Replace a healthy member on its own machine, although the failure tolerance drops meanwhile.
    pub in_place: bool,
    /// Move aside the data of the old member that is still on the machine.
    pub discard_data: bool,
    /// Only add a member for a new node, and replace none.
    pub adds: bool,
}

/// A step and the failure tolerance after it.
#[derive(Debug, Clone, Copy)]
pub struct MembershipPlanStep {
    pub(super) step: MembershipStep,
    /// True if the facts show that the step is already done.
    pub done: bool,
    pub after: QuorumTolerance,
}

/// The plan of a membership change.
#[derive(Debug, Clone)]
pub struct MembershipPlan {
    pub branch: MembershipOrder,
    /// The member to remove, or `None` if it is already gone.
    pub old: Option<EtcdMember>,
    /// The new member, if it is already in the member list.
    pub new: Option<EtcdMember>,
    /// Notes for the operator who confirms the plan.
    pub notes: Vec<String>,
    pub steps: Vec<MembershipPlanStep>,
}

impl MembershipPlan {
    pub fn intent(&self, facts: &MembershipFacts) -> MembershipIntent {
        MembershipIntent {
            node: facts.node.host.clone(),
            target: facts.target.host.clone(),
            old: match (&self.old, &facts.earlier) {
                (Some(old), _) => Some(format!("{:x}", old.id)),
                (None, Some(earlier)) => earlier.old.clone(),
                (None, None) => None,
            },
            branch: self.branch,
        }
    }
}

/// Plans the change. The error says why nothing is done and what can be done instead.
pub fn plan(
    facts: &MembershipFacts,
    overrides: MembershipOverrides,
) -> Result<MembershipPlan, OperationError> {
    cluster_gates(facts)?;
    let (old, new) = identify_members(facts, overrides);
    others_gate(facts, old, new)?;
    let branch = branch(facts, overrides, old, new)?;
    machine_gates(facts, overrides, old, new)?;
    if let CertificateSource::Missing(why) = &facts.certificates
        && new.is_none_or(|m| m.learner)
        && !matches!(facts.machine, MachineState::NewKey)
    {
        return Err(why.clone());
    }

    let steps = build_steps(facts, overrides, branch, old, new)?;
    Ok(MembershipPlan {
        branch,
        notes: notes(facts, overrides, branch, old, new),
        old: old.cloned(),
        new: new.cloned(),
        steps,
    })
}

/// Refuses if the cluster as a whole isn't ready for a change, whichever node is to be changed.
fn cluster_gates(facts: &MembershipFacts) -> Result<(), OperationError> {
    let view = &facts.view;
    let voters = view.voters();
    if view.stale || !voters.has_quorum() {
        return Err(quorum_lost(view, &facts.hosts));
    }
    if !view.alarms.is_empty() {
        return Err(OperationError::new(format!(
            "etcd has raised an alarm: {}",
            view.alarms.join(", ")
        ))
        .hint(suggest_command(
            "clear the alarm and replace lost members",
            "kopsrun recover",
        ))
        .hint(
            "members are not changed during an alarm, because a new member would copy the problem",
        ));
    }

    if view.leader.is_none() {
        return Err(OperationError::new(
            "a leader election is in progress: the healthy members report different leaders, or none",
        )
        .hint(
            "try again in a few seconds; if this persists, check the network between the members",
        ));
    }
    if !facts.term_stable {
        return Err(
            OperationError::new("leadership changed while kopsrun was checking the cluster")
                .hint("try again when the leader is stable; slow disks and packet loss cause frequent elections"),
        );
    }

    versions(facts)?;
    lag(facts)
}

/// Returns the failure for a cluster in which no quorum answers, with hints on how to recover.
pub(super) fn quorum_lost(view: &ClusterView, hosts: &HostsByMember) -> OperationError {
    let voters = view.voters();
    let quorum = voters.quorum();
    if view.quorum_is_running() {
        return OperationError::new(format!(
            "etcd has no leader: enough of the {} voters are running, but none answers a linearizable read",
            voters.total
        ))
        .hint("check the network between the members, their disks and their logs: journalctl -u etcd")
        .hint("nothing was changed; run this command again when `kopsrun etcd status` shows a leader");
    }

    // Without a quorum no member answers a linearizable read. A member that reports its status is
    // running, and only lacks its peers.
    let (running, down): (Vec<&ObservedMember>, Vec<&ObservedMember>) = view
        .members
        .iter()
        .filter(|s| !s.member.learner)
        .partition(|s| s.status.is_some());
    let missing = quorum.saturating_sub(running.len()).max(1);

    let mut failure = OperationError::new(format!(
        "quorum is lost: {} of {} voters are running, {quorum} are needed, so etcd accepts no membership change",
        running.len(),
        voters.total
    ));
    for seen in down {
        failure = failure.hint(format!("down: {}", describe(hosts, seen)));
    }
    failure
        .hint(format!(
            "bring back {missing} of them with the data intact: power on the machine or start etcd (`systemctl start etcd`; \
             static pod: `systemctl start kubelet`). When {quorum} are running, run this command again"
        ))
        .hint(suggest_command("if their disks are lost, replacing members can't help; recover with the least data loss", "kopsrun recover"))
}

fn describe(hosts: &HostsByMember, seen: &ObservedMember) -> String {
    let label = hosts.call(&seen.member);
    match &seen.health {
        MemberHealth::Sick { reason } => format!("{label} ({reason})"),
        MemberHealth::Unstarted => format!("{label} (never started)"),
        _ => label,
    }
}

/// Refuses members that are more than one minor version apart, the limit that etcd supports.
fn versions(facts: &MembershipFacts) -> Result<(), OperationError> {
    let seen: Vec<(String, &str, (u64, u64))> = facts
        .view
        .members
        .iter()
        .filter_map(|s| {
            Some((
                facts.hosts.call(&s.member),
                s.status.as_ref()?.version.as_str(),
            ))
        })
        .filter_map(|(label, version)| {
            let mut parts = version.split('.').map(|p| p.parse().ok());
            Some((label, version, (parts.next()??, parts.next()??)))
        })
        .collect();

    let oldest = seen.iter().min_by_key(|(.., v)| *v);
    let newest = seen.iter().max_by_key(|(.., v)| *v);
    match (oldest, newest) {
        (Some((a, old, x)), Some((b, new, y))) if x.0 != y.0 || y.1 - x.1 > 1 => {
            Err(OperationError::new(format!(
                "{a} runs etcd {old} and {b} runs {new}: more than one minor version apart"
            ))
            .hint("finish the upgrade first; a member must not skip a minor version"))
        }
        _ => Ok(()),
    }
}

/// Refuses if a healthy member is more than [`MAX_LAG`] entries behind the most advanced one.
fn lag(facts: &MembershipFacts) -> Result<(), OperationError> {
    let applied: Vec<(String, u64)> = facts
        .view
        .members
        .iter()
        .filter(|s| s.healthy())
        .filter_map(|s| {
            Some((
                facts.hosts.call(&s.member),
                s.status.as_ref()?.applied_index,
            ))
        })
        .collect();

    let most = applied.iter().map(|(_, a)| *a).max().unwrap_or_default();
    match applied.iter().find(|(_, a)| most - a > MAX_LAG) {
        Some((label, a)) => Err(OperationError::new(format!(
            "{label} is {} entries behind and is not keeping up",
            most - a
        ))
        .hint("check its disk and network first: quorum depends on it during the change")),
        None => Ok(()),
    }
}

/// Returns the old member and the new one, each `None` if it isn't in the member list. They are
/// distinguished by address and by the intent of an earlier run.
fn identify_members(
    facts: &MembershipFacts,
    overrides: MembershipOverrides,
) -> (Option<&EtcdMember>, Option<&EtcdMember>) {
    let members = facts.view.members.iter().map(|s| &s.member);
    let on_target = facts.target.find(members.clone());
    if facts.target.host != facts.node.host {
        return (facts.node.find(members), on_target);
    }

    let is_wanted = |m: &EtcdMember| {
        overrides.adds
            || facts.earlier.as_ref().is_some_and(|e| {
                e.target == facts.target.host
                    && e.old.as_deref() != Some(format!("{:x}", m.id).as_str())
            })
    };
    // A learner that has started and then lost its data can't start again with the same id. It has
    // to be removed like a dead voter.
    let lost_its_data = |m: &EtcdMember| {
        m.has_started()
            && match facts.machine {
                MachineState::Reachable { running, data } => {
                    !running
                        && !matches!(data, DataDirState::Of(identity) if identity.member == m.id)
                }
                MachineState::Unreachable(_) | MachineState::NewKey => false,
            }
    };

    match on_target {
        Some(m) if m.learner && lost_its_data(m) => (Some(m), None),
        Some(m) if m.learner => (None, Some(m)),
        // A healthy voter is the new member if an interrupted run added and promoted it, or if
        // only its Kubernetes node is to be added.
        Some(m) if is_wanted(m) && facts.view.by_id(m.id).is_some_and(ObservedMember::healthy) => {
            (None, Some(m))
        }
        other => (other, None),
    }
}

/// Refuses if any member other than the old and the new one is unhealthy or a learner.
fn others_gate(
    facts: &MembershipFacts,
    old: Option<&EtcdMember>,
    new: Option<&EtcdMember>,
) -> Result<(), OperationError> {
    let others = facts.view.members.iter().filter(|s| {
        let id = Some(s.member.id);
        id != old.map(|m| m.id) && id != new.map(|m| m.id)
    });
    for seen in others {
        let label = facts.hosts.call(&seen.member);
        if seen.member.learner {
            return Err(OperationError::new(format!(
                "{label} ({:x}) is a learner that this run did not add: another membership change may be in progress",
                seen.member.id
            ))
            .hint(suggest_command("wait until it is promoted, or remove it if it is abandoned", "kopsrun etcd remove").value(&format!("{:x}", seen.member.id))));
        }

        if !seen.healthy() {
            let node = &facts.node.host;
            // If the old member is unhealthy too, it would block the replacement of this member, so
            // suggest a removal instead.
            let own = old.and_then(|member| facts.view.by_id(member.id));
            let bring_back = format!("bring {label} back (power on, start etcd)");
            let repair = if own.is_some_and(|own| !own.healthy()) {
                suggest_command(
                    format!("{bring_back} or remove it first"),
                    "kopsrun etcd remove",
                )
                .value(&format!("{:x}", seen.member.id))
            } else {
                suggest_command(
                    format!("{bring_back} or replace it first"),
                    "kopsrun replace-node",
                )
                .value(&facts.hosts.host(&seen.member))
            };
            return Err(OperationError::new(format!(
                "another member is unhealthy: {}; changing {node} now would put quorum at risk",
                describe(&facts.hosts, seen)
            ))
            .hint(repair)
            .hint(suggest_command(
                "if several members have lost their data",
                "kopsrun recover",
            ))
            .hint(
                "etcd itself refuses to add members while a voter is down ('unhealthy cluster')",
            ));
        }
    }
    Ok(())
}

/// Chooses the order of the steps. Refuses to replace a healthy member on its own host without
/// `--in-place`.
fn branch(
    facts: &MembershipFacts,
    overrides: MembershipOverrides,
    old: Option<&EtcdMember>,
    new: Option<&EtcdMember>,
) -> Result<MembershipOrder, OperationError> {
    let elsewhere = facts.target.host != facts.node.host;
    let earlier = facts.earlier.as_ref().map(|e| e.branch);
    let Some(old) = old else {
        return Ok(earlier.unwrap_or(MembershipOrder::RemoveFirst));
    };

    let healthy = facts
        .view
        .by_id(old.id)
        .is_some_and(ObservedMember::healthy);
    let node = &facts.node.host;
    if !healthy && new.is_none() {
        return Ok(MembershipOrder::RemoveFirst);
    }
    if elsewhere {
        return Ok(MembershipOrder::LearnerFirst);
    }
    if overrides.in_place {
        may_replace(facts.view.voters(), false, true).map_err(|why| {
            OperationError::new(why.to_string()).hint("add a member first, or use --with NEWNODE")
        })?;
        return Ok(MembershipOrder::InPlace);
    }

    Err(OperationError::new(format!(
        "the etcd member of {node} is healthy (it answers linearizable reads); nothing was changed"
    ))
    .hint(
        suggest_command(
            "to move it to another machine without lowering the failure tolerance",
            "kopsrun replace-node",
        )
        .value(&node)
        .words("--with NEWNODE"),
    )
    .hint(
        suggest_command(
            format!(
                "to rebuild it at the same address (the failure tolerance drops to {} meanwhile)",
                facts.view.voters().tolerance() - 1
            ),
            "kopsrun replace-node",
        )
        .value(&node)
        .words("--in-place"),
    ))
}

/// Refuses a new machine that is unreachable, or that has a process or data that could come back as
/// the old member.
fn machine_gates(
    facts: &MembershipFacts,
    overrides: MembershipOverrides,
    old: Option<&EtcdMember>,
    new: Option<&EtcdMember>,
) -> Result<(), OperationError> {
    let host = &facts.target.host;
    let (running, data) = match &facts.machine {
        MachineState::Unreachable(why) => {
            let mut failure = OperationError::new(format!(
                "the machine for the new member is not usable: {}",
                why.message
            ));
            failure.hints.clone_from(&why.hints);
            return Err(failure.hint(format!(
                "start the new machine for {host} at its address, or choose another host: --with NEWNODE"
            )));
        }
        // The plan shows the new host key, and the run asks for confirmation before anything else.
        MachineState::NewKey => return Ok(()),
        MachineState::Reachable { running, data } => (*running, *data),
    };

    if overrides.discard_data || (overrides.in_place && new.is_none()) {
        return Ok(());
    }

    let listed = |id: u64| facts.view.by_id(id).is_some();
    match data {
        DataDirState::None if running && new.is_none() => Err(OperationError::new(format!(
            "{host} runs an unidentified etcd process: the etcd data directory is empty"
        ))
        .hint(suggest_command("stop that process, then run this command again; to find it", "kopsrun exec").value(&host).words("-b -m command -a").value("ps -C etcd -f"))),
        DataDirState::None => Ok(()),
        DataDirState::Of(identity) if new.is_some_and(|m| m.id == identity.member) => Ok(()),
        // The start of our learner was interrupted before it had written its log.
        DataDirState::Unreadable if new.is_some_and(|m| m.learner) => Ok(()),
        DataDirState::Of(identity) if old.is_some_and(|m| m.id == identity.member) => {
            let state = if running {
                "is running but doesn't answer"
            } else {
                "is stopped"
            };
            Err(OperationError::new(format!(
                "{host} still has the data of its member, and etcd {state}: it may not need replacing"
            ))
            .hint(match &facts.unit {
                None => suggest_command("check why the kubelet doesn't run etcd", "kopsrun exec").value(&host).words("-b -m command -a").value("journalctl -u kubelet -n 50"),
                Some(unit) => suggest_command("try a restart first", "kopsrun exec").value(&host).words("-b -m command -a").value(&format!("systemctl restart {}", quote_value(unit.trim_end_matches(".service")))),
            })
            .hint(suggest_options("if the data is damaged, move it aside and replace the member", "--discard-data")))
        }
        // The data of a removed member can never be used again. It is moved aside, not deleted.
        DataDirState::Of(identity)
            if !listed(identity.member) && identity.cluster == facts.view.cluster_id =>
        {
            Ok(())
        }
        DataDirState::Of(_) | DataDirState::Unreadable => Err(OperationError::new(format!(
            "the etcd data directory on {host} has data that is unreadable or belongs to another member"
        ))
        .hint(suggest_options("inspect the directory; to move the data aside (nothing is deleted)", "--discard-data"))),
    }
}

/// Returns the steps in the order of `branch`. Each says if it is already done, and has the failure
/// tolerance after it.
fn build_steps(
    facts: &MembershipFacts,
    overrides: MembershipOverrides,
    branch: MembershipOrder,
    old: Option<&EtcdMember>,
    new: Option<&EtcdMember>,
) -> Result<Vec<MembershipPlanStep>, OperationError> {
    let input = PlanInput {
        facts,
        old: old.and_then(|member| facts.view.by_id(member.id)),
        new,
        adds: overrides.adds,
    };

    let mut now = facts.view.voters();
    let mut planned = Vec::new();
    for step in steps::in_order(branch) {
        let forecast = (step.foresee)(&input);
        match forecast {
            StepForecast::Omitted => continue,
            StepForecast::Changes(change) => {
                now = now.step(change).map_err(|why| {
                    OperationError::new(format!("{why}; nothing was changed"))
                        .hint("add members first, so that the cluster tolerates the loss of one")
                })?;
            }
            StepForecast::Done | StepForecast::Needed => {}
        }
        planned.push(MembershipPlanStep {
            step,
            done: forecast == StepForecast::Done,
            after: tolerance(now),
        });
    }
    Ok(planned)
}

/// Converts the voter counts to the form that the plan shows.
pub fn tolerance(voters: VoterCount) -> QuorumTolerance {
    QuorumTolerance {
        voters: voters.total,
        healthy: voters.healthy,
        learners: voters.learners,
        quorum: voters.quorum(),
        tolerance: voters.tolerance(),
    }
}

pub(super) fn describe_voters(voters: VoterCount) -> String {
    format!(
        "{}, {} healthy, {} needed, {} more may fail",
        count_of(voters.total, "voter"),
        voters.healthy,
        voters.quorum(),
        voters.tolerance()
    )
}

fn notes(
    facts: &MembershipFacts,
    overrides: MembershipOverrides,
    branch: MembershipOrder,
    old: Option<&EtcdMember>,
    new: Option<&EtcdMember>,
) -> Vec<String> {
    let mut notes = vec![format!("now: {}", describe_voters(facts.view.voters()))];
    let node = &facts.node.host;
    match (old.and_then(|m| facts.view.by_id(m.id)), new) {
        (Some(seen), _) => notes.push(match &seen.health {
            MemberHealth::Healthy { .. } => {
                format!("{node}: member {:x} is healthy", seen.member.id)
            }
            MemberHealth::Sick { reason } => {
                format!("{node}: member {:x} is unhealthy: {reason}", seen.member.id)
            }
            MemberHealth::Learning => {
                format!("{node}: learner {:x} must be removed first", seen.member.id)
            }
            MemberHealth::Unstarted => {
                format!("{node}: member {:x} never started", seen.member.id)
            }
        }),
        (None, Some(m)) => notes.push(format!("resuming: new member {:x} was already added", m.id)),
        (None, None) if overrides.adds => {}
        (None, None) => notes.push(format!(
            "{node} is not in the member list (assumed to be already removed)"
        )),
    }

    if branch == MembershipOrder::InPlace {
        notes.push(PlanImpact::Risk.describe(
            "etcd has one member fewer meanwhile: the old member is removed first, because the new one needs its address",
        ));
    }
    if new.is_none()
        && matches!(facts.machine, MachineState::Reachable { data, .. } if data != DataDirState::None)
    {
        notes.push("old etcd data on the machine is moved aside, not deleted".to_owned());
    }

    if let (CertificateSource::Missing(why), MachineState::NewKey) =
        (&facts.certificates, &facts.machine)
    {
        notes.push(format!("{}, unless they are on the machine", why.message));
    }
    match &facts.certificates {
        CertificateSource::Backup(set) => {
            notes.push(format!("certificates come from backup set {set}"));
        }
        CertificateSource::New(host) => notes.push(format!(
            "no usable certificates in a backup: {host} issues new ones with the etcd CA"
        )),
        _ => {}
    }
    notes
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "model_tests.rs"]
pub(super) mod model_tests;
