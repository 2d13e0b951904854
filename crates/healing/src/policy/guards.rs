//! The conditions that must hold before a remediation starts. Each guard has an ID that appears in
//! `heal status`, events and metrics.

use super::diagnosis::Diagnosis;
use super::evaluate::PolicyInput;
use super::fleet_state::FleetState;
use super::incident::NodeIncident;
use super::next_action::HealingAction;
use super::observation::{ApiStatus, CheckResult, CordonStatus, NodeObservation, SshStatus};
use crate::settings::{HealSettings, HealingRule, StepKind};
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::etcd::quorum::quorum;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The guards, in the order in which they are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum SafetyGuard {
    /// This daemon is the leader.
    G1,
    /// Healing is not paused, no other operation is running, and the maintenance window is open.
    G2,
    /// The API server is ready, and the data from it is fresh.
    G3,
    /// At least half of the hosts are reachable, so this daemon is not cut off itself.
    G4,
    /// The check doesn't fail on all nodes of the rule at once.
    G5,
    /// No more nodes are unhealthy than `brake` allows.
    G6,
    /// At most `brake.at_once` nodes per rule, and one control-plane node, are healed at a time.
    G7,
    /// Healing starts on at most `brake.per_hour` nodes per rule and hour.
    G8,
    /// The host is within its attempt limit, and the backoff since the last attempt has passed.
    G9,
    /// etcd and the control plane tolerate the loss of the node.
    G10,
    /// The Prometheus query `gate` returns nothing.
    G11,
    /// No other tool or person has claimed the node, and it is older than `grace`.
    G12,
    /// A second check confirms that the node is still unhealthy.
    G13,
}

impl fmt::Display for SafetyGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A guard that blocks an action, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BlockedByGuard {
    pub guard: SafetyGuard,
    pub why: String,
}

/// A proposed action, and all that the guards need to decide about it.
pub(super) struct GuardInput<'a> {
    pub settings: &'a HealSettings,
    pub around: &'a PolicyInput,
    pub rule: &'a HealingRule,
    pub observation: &'a NodeObservation,
    pub seen: &'a [(&'a NodeObservation, Diagnosis)],
    pub records: &'a BTreeMap<String, NodeIncident>,
    pub fleet_state: &'a FleetState,
    pub flying: &'a [&'a NodeObservation],
    pub act: HealingAction,
    /// True if this is the first action of an incident.
    pub begins: bool,
    /// True if an operator requested the healing with `heal now`.
    pub asked: bool,
}

/// A function that returns why its guard blocks the action, or `None` if it allows it.
type GuardCheck = fn(&GuardInput<'_>) -> Option<String>;

/// All guards except G13, which needs a second probe. The reconciler checks that one last.
const ALL: [(SafetyGuard, GuardCheck); 12] = [
    (SafetyGuard::G1, check_leadership),
    (SafetyGuard::G2, free),
    (SafetyGuard::G3, api),
    (SafetyGuard::G4, check_connectivity),
    (SafetyGuard::G5, check_works),
    (SafetyGuard::G6, circuit_breaker),
    (SafetyGuard::G7, at_once),
    (SafetyGuard::G8, per_hour),
    (SafetyGuard::G9, attempts),
    (SafetyGuard::G10, control_plane),
    (SafetyGuard::G11, gate),
    (SafetyGuard::G12, cordoned_by_others),
];
/// The number of guards, from G1 on, that apply to an undo. Undoing can't make anything worse, no
/// matter which other nodes are unhealthy.
const UNDO_GUARD_COUNT: usize = 3;

pub(super) fn check_guards(case: &GuardInput<'_>) -> Vec<BlockedByGuard> {
    let guards = match case.act {
        HealingAction::Undo => &ALL[..UNDO_GUARD_COUNT],
        _ => &ALL[..],
    };
    let blocked = guards.iter().filter_map(|(guard, check)| {
        let why = check(case)?;
        Some(BlockedByGuard { guard: *guard, why })
    });
    blocked.collect()
}

fn check_leadership(case: &GuardInput<'_>) -> Option<String> {
    match case.around.leads {
        None => Some("another daemon is the leader".to_owned()),
        Some(left) if left <= SignedDuration::ZERO => {
            Some("the leader lease has expired".to_owned())
        }
        Some(_) => None,
    }
}

fn free(case: &GuardInput<'_>) -> Option<String> {
    let now = case.around.now;
    if let Some(why) = describe_pause(case.fleet_state, &case.observation.node, case.rule, now) {
        return Some(why);
    }
    if let Some(busy) = &case.around.busy {
        return Some(busy.clone());
    }
    // Returning a node to service can't disturb another operation.
    if case.act != HealingAction::Undo && case.around.unsure.is_some() {
        return case.around.unsure.clone();
    }

    if case.asked {
        return None;
    }
    describe_closed_window(case.settings, case.act.kind(case.rule)?, now)
}

/// Describes the pause that covers the node. Returns `None` if there is none.
pub fn describe_pause(
    fleet_state: &FleetState,
    node: &str,
    rule: &HealingRule,
    now: Timestamp,
) -> Option<String> {
    let pause = fleet_state.pause_of(node, &rule.name, now)?;
    let until = pause
        .until
        .map(|until| format!(" until {}", format_moment(until)));
    Some(format!(
        "{} paused healing for {}{}: {}",
        pause.by,
        pause.of,
        until.unwrap_or_default(),
        pause.why
    ))
}

/// Returns why the maintenance window forbids a step of this kind now, or `None` if it may begin.
pub fn describe_closed_window(
    settings: &HealSettings,
    kind: StepKind,
    now: Timestamp,
) -> Option<String> {
    let window = settings
        .window
        .as_ref()
        .filter(|window| window.only.contains(&kind))?;
    match window.is_open(now) {
        Ok(true) => None,
        Ok(false) => Some(format!(
            "the maintenance window for {kind} is {} to {} {}",
            window.from, window.to, window.tz
        )),
        Err(why) => Some(why),
    }
}

fn api(case: &GuardInput<'_>) -> Option<String> {
    case.around.api.clone().err()
}

/// Blocks if more than half of the hosts are unreachable: then the controller's own network is the
/// likely cause.
fn check_connectivity(case: &GuardInput<'_>) -> Option<String> {
    let all = case.seen.iter().map(|(observation, _)| &observation.ssh);
    let asked: Vec<&SshStatus> = all.filter(|ssh| **ssh != SshStatus::Unasked).collect();
    let closed = asked
        .iter()
        .filter(|s| matches!(s, SshStatus::Closed(_)))
        .count();
    (asked.len() > 1 && closed * 2 > asked.len()).then(|| {
        format!(
            "{closed} of {} hosts are unreachable over SSH: the problem may be the controller's own network",
            asked.len()
        )
    })
}

/// Blocks if a check fails on all nodes of its rule, which suggests that the check is at fault
/// (github.com/kubernetes/node-problem-detector/issues/439).
fn check_works(case: &GuardInput<'_>) -> Option<String> {
    let rule = |observation: &&NodeObservation| observation.rule == case.observation.rule;
    let observations: Vec<&NodeObservation> =
        case.seen.iter().map(|(s, _)| *s).filter(rule).collect();

    // An operator has examined the node, or SSH shows a cause that is independent of the checks.
    if case.asked || has_stopped_kubelet(case.observation) {
        return None;
    }

    // A check counts as failing everywhere if it fails on at least two nodes and passes on none. On
    // a node where it can't run, it neither fails nor passes.
    let everywhere = |check: &str| {
        let findings = observations
            .iter()
            .flat_map(|observation| &observation.findings)
            .filter(|f| f.check == check);
        let bad = findings
            .clone()
            .filter(|f| matches!(f.look, CheckResult::Bad(_)))
            .count();
        bad > 1 && findings.filter(|f| f.look != CheckResult::Fine).count() >= observations.len()
    };

    let ripe: BTreeSet<&str> = case
        .observation
        .findings
        .iter()
        .filter(|f| f.ripe)
        .map(|f| f.check.as_str())
        .collect();
    (!ripe.is_empty() && ripe.iter().all(|check| everywhere(check))).then(|| {
        format!(
            "{} fails on all {} nodes of the rule: the check itself may be broken",
            ripe.into_iter().collect::<Vec<_>>().join(" and "),
            observations.len()
        )
    })
}

fn has_stopped_kubelet(observation: &NodeObservation) -> bool {
    observation.api != ApiStatus::Ready
        && matches!(observation.ssh, SshStatus::Open { kubelet: false, .. })
}

/// Describes the limit of `brake` that the unhealthy nodes exceed, or returns `None` if they exceed
/// none. A node with an incident counts as unhealthy until its checks pass again.
pub(super) fn too_many_unhealthy(
    settings: &HealSettings,
    seen: &[(&NodeObservation, Diagnosis)],
    records: &BTreeMap<String, NodeIncident>,
) -> Option<String> {
    too_many(settings, seen, records, |verdict| {
        matches!(verdict, Diagnosis::Sick { .. })
    })
}

/// Like [`too_many_unhealthy`], but `counts` decides which diagnoses count as unhealthy.
fn too_many(
    settings: &HealSettings,
    seen: &[(&NodeObservation, Diagnosis)],
    records: &BTreeMap<String, NodeIncident>,
    counts: impl Fn(&Diagnosis) -> bool,
) -> Option<String> {
    let is_sick = |(observation, verdict): &&(&NodeObservation, Diagnosis)| {
        let under_way = || {
            records
                .get(&observation.node)
                .is_some_and(|r| r.well.is_none())
        };
        counts(verdict) || under_way()
    };
    let sick: Vec<&NodeObservation> = seen
        .iter()
        .filter(is_sick)
        .map(|(observation, _)| *observation)
        .collect();

    if sick.len() > settings.brake.sick.count_out_of(seen.len()) {
        return Some(format!(
            "{} of {} nodes are unhealthy (limit: {})",
            sick.len(),
            seen.len(),
            settings.brake.sick
        ));
    }

    let zones: BTreeSet<&str> = sick
        .iter()
        .map(|observation| observation.zone.as_str())
        .collect();
    zones
        .into_iter()
        .filter(|zone| !zone.is_empty())
        .find_map(|zone| {
            let all = seen
                .iter()
                .filter(|(observation, _)| observation.zone == zone)
                .count();
            let here = sick
                .iter()
                .filter(|observation| observation.zone == zone)
                .count();
            (all > 2 && here > settings.brake.zone.count_out_of(all)).then(|| {
                format!(
                    "{here} of {all} nodes in zone {zone} are unhealthy (limit: {})",
                    settings.brake.zone
                )
            })
        })
}

fn circuit_breaker(case: &GuardInput<'_>) -> Option<String> {
    // In a small cluster, two stopped kubelets already exceed the limit. An operator may still have
    // such a node isolated and its services restarted, but nothing more.
    let is_gentle = matches!(
        case.act.kind(case.rule),
        Some(StepKind::Isolate | StepKind::RestartService)
    );
    if case.asked && is_gentle && has_stopped_kubelet(case.observation) {
        return None;
    }

    if let Some(why) = too_many_unhealthy(case.settings, case.seen, case.records) {
        return Some(why);
    }

    // A common cause affects nodes one after another. Count suspect nodes too, so that healing of
    // the first doesn't start while the others are about to fail.
    if case.begins
        && let Some(why) = too_many(case.settings, case.seen, case.records, |verdict| {
            matches!(verdict, Diagnosis::Sick { .. } | Diagnosis::Suspect(_))
        })
    {
        return Some(format!("{why}, counting suspect nodes"));
    }

    // The cluster is not stable yet when the count has only just dropped below the limit
    // (github.com/medik8s/node-healthcheck-operator/pull/378).
    let calm = add_saturating(case.fleet_state.storm?, case.settings.brake.cooldown);
    (case.around.now < calm).then(|| {
        format!(
            "too many nodes were unhealthy at once: the cooldown lasts until {}",
            format_moment(calm)
        )
    })
}

fn at_once(case: &GuardInput<'_>) -> Option<String> {
    let others = || {
        case.flying
            .iter()
            .filter(|s| s.node != case.observation.node)
    };
    let names = |observations: Vec<&str>| observations.join(" and ");

    if case.observation.control_plane {
        let control_plane_nodes = others().filter(|observation| observation.control_plane);
        let control_plane_nodes: Vec<&str> = control_plane_nodes
            .map(|observation| observation.node.as_str())
            .collect();
        if !control_plane_nodes.is_empty() {
            return Some(format!(
                "control-plane node {} is being healed",
                names(control_plane_nodes)
            ));
        }
    }

    let same = others().filter(|observation| observation.rule == case.observation.rule);
    let same: Vec<&str> = same.map(|observation| observation.node.as_str()).collect();
    (same.len() >= case.settings.brake.at_once.max(1))
        .then(|| format!("waiting until healing of {} has finished", names(same)))
}

fn per_hour(case: &GuardInput<'_>) -> Option<String> {
    if !case.begins || case.asked {
        return None;
    }

    let slots = case.fleet_state.slots.iter();
    let begun = slots.filter(|(node, slot)| {
        let recent =
            |at: &Timestamp| case.around.now.duration_since(*at) < SignedDuration::from_hours(1);
        slot.rule == case.rule.name
            && **node != case.observation.node
            && slot.begun.iter().any(recent)
    });
    let begun = begun.count();
    (begun >= case.settings.brake.per_hour.max(1)).then(|| {
        format!(
            "the hourly limit is reached: healing started on {begun} other nodes of this rule in the last hour"
        )
    })
}

fn attempts(case: &GuardInput<'_>) -> Option<String> {
    if !case.begins || case.asked {
        return None;
    }

    let now = case.around.now;
    let limits = &case.rule.attempts;
    let slot = case.fleet_state.slots.get(&case.observation.node)?;
    let is_recent = |at: &&Timestamp| now.duration_since(**at) < limits.within;
    let recent: Vec<&Timestamp> = slot.begun.iter().filter(is_recent).collect();
    let last = **recent.iter().max()?;

    if recent.len() >= limits.max {
        return Some(format!(
            "the attempt limit is reached: healing was tried {} times within {:#} without lasting success",
            recent.len(),
            limits.within
        ));
    }

    let doublings = u32::try_from(recent.len() - 1).unwrap_or(u32::MAX).min(16);
    let pause = limits.backoff.saturating_mul(1 << doublings);
    let next = add_saturating(last, pause.min(limits.backoff_max));
    (now < next).then(|| {
        format!(
            "healing was last tried at {}; the next attempt is allowed at {}",
            format_moment(last),
            format_moment(next)
        )
    })
}

fn add_saturating(time: Timestamp, pause: SignedDuration) -> Timestamp {
    time.saturating_add(pause).unwrap_or(Timestamp::MAX)
}

/// Formats an absolute time. A relative time would change the text in every reconcile pass, and
/// each new text is reported.
fn format_moment(time: Timestamp) -> String {
    time.strftime("%F %T UTC").to_string()
}

/// Blocks an action that would leave etcd without quorum, or the cluster without a healthy
/// control-plane node. Replacing an etcd member also needs a verified backup.
fn control_plane(case: &GuardInput<'_>) -> Option<String> {
    let kind = case.act.kind(case.rule)?;
    let harmless = [StepKind::Notify, StepKind::RestartService];
    if !(case.observation.control_plane || case.observation.member.is_some())
        || harmless.contains(&kind)
    {
        return None;
    }

    let control_plane_nodes = case.seen.iter().filter(|(s, _)| s.control_plane);
    let all = control_plane_nodes.clone().count();
    let well = |s: &NodeObservation, verdict: &Diagnosis| {
        *verdict == Diagnosis::Well && s.api == ApiStatus::Ready
    };
    let others = control_plane_nodes
        .filter(|(s, verdict)| s.node != case.observation.node && well(s, verdict));
    let others = others.count();
    if case.observation.control_plane && others == 0 {
        return Some("no other control-plane node is healthy".to_owned());
    }
    if kind == StepKind::Isolate {
        return None;
    }

    let Some(member) = case.observation.member else {
        // The etcd members are unknown, so assume the usual layout: one per control-plane node.
        let may_be_lost = case.around.etcd.is_none() && others < quorum(all);
        return may_be_lost.then(|| {
            format!(
                "etcd members are unknown, so each control-plane node counts as one: without this node, {others} of {all} would be healthy, but quorum needs {}",
                quorum(all)
            )
        });
    };

    let Some(etcd) = case.around.etcd else {
        return Some("the health of the etcd members is unknown".to_owned());
    };
    if etcd.learners > 0 {
        return Some("etcd has a learner: a member is being replaced".to_owned());
    }
    let after = etcd.healthy.saturating_sub(usize::from(member));
    if after < quorum(etcd.total) {
        return Some(format!(
            "without this node, {after} of {} etcd members would be healthy, but quorum needs {}",
            etcd.total,
            quorum(etcd.total)
        ));
    }

    match kind {
        StepKind::Reprovision | StepKind::Replace => case.around.backup.clone().err(),
        _ => None,
    }
}

fn gate(case: &GuardInput<'_>) -> Option<String> {
    case.around.gate.clone().err()
}

fn cordoned_by_others(case: &GuardInput<'_>) -> Option<String> {
    if let Some(why) = &case.observation.skip_reason {
        return Some(why.clone());
    }
    if let CordonStatus::Others(by) = &case.observation.cordon {
        return Some(format!("the node was cordoned by {by}"));
    }

    if !case.begins || case.asked {
        return None;
    }
    let grown = add_saturating(case.observation.created?, case.rule.grace);
    (case.around.now < grown).then(|| {
        format!(
            "the node is new: its grace period lasts until {}",
            format_moment(grown)
        )
    })
}
