//! Chooses the next action for a node, before the guards are checked.

use super::diagnosis::{Diagnosis, FailureKind};
use super::fleet_state::HealRequest;
use super::incident::{AppliedChanges, IncidentPhase, NodeIncident};
use super::observation::{CordonStatus, NodeObservation, SshStatus};
use crate::settings::{HealingRule, RemedyKind, RemedyStep, StepKind};
use jiff::{SignedDuration, Timestamp};

/// The time for which an incident stays open if its node is gone and has no successor.
pub const MISSED_FOR: SignedDuration = SignedDuration::from_hours(24);

/// An action that healing performs on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealingAction {
    /// Cordon, taint and drain the node, as far as the rule asks for it.
    Isolate,
    /// Run the rule's step with this index.
    Step(usize),
    /// Remove the cordon and the taint that healing applied.
    Undo,
}

impl HealingAction {
    pub fn kind(self, rule: &HealingRule) -> Option<StepKind> {
        match self {
            Self::Isolate => Some(StepKind::Isolate),
            Self::Step(step) => rule.steps.get(step).map(|step| step.remedy.kind()),
            Self::Undo => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextAction {
    Rest,
    /// No action is needed, but the changed incident must be stored.
    Keep(NodeIncident),
    /// The incident is over.
    Forget,
    /// An action is needed. `record` is its intent, which must be stored first.
    Do {
        record: NodeIncident,
        act: HealingAction,
    },
}

/// Returns what the node needs next. `asked` is an operator's request to heal it now, regardless of
/// the checks.
pub fn next_action(
    rule: &HealingRule,
    record: Option<&NodeIncident>,
    observation: &NodeObservation,
    verdict: &Diagnosis,
    asked: Option<&HealRequest>,
    now: Timestamp,
) -> NextAction {
    // A request for a node that was given up or vetoed starts a new incident, with all steps.
    let goes_on = |record: &&NodeIncident| {
        record.phase.in_flight() || asked.is_none_or(|request| request.at <= record.since)
    };
    let Some(before) = record.filter(goes_on) else {
        let (why, fault) = match (verdict, asked) {
            (
                Diagnosis::Gone
                | Diagnosis::Sick {
                    fault: FailureKind::Network,
                    ..
                },
                _,
            ) => return NextAction::Rest,
            (Diagnosis::Sick { why, fault }, _) => (why.clone(), *fault),
            (_, Some(request)) => (format!("requested by {}", request.by), FailureKind::Kubelet),
            (_, None) => return NextAction::Rest,
        };
        let new = NodeIncident {
            rule: rule.name.clone(),
            why,
            since: now,
            phase: IncidentPhase::Climbing { next: 0 },
            ours: record.map(|before| before.ours.clone()).unwrap_or_default(),
            boot: None,
            well: None,
            asked: asked.is_some(),
            replaced: false,
        };
        return begin(rule, new, observation, fault);
    };

    let mut record = before.clone();
    if record.rule != rule.name {
        adopt(rule, &mut record);
    }

    // If somebody else removed healing's cordon, an operator wants the node back in service.
    let is_new_node = observation
        .created
        .is_some_and(|created| created > record.since);
    let settled = match record.phase {
        IncidentPhase::Isolating | IncidentPhase::Undoing | IncidentPhase::Vetoed => false,
        // A new node lacks the cordon if the replacing process was killed before setting it.
        IncidentPhase::Acting { .. } => !is_new_node,
        _ => !(record.replaced && is_new_node),
    };
    if record.ours.cordon
        && observation.cordon == CordonStatus::None
        && settled
        && *verdict != Diagnosis::Gone
    {
        record.ours.cordon = false;
        record.phase = IncidentPhase::Vetoed;
        return NextAction::Keep(record);
    }

    // After a veto, undo healing's remaining changes too.
    if record.phase == IncidentPhase::Vetoed
        && !record.ours.is_nothing()
        && *verdict != Diagnosis::Gone
    {
        return do_action(record, HealingAction::Undo);
    }

    match verdict {
        Diagnosis::Gone => after_node_is_gone(rule, record, now),
        Diagnosis::Well | Diagnosis::Suspect(_) | Diagnosis::Unknown(_)
            if record.asked && record.phase.is_preparing_or_acting() =>
        {
            decide_for_unhealthy(rule, record, observation, FailureKind::Kubelet, now)
        }
        Diagnosis::Well => decide_for_healthy(rule, record, now),
        Diagnosis::Suspect(_) | Diagnosis::Unknown(_) => match record.phase {
            IncidentPhase::Undoing => do_action(record, HealingAction::Undo),
            _ => decide_for_unknown(record),
        },
        Diagnosis::Sick { fault, .. } => {
            decide_for_unhealthy(rule, record, observation, *fault, now)
        }
    }
}

/// Moves the incident to the rule that matches the node after its labels or the settings changed.
/// That rule starts at its first step.
fn adopt(rule: &HealingRule, record: &mut NodeIncident) {
    record.rule.clone_from(&rule.name);
    if !matches!(record.phase, IncidentPhase::Undoing | IncidentPhase::Vetoed) {
        record.phase = IncidentPhase::Climbing { next: 0 };
    }
}

fn do_action(record: NodeIncident, act: HealingAction) -> NextAction {
    NextAction::Do { record, act }
}

/// Decides about an incident whose Node a step has removed. Until a healthy node replaces it,
/// capacity is missing, and only a notification can follow.
fn after_node_is_gone(rule: &HealingRule, mut record: NodeIncident, now: Timestamp) -> NextAction {
    let from = match record.phase {
        IncidentPhase::Acting { step } => return do_action(record, HealingAction::Step(step)),
        IncidentPhase::Verifying { until, .. } if now < until => return NextAction::Rest,
        IncidentPhase::Verifying { step, .. } => step + 1,
        IncidentPhase::Climbing { next } => next,
        IncidentPhase::NeedsHuman { .. } if now.duration_since(record.since) < MISSED_FOR => {
            return NextAction::Rest;
        }
        _ => return NextAction::Forget,
    };

    let mut steps = rule.steps.iter().enumerate().skip(from);
    if let Some((step, _)) = steps.find(|(_, step)| step.remedy.kind() == StepKind::Notify) {
        record.phase = IncidentPhase::Acting { step };
        return do_action(record, HealingAction::Step(step));
    }

    let why = "the node is gone, and no healthy node has taken its place".to_owned();
    record.phase = IncidentPhase::NeedsHuman { why };
    NextAction::Keep(record)
}

fn decide_for_unknown(mut record: NodeIncident) -> NextAction {
    match record.well.take() {
        Some(_) => NextAction::Keep(record),
        None => NextAction::Rest,
    }
}

fn decide_for_healthy(rule: &HealingRule, mut record: NodeIncident, now: Timestamp) -> NextAction {
    let since = match (record.well, &record.phase) {
        (_, IncidentPhase::Undoing) => return do_action(record, HealingAction::Undo),
        // `since > now` means that a clock was set back.
        (since, _) if since.is_none_or(|since| since > now) => {
            record.well = Some(now);
            return NextAction::Keep(record);
        }
        (since, _) => since.unwrap_or(now),
    };

    if now.duration_since(since) < rule.healthy_for {
        return NextAction::Rest;
    }
    if record.ours.is_nothing() {
        return NextAction::Forget;
    }
    record.phase = IncidentPhase::Undoing;
    do_action(record, HealingAction::Undo)
}

fn begin(
    rule: &HealingRule,
    record: NodeIncident,
    observation: &NodeObservation,
    fault: FailureKind,
) -> NextAction {
    match rule.isolate {
        Some(_) => isolate(rule, record),
        None => escalate_remediation(rule, record, observation, fault, 0),
    }
}

/// Starts isolating the node. The cordon and the taint are recorded before they are applied, so
/// that any daemon can undo a partial isolation.
fn isolate(rule: &HealingRule, mut record: NodeIncident) -> NextAction {
    let Some(isolate) = &rule.isolate else {
        return NextAction::Rest;
    };
    record.phase = IncidentPhase::Isolating;
    record.ours = AppliedChanges {
        cordon: isolate.cordon,
        taint: isolate.taint.clone(),
    };
    do_action(record, HealingAction::Isolate)
}

fn decide_for_unhealthy(
    rule: &HealingRule,
    mut record: NodeIncident,
    observation: &NodeObservation,
    fault: FailureKind,
    now: Timestamp,
) -> NextAction {
    let was_well = record.well.take().is_some();
    let rest = |record| {
        if was_well {
            NextAction::Keep(record)
        } else {
            NextAction::Rest
        }
    };

    if fault == FailureKind::Network {
        return rest(record);
    }
    match record.phase {
        IncidentPhase::Isolating => do_action(record, HealingAction::Isolate),
        IncidentPhase::Undoing => begin(rule, record, observation, fault),
        IncidentPhase::Climbing { next } => {
            escalate_remediation(rule, record, observation, fault, next)
        }
        IncidentPhase::Acting { step } => do_action(record, HealingAction::Step(step)),
        IncidentPhase::Verifying { until, .. } if now < until => rest(record),
        IncidentPhase::Verifying { step, .. } => {
            escalate_remediation(rule, record, observation, fault, step + 1)
        }
        IncidentPhase::NeedsHuman { .. } | IncidentPhase::Vetoed => rest(record),
    }
}

/// Chooses the first step from index `from` on that can help the node. If there is none, the
/// incident needs manual action.
fn escalate_remediation(
    rule: &HealingRule,
    mut record: NodeIncident,
    observation: &NodeObservation,
    fault: FailureKind,
    from: usize,
) -> NextAction {
    let mut steps = rule.steps.iter().enumerate().skip(from);
    if let Some((step, _)) = steps.find(|(_, step)| can_help(step, observation, fault)) {
        record.phase = IncidentPhase::Acting { step };
        if let SshStatus::Open { boot, .. } = &observation.ssh {
            record.boot = Some(boot.clone());
        }
        return do_action(record, HealingAction::Step(step));
    }

    let why = if rule.steps.is_empty() {
        "the rule has no remediation steps"
    } else {
        "no remediation step is left to try"
    };
    record.phase = IncidentPhase::NeedsHuman {
        why: why.to_owned(),
    };
    NextAction::Keep(record)
}

/// Returns true if the step can run on this node and suits its kind of failure.
pub fn can_help(step: &RemedyStep, observation: &NodeObservation, fault: FailureKind) -> bool {
    let open = matches!(observation.ssh, SshStatus::Open { .. });
    let needed = fault != FailureKind::Service || step.ready_too;
    match &step.remedy {
        RemedyKind::RestartService(_) | RemedyKind::Playbook(_) => open,
        RemedyKind::Reboot(cloud) => needed && (open || cloud.is_some()),
        RemedyKind::Reprovision => needed && open,
        RemedyKind::Fence { .. } | RemedyKind::Replace(_) => needed,
        RemedyKind::Notify => true,
    }
}
