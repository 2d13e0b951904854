//! Evaluates all nodes in one reconcile pass: which action each needs, and which guards block it.

use super::diagnosis::FailureKind;
use super::diagnosis::{Diagnosis, diagnose};
use super::fleet_state::FleetState;
use super::guards::{self, BlockedByGuard, GuardInput};
use super::incident::{IncidentPhase, NodeIncident};
use super::next_action::{HealingAction, NextAction, next_action};
use super::observation::NodeObservation;
use crate::settings::HealSettings;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::etcd::quorum::VoterCount;
use std::collections::BTreeMap;

/// The current number of etcd voters, healthy voters and learners.
pub type EtcdCount = VoterCount;

/// The cluster-wide inputs of the guards.
#[derive(Debug, Clone)]
pub struct PolicyInput {
    pub now: Timestamp,
    /// The time for which this daemon is certain to stay the leader, or `None` if it doesn't lead.
    pub leads: Option<SignedDuration>,
    /// A description of the holder of the cluster lock, or of other maintenance on the nodes.
    pub busy: Option<String>,
    /// The reason why it is unknown whether another operation is running.
    pub unsure: Option<String>,
    /// `Ok` if the API server is ready and the data from it is fresh.
    pub api: Result<(), String>,
    /// `Ok` if the Prometheus query `gate` allows remediation.
    pub gate: Result<(), String>,
    /// The etcd member counts, or `None` if they are unknown or Kubernetes uses another datastore.
    pub etcd: Option<EtcdCount>,
    /// `Ok` if there is a recent verified backup.
    pub backup: Result<(), String>,
}

/// The decision of one reconcile pass about one node.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeDecision {
    pub node: String,
    pub rule: usize,
    pub verdict: Diagnosis,
    pub next_action: NextAction,
    /// The guards that block the action, in the order of their IDs. Empty if it is allowed.
    pub blocked: Vec<BlockedByGuard>,
    /// True if an operator has paused healing of this node.
    pub paused: bool,
    /// True if this node has to wait for another node whose healing is stalled, so that its own
    /// turn may never come.
    pub queue_stalled: bool,
}

impl NodeDecision {
    /// Returns why an unhealthy node is not being healed. Returns `None` if nothing holds it back,
    /// or if it only waits for another daemon or in a queue that makes progress.
    pub fn held_back(&self) -> Option<String> {
        let Diagnosis::Sick { fault, .. } = &self.verdict else {
            return None;
        };
        if *fault == FailureKind::Network {
            return Some(format!("{fault}; remediation cannot fix a network problem"));
        }
        let blocked = self.blocked.iter().find(|blocked| match blocked.guard {
            guards::SafetyGuard::G1 => false,
            guards::SafetyGuard::G7 => self.queue_stalled,
            _ => true,
        })?;
        Some(format!(
            "{fault}; blocked by {}: {}",
            blocked.guard, blocked.why
        ))
    }

    /// Returns the action that may run now, and the incident to store before it. Returns `None` if
    /// no action is needed or a guard blocks it.
    pub fn allowed_action(&self) -> Option<(&NodeIncident, HealingAction)> {
        match &self.next_action {
            NextAction::Do { record, act } if self.blocked.is_empty() => Some((record, *act)),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Evaluation {
    pub decisions: Vec<NodeDecision>,
    /// True if more nodes are unhealthy than `brake` allows. The caller must record the time in the
    /// fleet state.
    pub storm: bool,
}

/// Decides the next action for each node, and checks the guards for it.
///
/// `records` holds the incidents by node. `at_work` names the nodes on which an action is running;
/// they get no decision.
pub fn evaluate(
    settings: &HealSettings,
    around: &PolicyInput,
    observations: &[NodeObservation],
    records: &BTreeMap<String, NodeIncident>,
    fleet_state: &FleetState,
    at_work: &[String],
) -> Evaluation {
    let seen: Vec<(&NodeObservation, Diagnosis)> =
        observations.iter().map(|s| (s, diagnose(s))).collect();
    let mut flying: Vec<&NodeObservation> = observations
        .iter()
        .filter(|s| {
            let record = records.get(&s.node);
            record.is_some_and(|r| r.phase.in_flight()) || at_work.contains(&s.node)
        })
        .collect();
    let storm = guards::too_many_unhealthy(settings, &seen, records).is_some();

    // Nodes with an incident come first, so that healing that has begun has priority.
    let mut order: Vec<usize> = (0..seen.len()).collect();
    order.sort_by_key(|index| {
        let (observation, _) = &seen[*index];
        (
            !records.contains_key(&observation.node),
            observation.node.as_str(),
        )
    });

    let mut decisions: Vec<NodeDecision> = Vec::new();
    for index in order {
        let (observation, verdict) = &seen[index];
        let Some(rule) = settings.rules.get(observation.rule) else {
            continue;
        };
        if observation.has_other_daemon || at_work.contains(&observation.node) {
            continue;
        }

        let record = records.get(&observation.node);
        let asked = fleet_state.requests.get(&observation.node);
        let asked = asked.filter(|request| {
            request.is_valid(around.now) && (request.force || *verdict != Diagnosis::Well)
        });

        // A cloud may give the new machine another name.
        let has_successor = |record: &NodeIncident| {
            let mut healthy = seen
                .iter()
                .filter(|(_, verdict)| *verdict == Diagnosis::Well);
            !matches!(record.phase, IncidentPhase::Acting { .. })
                && healthy.any(|(other, _)| {
                    other.rule == observation.rule && other.created > Some(record.since)
                })
        };
        let next_action = if *verdict == Diagnosis::Gone && record.is_some_and(has_successor) {
            NextAction::Forget
        } else {
            next_action(rule, record, observation, verdict, asked, around.now)
        };

        let blocked = match &next_action {
            NextAction::Do { act, .. } => guards::check_guards(&GuardInput {
                settings,
                around,
                rule,
                observation,
                seen: &seen,
                records,
                fleet_state,
                flying: &flying,
                act: *act,
                begins: record.is_none_or(|record| !record.phase.in_flight()),
                // The request is removed from the fleet state when the first action begins.
                asked: asked.is_some() || record.is_some_and(|record| record.asked),
            }),
            _ => Vec::new(),
        };

        let stands_still = |other: &NodeDecision| {
            let mut in_flight = flying.iter().filter(|s| s.node == other.node);
            // Control-plane nodes wait for each other, whatever their rules.
            in_flight.any(|s| {
                other.rule == observation.rule || s.control_plane && observation.control_plane
            }) && (other.held_back().is_some() || matches!(other.verdict, Diagnosis::Unknown(_)))
        };
        let decision = NodeDecision {
            queue_stalled: decisions.iter().any(stands_still),
            node: observation.node.clone(),
            rule: observation.rule,
            verdict: verdict.clone(),
            next_action,
            blocked,
            paused: fleet_state
                .pause_of(&observation.node, &rule.name, around.now)
                .is_some(),
        };

        if decision.allowed_action().is_some() && !flying.iter().any(|s| s.node == observation.node)
        {
            flying.push(observation);
        }
        decisions.push(decision);
    }

    decisions.sort_by(|a, b| a.node.cmp(&b.node));
    Evaluation { decisions, storm }
}
