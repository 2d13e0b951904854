//! One round over all nodes: what each needs, and which of it may be done now.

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

/// etcd's members, counted now.
pub type EtcdCount = VoterCount;

/// Everything that isn't about one node.
#[derive(Debug, Clone)]
pub struct ClusterState {
    pub now: Timestamp,
    /// For how long this daemon surely leads. None: another one does.
    pub leads: Option<SignedDuration>,
    /// Another operation has the cluster, or somebody else works on the nodes.
    pub busy: Option<String>,
    /// Why nobody knows whether another operation runs.
    pub unsure: Option<String>,
    /// The API server is ready, and what it said is fresh.
    pub api: Result<(), String>,
    /// Prometheus has nothing against it.
    pub gate: Result<(), String>,
    /// None: not known, or Kubernetes has its data elsewhere.
    pub etcd: Option<EtcdCount>,
    /// There is a fresh backup that was proven.
    pub backup: Result<(), String>,
}

/// What a round decided about a node.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeDecision {
    pub node: String,
    pub rule: usize,
    pub verdict: Diagnosis,
    pub next_action: NextAction,
    /// The guards that forbid the act, in their order. Empty: it may be done.
    pub blocked: Vec<BlockedByGuard>,
    /// A person has paused its healing.
    pub paused: bool,
    /// The healing of another node of its rule has begun and stands still, so its own turn may never come.
    pub queue_stalled: bool,
}

impl NodeDecision {
    /// Why a sick node is left as it is. One that only waits for another daemon, or in a queue that moves, isn't.
    pub fn held_back(&self) -> Option<String> {
        let Diagnosis::Sick { fault, .. } = &self.verdict else {
            return None;
        };
        if *fault == FailureKind::Network {
            return Some(format!("{fault}; remediation cannot fix a network problem"));
        }
        let blocked = self.blocked.iter().find(|one| match one.guard {
            guards::SafetyGuard::G1 => false,
            guards::SafetyGuard::G7 => self.queue_stalled,
            _ => true,
        })?;
        Some(format!(
            "{fault}; blocked by {}: {}",
            blocked.guard, blocked.why
        ))
    }

    /// The act that may be done now, with what has to be written first.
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
    /// More is sick than the brake allows: this moment belongs into the ledger.
    pub storm: bool,
}

/// `records`: the incidents, by node. Whoever is worked on in this moment isn't decided about: `at_work`.
pub fn evaluate(
    settings: &HealSettings,
    around: &ClusterState,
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
    // What has begun comes first.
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
        if observation.elsewhere || at_work.contains(&observation.node) {
            continue;
        }
        let record = records.get(&observation.node);
        let asked = fleet_state.requests.get(&observation.node);
        let asked = asked.filter(|wish| {
            wish.is_valid(around.now) && (wish.force || *verdict != Diagnosis::Well)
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
                // The ledger forgets it when the first act begins.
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
