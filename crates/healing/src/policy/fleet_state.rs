//! What is remembered of the whole fleet and of each host. One small object in the cluster.

use super::incident::{IncidentPhase, NodeIncident};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

/// Attempts older than this count for nobody.
const KEPT: SignedDuration = SignedDuration::from_hours(24 * 7);
/// Who wants something now doesn't want it days later, when the node may be well.
const NOW: SignedDuration = SignedDuration::from_mins(10);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FleetState {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pauses: Vec<HealingPause>,
    /// When more was sick than the brake allows, the last time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storm: Option<Timestamp>,
    /// Nodes that a person wants to have healed now. (Older versions wrote `asked`, without a time: nobody knows whether it counts.)
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "wishes")]
    pub requests: BTreeMap<String, HealRequest>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub slots: BTreeMap<String, HostHistory>,
    /// Nodes that are sick and not worked on, with the reason. For people only: nothing is decided by it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub held: BTreeMap<String, String>,
}

/// What a host has behind it, also after its node was replaced.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostHistory {
    pub rule: String,
    /// When incidents began on it.
    pub begun: Vec<Timestamp>,
    /// What a cloud calls its work on the machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ticket: Option<Value>,
    /// The incident of the Node that has this name now. It ends with that object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incident: Option<BoundIncident>,
    /// The incident, while the node's object may vanish with its machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record: Option<NodeIncident>,
}

/// An incident of one Node object. A later Node of the same name has another UID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundIncident {
    pub uid: String,
    pub record: NodeIncident,
}

impl HostHistory {
    /// The incident of the Node with this UID, or else the one that has outlived its Node.
    pub fn find_incident(&self, uid: Option<&str>) -> Option<&NodeIncident> {
        let bound = self
            .incident
            .as_ref()
            .filter(|bound| Some(bound.uid.as_str()) == uid);
        bound.map(|bound| &bound.record).or(self.record.as_ref())
    }
}

/// A person wants a node to be healed now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealRequest {
    pub by: String,
    pub at: Timestamp,
    /// Also where no check finds anything.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

impl HealRequest {
    pub fn is_valid(&self, now: Timestamp) -> bool {
        now.duration_since(self.at).abs() < NOW
    }
}

/// Somebody wants no healing for a while.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealingPause {
    pub of: PauseScope,
    /// None: until somebody resumes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    pub why: String,
    pub by: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PauseScope {
    Fleet,
    Rule(String),
    Node(String),
}

impl fmt::Display for PauseScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fleet => f.write_str("all nodes"),
            Self::Rule(name) => write!(f, "the nodes of rule {name}"),
            Self::Node(name) => f.write_str(name),
        }
    }
}

impl HealingPause {
    pub fn covers(&self, node: &str, rule: &str) -> bool {
        match &self.of {
            PauseScope::Fleet => true,
            PauseScope::Rule(name) => name == rule,
            PauseScope::Node(name) => name == node,
        }
    }

    pub fn is_valid(&self, now: Timestamp) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

impl FleetState {
    /// Nothing more is done there, instead of what was said of it before.
    pub fn pause(&mut self, pause: &HealingPause) {
        self.resume(Some(&pause.of));
        self.pauses.push(pause.clone());
    }

    /// Healing goes on there; without a scope everywhere.
    pub fn resume(&mut self, scope: Option<&PauseScope>) {
        match scope {
            Some(scope) => self.pauses.retain(|pause| pause.of != *scope),
            None => self.pauses.clear(),
        }
    }

    /// What keeps healing off a node of a rule.
    pub fn pause_of(&self, node: &str, rule: &str, now: Timestamp) -> Option<&HealingPause> {
        let mut pauses = self.pauses.iter();
        pauses.find(|pause| pause.is_valid(now) && pause.covers(node, rule))
    }

    /// An incident begins.
    pub fn begin(&mut self, node: &str, rule: &str, now: Timestamp) {
        self.requests.remove(node);
        let slot = self.slots.entry(node.to_owned()).or_default();
        rule.clone_into(&mut slot.rule);
        slot.begun.push(now);
    }

    /// Changes the incident of a node from `before` to `after`. `uid`: of its Node, if there is one.
    ///
    /// Returns false, and changes nothing, if another daemon has written something else meanwhile.
    pub fn replace_incident(
        &mut self,
        node: &str,
        uid: Option<&str>,
        before: Option<&NodeIncident>,
        after: Option<&NodeIncident>,
    ) -> bool {
        let stored = self
            .slots
            .get(node)
            .and_then(|slot| slot.find_incident(uid));
        // The Node may have gone during the action, and its incident with it.
        let has_vanished = uid.is_none() && stored.is_none();
        if stored != before && stored != after && !has_vanished {
            return false;
        }

        if after.is_none() {
            // A person has asked for this incident, and not for the next.
            self.requests.remove(node);
        }
        let slot = self.slots.entry(node.to_owned()).or_default();
        slot.incident = uid.zip(after).map(|(uid, record)| BoundIncident {
            uid: uid.to_owned(),
            record: record.clone(),
        });

        let is_acting =
            after.is_some_and(|record| matches!(record.phase, IncidentPhase::Acting { .. }));
        if after.is_none() || uid.is_some() && !is_acting {
            slot.ticket = None;
        }
        // A cloud that has an order, or has replaced the machine, may delete the old Node at any moment.
        let outlives_node =
            uid.is_none() || slot.ticket.is_some() || after.is_some_and(|record| record.replaced);
        slot.record = if outlives_node { after.cloned() } else { None };
        true
    }

    /// When an incident last began, anywhere. Whoever finds another time than he has judged by has missed something.
    pub fn last_begun(&self) -> Option<Timestamp> {
        self.slots
            .values()
            .flat_map(|slot| &slot.begun)
            .max()
            .copied()
    }

    /// Forget what no longer counts, so that the object stays small. `open`: the incidents.
    pub fn prune(&mut self, open: &BTreeMap<String, NodeIncident>, now: Timestamp) {
        self.pauses.retain(|pause| pause.is_valid(now));
        self.requests.retain(|_, wish| wish.is_valid(now));
        for slot in self.slots.values_mut() {
            slot.begun.retain(|at| now.duration_since(*at) < KEPT);
        }
        self.slots.retain(|node, slot| {
            let is_empty = slot.begun.is_empty() && slot.ticket.is_none() && slot.record.is_none();
            !is_empty || open.contains_key(node)
        });
    }
}
