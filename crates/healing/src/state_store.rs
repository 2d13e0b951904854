//! The healing state, stored in one ConfigMap that all daemons share and that kubectl can show.
//!
//! An incident triggers actions, so it is never read from a Node, whose annotations its kubelet can
//! write. Root on a node has the token of that node's agent. Therefore each agent has its own key
//! in the ConfigMap, and that key can't hold anything about other nodes.

use super::policy::{FleetState, HealingPause, HostHistory, NodeIncident};
use jiff::Timestamp;
use kopsrun_cluster::kube::{
    CORDON, ConfigMap, KubeClient, KubeError, Node, WriteResult, annotations, cordoned_by,
};
use kopsrun_facts::node;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

/// The prefix of the reason that kopsrun records on a node when healing cordons it.
pub const CORDON_PREFIX: &str = "healing";
/// The name of the ConfigMap and of the leader's lease.
pub const NAME: &str = node::HEALING_CONFIG_MAP;
/// The lease of the daemons with `mode: plan`. They elect their own leader, so that they never
/// block a daemon with `mode: act`.
pub const PLAN_LEASE: &str = "kopsrun-heal-plan";
const KEY: &str = node::HEALING_KEY;
/// The prefix of an agent's key in the ConfigMap. The name of the agent's node follows it.
pub(crate) const AGENT_KEY: &str = "node.";
/// The number of attempts to update the ConfigMap. Agents and operators cause write conflicts.
const MAX_ATTEMPTS: usize = 8;

#[derive(Clone)]
pub struct HealingStateStore {
    pub kube: KubeClient,
    pub namespace: String,
    /// The node whose agent uses the store, or `None` for a cluster-wide daemon or an operator.
    pub agent_of: Option<String>,
}

/// The part of [`FleetState`] that an agent may write.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct AgentState {
    history: Option<HostHistory>,
    /// The reason why this agent's node is not being remediated, although it is unhealthy.
    held: Option<String>,
    /// The last time that this agent saw too many unhealthy nodes. Other agents ignore it.
    storm: Option<Timestamp>,
    /// The time of the last operator request that has been handled. An agent can't remove the
    /// request itself.
    answered: Option<Timestamp>,
}

/// Returns the current incidents by node name.
pub fn records(nodes: &[Node], fleet_state: &FleetState) -> BTreeMap<String, NodeIncident> {
    let uids: BTreeMap<&str, &str> = nodes
        .iter()
        .filter_map(|node| Some((node::name(node), node.metadata.uid.as_deref()?)))
        .collect();
    let incidents = fleet_state.slots.iter().filter_map(|(name, history)| {
        let incident = history.find_incident(uids.get(name.as_str()).copied())?;
        Some((name.clone(), incident.clone()))
    });
    incidents.collect()
}

/// The state of healing as stored in the cluster. It can be read while no daemon is running.
#[derive(Debug, Clone, Serialize)]
pub struct HealingStatus {
    /// The current leader, or `None` if no daemon holds the Kubernetes Lease.
    pub leader: Option<String>,
    /// The incidents by node name.
    pub incidents: BTreeMap<String, NodeIncident>,
    /// The unhealthy nodes that are not being remediated, with the reason.
    pub held: BTreeMap<String, String>,
    pub pauses: Vec<HealingPause>,
    /// The last time that too many nodes were unhealthy at once.
    pub storm: Option<Timestamp>,
}

impl HealingStateStore {
    /// Reads the status that operators see: the stored state, the agents' reports and the leader.
    pub async fn fleet(&self) -> Result<HealingStatus, String> {
        let lease = self.kube.lease(&self.namespace, NAME);
        let map = self.kube.config_map(&self.namespace, NAME);
        let (map, nodes, lease) =
            tokio::try_join!(map, self.kube.nodes(), lease).map_err(store_error)?;

        let mut fleet_state = read_with_agents(map.as_ref(), None)?;
        let incidents = records(&nodes, &fleet_state);
        // An agent's key stays in the ConfigMap after its node is deleted.
        fleet_state.held.retain(|name, _| {
            incidents.contains_key(name) || nodes.iter().any(|node| node::name(node) == name)
        });

        // The Lease still names a daemon that was killed. The limit allows for some clock skew.
        let leader = lease.and_then(|lease| {
            let spec = lease.spec?;
            let age = Timestamp::now().duration_since(spec.renew_time?.0);
            if age < jiff::SignedDuration::from_mins(2) {
                spec.holder_identity
            } else {
                None
            }
        });

        Ok(HealingStatus {
            leader: leader.filter(|name| !name.is_empty()),
            incidents,
            held: fleet_state.held,
            pauses: fleet_state.pauses,
            storm: fleet_state.storm,
        })
    }

    /// Returns whether the healing ConfigMap or the leader's lease exists in this namespace.
    pub async fn is_in_use(&self) -> Result<bool, String> {
        let both = tokio::try_join!(
            self.kube.config_map(&self.namespace, NAME),
            self.kube.lease(&self.namespace, NAME)
        );
        let (map, lease) = both.map_err(store_error)?;
        Ok(map.is_some() || lease.is_some())
    }

    pub async fn fleet_state(&self) -> Result<FleetState, String> {
        let map = self.kube.config_map(&self.namespace, NAME).await;
        self.read(map.map_err(store_error)?.as_ref())
    }

    fn read(&self, map: Option<&ConfigMap>) -> Result<FleetState, String> {
        match &self.agent_of {
            Some(own) => read_with_agents(map, Some(own)),
            None => read_shared(map),
        }
    }

    /// Applies `change` to the current state and stores the result. After a write conflict, reads
    /// the state again and calls `change` again.
    pub async fn update(
        &self,
        change: impl Fn(&mut FleetState) + Send + Sync,
    ) -> Result<(), String> {
        for _ in 0..MAX_ATTEMPTS {
            let map = self
                .kube
                .config_map(&self.namespace, NAME)
                .await
                .map_err(store_error)?;
            let before = self.read(map.as_ref())?;
            let mut fleet_state = before.clone();
            change(&mut fleet_state);
            if fleet_state == before {
                return Ok(());
            }

            let (key, text) = match &self.agent_of {
                Some(own) => {
                    let state = AgentState::select(own, fleet_state, &read_shared(map.as_ref())?);
                    (format!("{AGENT_KEY}{own}"), serde_json::to_string(&state))
                }
                None => (KEY.to_owned(), serde_json::to_string(&fleet_state)),
            };
            let mut data = map
                .as_ref()
                .and_then(|map| map.data.clone())
                .unwrap_or_default();
            data.insert(key, text.map_err(|error| error.to_string())?);

            let written = match map {
                Some(mut map) => {
                    map.data = Some(data);
                    self.kube.replace_config_map(&map).await
                }
                None => {
                    let mut map = ConfigMap::default();
                    map.metadata.name = Some(NAME.to_owned());
                    map.metadata.namespace = Some(self.namespace.clone());
                    map.data = Some(data);
                    self.kube.create_config_map(&map).await
                }
            };
            if let WriteResult::Done(_) = written.map_err(store_error)? {
                return Ok(());
            }
        }
        Err(format!(
            "cannot update ConfigMap {}/{NAME}: too many write conflicts",
            self.namespace
        ))
    }

    /// Replaces the incident `before` of the node `name` with `after`. Returns false if the stored
    /// incident is not `before`, because somebody else has changed it.
    pub async fn write(
        &self,
        name: &str,
        before: Option<&NodeIncident>,
        after: Option<&NodeIncident>,
    ) -> Result<bool, String> {
        let node = self.kube.node(name).await.map_err(store_error)?;
        let uid = node.as_ref().and_then(|node| node.metadata.uid.as_deref());
        let is_written = AtomicBool::new(false);
        self.update(|fleet_state| {
            is_written.store(
                fleet_state.replace_incident(name, uid, before, after),
                Ordering::Relaxed,
            );
        })
        .await?;

        // `kubectl uncordon` leaves our cordon annotation behind. The annotation has no effect
        // then, so a failure to remove it is not an error.
        if let Some(node) = &node
            && cordoned_by(node).is_none()
            && annotations(node)
                .use_for_this_node_only()
                .contains_key(CORDON)
            && let Err(why) = self.kube.annotate(node, CORDON, None).await
        {
            tracing::debug!("{name} keeps the note of a cordon that has ended: {why}");
        }
        Ok(is_written.into_inner())
    }
}

impl AgentState {
    /// Returns the part of `changed` that is about the node `own`.
    fn select(own: &str, mut changed: FleetState, shared: &FleetState) -> Self {
        let answered = match shared.requests.get(own) {
            Some(request) if !changed.requests.contains_key(own) => Some(request.at),
            _ => None,
        };
        Self {
            history: changed.slots.remove(own),
            held: changed.held.remove(own),
            storm: changed.storm,
            answered,
        }
    }
}

/// Returns the shared state, merged with the state that each agent reports for its own node. `own`
/// is the node of the reading agent, or `None` if the reader is not an agent.
fn read_with_agents(map: Option<&ConfigMap>, own: Option<&str>) -> Result<FleetState, String> {
    let mut fleet_state = read_shared(map)?;
    for (key, text) in map.iter().flat_map(|map| map.data.iter().flatten()) {
        let Some(name) = key.strip_prefix(AGENT_KEY) else {
            continue;
        };
        // One agent's invalid text must not stop the others.
        let Ok(agent) = serde_json::from_str::<AgentState>(text) else {
            continue;
        };
        fleet_state
            .slots
            .extend(agent.history.map(|history| (name.to_owned(), history)));

        fleet_state
            .requests
            .retain(|node, request| node != name || Some(request.at) != agent.answered);
        if own.is_none_or(|own| own == name) {
            fleet_state.storm = fleet_state.storm.max(agent.storm);
            fleet_state
                .held
                .extend(agent.held.map(|why| (name.to_owned(), why)));
        }
    }
    Ok(fleet_state)
}

fn read_shared(map: Option<&ConfigMap>) -> Result<FleetState, String> {
    let text = map.and_then(|map| map.data.as_ref()?.get(KEY));
    let Some(text) = text else {
        return Ok(FleetState::default());
    };
    serde_json::from_str(text).map_err(|error| {
        format!("the healing state in ConfigMap {NAME} is invalid: {error}; to reset it, delete its key {KEY} with kubectl")
    })
}

fn store_error(error: KubeError) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const AT: &str = "2026-12-01T10:00:00Z";

    fn make_incident(phase: &Value) -> Value {
        json!({ "rule": "all", "why": "", "since": AT, "phase": phase, "asked": true })
    }

    fn make_node(uid: &str) -> Node {
        let forged = make_incident(&json!({ "is": "acting", "step": 0 })).to_string();
        let metadata = json!({ "name": "node4", "uid": uid, "annotations": { "heal.kopsrun.io/state": forged } });
        serde_json::from_value(json!({ "metadata": metadata })).expect("a node")
    }

    /// Proves docs/security.md: "Root on a worker does not get a say in what the healing daemon does, beyond being unhealthy".
    #[test]
    fn an_incident_comes_only_from_the_config_map_and_ends_with_its_node() {
        let mut state = FleetState::default();
        assert!(records(&[make_node("1")], &state).is_empty());

        let incident: NodeIncident =
            serde_json::from_value(make_incident(&json!({ "is": "isolating" })))
                .expect("an incident");
        assert!(state.replace_incident("node4", Some("1"), None, Some(&incident)));
        assert_eq!(records(&[make_node("1")], &state)["node4"], incident);
        assert!(records(&[make_node("2")], &state).is_empty());
        assert!(records(&[], &state).is_empty());

        assert!(
            !state.replace_incident("node4", Some("1"), None, None),
            "another daemon has written"
        );
        assert!(state.replace_incident("node4", Some("1"), Some(&incident), None));
        assert!(records(&[make_node("1")], &state).is_empty());
    }

    #[test]
    fn an_agent_has_no_say_about_other_nodes() {
        // `FleetState::requests` is stored under the key `wishes`.
        let request = json!({ "by": "ann", "at": AT, "force": true });
        let forged = json!({ "storm": AT, "answered": AT, "wishes": { "node6": request }, "slots": { "node6": {} } });
        let shared = json!({ "wishes": { "node4": request, "node5": request } });
        let data =
            json!({ KEY: shared.to_string(), "node.node4": forged.to_string(), "node.node7": "{" });
        let map: ConfigMap = serde_json::from_value(json!({ "data": data })).expect("a ConfigMap");

        let state = read_with_agents(Some(&map), Some("node5")).expect("a state");
        assert!(state.requests.keys().eq(["node5"]));
        assert!(state.slots.is_empty() && state.storm.is_none());
    }
}
