//! The persistent healing state of all nodes, which is stored as one small object in the cluster.

use super::incident::{IncidentPhase, NodeIncident};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

/// Healing attempts are forgotten after this time.
const MAX_ATTEMPT_AGE: SignedDuration = SignedDuration::from_hours(24 * 7);
/// A `heal now` request expires after this time: days later, the node may be healthy.
const MAX_REQUEST_AGE: SignedDuration = SignedDuration::from_mins(10);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FleetState {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pauses: Vec<HealingPause>,
    /// The last time at which more nodes were unhealthy than `brake` allows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storm: Option<Timestamp>,
    /// The `heal now` requests, by node. Older versions wrote them as `asked`, without a time.
    /// Those are ignored, because they may have expired.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "wishes")]
    pub requests: BTreeMap<String, HealRequest>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub slots: BTreeMap<String, HostHistory>,
    /// The reason why an unhealthy node is not being healed, by node. It is only shown to
    /// operators; no decision depends on it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub held: BTreeMap<String, String>,
}

/// The healing history of a host, which survives a replacement of its node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostHistory {
    pub rule: String,
    /// The start times of the host's incidents.
    pub begun: Vec<Timestamp>,
    /// The cloud's reference to the replacement of the machine that is in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ticket: Option<Value>,
    /// The incident of the Node that currently has this name. It ends when that Node is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incident: Option<BoundIncident>,
    /// A copy of the incident that outlives the Node, for steps that may delete that object.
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
    /// Returns the incident of the Node with this UID, or else the one that outlived its Node.
    pub fn find_incident(&self, uid: Option<&str>) -> Option<&NodeIncident> {
        let bound = self
            .incident
            .as_ref()
            .filter(|bound| Some(bound.uid.as_str()) == uid);
        bound.map(|bound| &bound.record).or(self.record.as_ref())
    }
}

/// An operator's request to heal a node now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealRequest {
    pub by: String,
    pub at: Timestamp,
    /// Heal the node even if no check fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

impl HealRequest {
    pub fn is_valid(&self, now: Timestamp) -> bool {
        now.duration_since(self.at).abs() < MAX_REQUEST_AGE
    }
}

/// An operator's order to suspend healing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealingPause {
    pub of: PauseScope,
    /// The end of the pause, or `None` if it lasts until somebody resumes healing.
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
    /// Adds a pause, which replaces any earlier pause of the same scope.
    pub fn pause(&mut self, pause: &HealingPause) {
        self.resume(Some(&pause.of));
        self.pauses.push(pause.clone());
    }

    /// Removes the pause of `scope`, or all pauses if `scope` is `None`.
    pub fn resume(&mut self, scope: Option<&PauseScope>) {
        match scope {
            Some(scope) => self.pauses.retain(|pause| pause.of != *scope),
            None => self.pauses.clear(),
        }
    }

    /// Returns an active pause that covers the node or its rule, if there is one.
    pub fn pause_of(&self, node: &str, rule: &str, now: Timestamp) -> Option<&HealingPause> {
        let mut pauses = self.pauses.iter();
        pauses.find(|pause| pause.is_valid(now) && pause.covers(node, rule))
    }

    /// Records the start of an incident, and removes any `heal now` request for the node.
    pub fn begin(&mut self, node: &str, rule: &str, now: Timestamp) {
        self.requests.remove(node);
        let slot = self.slots.entry(node.to_owned()).or_default();
        rule.clone_into(&mut slot.rule);
        slot.begun.push(now);
    }

    /// Changes the incident of a node from `before` to `after`. `uid` is the UID of its Node, if
    /// that exists.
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
        // The Node may have been deleted during the action, which ends its incident too.
        let has_vanished = uid.is_none() && stored.is_none();
        if stored != before && stored != after && !has_vanished {
            return false;
        }

        if after.is_none() {
            // A `heal now` request applies only to this incident, not to the next one.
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
        // During or after a replacement, the cloud may delete the old Node at any time.
        let outlives_node =
            uid.is_none() || slot.ticket.is_some() || after.is_some_and(|record| record.replaced);
        slot.record = if outlives_node { after.cloned() } else { None };
        true
    }

    /// Returns the start time of the latest incident on any node. If it has changed since the
    /// guards were checked, they missed an incident.
    pub fn last_begun(&self) -> Option<Timestamp> {
        self.slots
            .values()
            .flat_map(|slot| &slot.begun)
            .max()
            .copied()
    }

    /// Removes expired entries, so that the object stays small. `open` holds the open incidents.
    pub fn prune(&mut self, open: &BTreeMap<String, NodeIncident>, now: Timestamp) {
        self.pauses.retain(|pause| pause.is_valid(now));
        self.requests.retain(|_, request| request.is_valid(now));
        for slot in self.slots.values_mut() {
            slot.begun
                .retain(|at| now.duration_since(*at) < MAX_ATTEMPT_AGE);
        }
        self.slots.retain(|node, slot| {
            let is_empty = slot.begun.is_empty() && slot.ticket.is_none() && slot.record.is_none();
            !is_empty || open.contains_key(node)
        });
    }
}
