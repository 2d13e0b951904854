//! Where healing writes down what it does: incidents on the nodes, everything else in one ConfigMap. Both are there for every
//! daemon, and for people with kubectl.

use super::policy::{FleetState, HealingPause, IncidentPhase, NodeIncident};
use jiff::Timestamp;
use kopsrun_cluster::kube::{ConfigMap, KubeClient, KubeError, Node, WriteResult};
use kopsrun_operations::facts::node;
use serde::Serialize;
use std::collections::BTreeMap;

/// The annotation of a node that holds its incident.
pub const ANNOTATION: &str = kopsrun_operations::facts::node::HEALING_STATE;
/// How cordons of healing begin, in the words that kopsrun notes on a node.
pub const MARK: &str = "healing";
/// The ConfigMap, and the lease of the leader.
pub const NAME: &str = "kopsrun-heal";
/// The lease of the daemons with `mode: plan`. They elect their own leader, so that none of them keeps the others from acting.
pub const PLAN_LEASE: &str = "kopsrun-heal-plan";
const KEY: &str = "ledger";
/// Kubelets write their nodes all the time, and every write in between makes ours void.
const TRIES: usize = 8;

#[derive(Clone)]
pub struct HealingStateStore {
    pub kube: KubeClient,
    pub namespace: String,
}

/// What is written on a node. An unreadable one is none: it was written by a version that knew more, or by hand.
pub fn record(node: &Node) -> Option<NodeIncident> {
    let annotations = node.metadata.annotations.as_ref()?;
    serde_json::from_str(annotations.get(ANNOTATION)?).ok()
}

/// Incidents by node. While a machine is replaced its node comes and goes, so the ledger has a copy.
pub fn records(all: &[Node], fleet_state: &FleetState) -> BTreeMap<String, NodeIncident> {
    let copies = fleet_state.slots.iter();
    let copies = copies.filter_map(|(name, slot)| Some((name.clone(), slot.record.clone()?)));
    let written = all
        .iter()
        .filter_map(|node| Some((node::name(node).to_owned(), record(node)?)));
    copies.chain(written).collect()
}

/// Healing, as anybody can find it written down; the daemon needn't run.
#[derive(Debug, Clone, Serialize)]
pub struct HealingStatus {
    /// None: nobody leads by a lease of Kubernetes.
    pub leader: Option<String>,
    /// By node.
    pub incidents: BTreeMap<String, NodeIncident>,
    /// Nodes that are sick and not worked on, with the reason.
    pub held: BTreeMap<String, String>,
    pub pauses: Vec<HealingPause>,
    /// When too much was sick at once, the last time.
    pub storm: Option<Timestamp>,
}

impl HealingStateStore {
    pub async fn fleet(&self) -> Result<HealingStatus, String> {
        let lease = self.kube.lease(&self.namespace, NAME);
        let (fleet_state, all, lease) = tokio::join!(self.fleet_state(), self.kube.nodes(), lease);
        let (fleet_state, all, lease) = (
            fleet_state?,
            all.map_err(store_error)?,
            lease.map_err(store_error)?,
        );
        // A daemon that was killed stays in the Lease. The clocks may differ a little.
        let leader = lease.and_then(|lease| {
            let spec = lease.spec?;
            let age = Timestamp::now().duration_since(spec.renew_time?.0);
            spec.holder_identity
                .filter(|_| age < jiff::SignedDuration::from_mins(2))
        });
        Ok(HealingStatus {
            leader: leader.filter(|name| !name.is_empty()),
            incidents: records(&all, &fleet_state),
            held: fleet_state.held,
            pauses: fleet_state.pauses,
            storm: fleet_state.storm,
        })
    }

    pub async fn fleet_state(&self) -> Result<FleetState, String> {
        let map = self.kube.config_map(&self.namespace, NAME).await;
        read(map.map_err(store_error)?.as_ref())
    }

    /// Change the ledger as it is now, whoever else changes it.
    pub async fn update(
        &self,
        change: impl Fn(&mut FleetState) + Send + Sync,
    ) -> Result<(), String> {
        for _ in 0..TRIES {
            let map = self
                .kube
                .config_map(&self.namespace, NAME)
                .await
                .map_err(store_error)?;
            let before = read(map.as_ref())?;
            let mut fleet_state = before.clone();
            change(&mut fleet_state);
            if fleet_state == before {
                return Ok(());
            }
            let text = serde_json::to_string(&fleet_state).map_err(|error| error.to_string())?;
            let data = BTreeMap::from([(KEY.to_owned(), text)]);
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

    /// Write down an incident where `before` is what is written. False: somebody else was there.
    pub async fn write(
        &self,
        name: &str,
        before: Option<&NodeIncident>,
        after: Option<&NodeIncident>,
    ) -> Result<bool, String> {
        let text = after.map(serde_json::to_string).transpose();
        let text = text.map_err(|error| error.to_string())?;
        for _ in 0..TRIES {
            let Some(node) = self.kube.node(name).await.map_err(store_error)? else {
                return self.copy(name, before, after).await;
            };
            let there = record(&node);
            if there.as_ref() == after {
                self.drop_copy(name, after).await?;
                return Ok(true);
            }
            // A new node under the old name has no note yet: the copy in the ledger speaks for it.
            if there.as_ref() != before && !(there.is_none() && self.has_copy(name, before).await?)
            {
                return Ok(false);
            }
            let written = self.kube.annotate(&node, ANNOTATION, text.as_deref()).await;
            if let WriteResult::Done(_) = written.map_err(store_error)? {
                self.drop_copy(name, after).await?;
                return Ok(true);
            }
        }
        Err(format!(
            "cannot update node {name}: too many write conflicts"
        ))
    }

    /// The node's own note counts again. While a step goes on, the ledger keeps what its cloud has to remember.
    async fn drop_copy(&self, name: &str, after: Option<&NodeIncident>) -> Result<(), String> {
        let goes_on =
            after.is_some_and(|record| matches!(record.phase, IncidentPhase::Acting { .. }));
        // The cloud's controller may delete the old node at any moment, and the new one has no note.
        let may_vanish = after.is_some_and(|record| record.replaced);
        let change = |fleet_state: &mut FleetState| {
            if after.is_none() {
                // A person has asked for this incident, and not for the next.
                fleet_state.requests.remove(name);
            }
            let Some(slot) = fleet_state.slots.get_mut(name) else {
                return;
            };
            if goes_on && slot.ticket.is_some() {
                slot.record = after.cloned();
            } else {
                (slot.record, slot.ticket) = (after.filter(|_| may_vanish).cloned(), None);
            }
        };
        self.update(change).await
    }

    async fn has_copy(&self, name: &str, record: Option<&NodeIncident>) -> Result<bool, String> {
        let fleet_state = self.fleet_state().await?;
        let slot = fleet_state.slots.get(name);
        Ok(record.is_some() && slot.and_then(|slot| slot.record.as_ref()) == record)
    }

    /// The record of a node that isn't there, in the ledger.
    async fn copy(
        &self,
        name: &str,
        before: Option<&NodeIncident>,
        after: Option<&NodeIncident>,
    ) -> Result<bool, String> {
        let fleet_state = self.fleet_state().await?;
        let slot = fleet_state.slots.get(name);
        let there = slot.and_then(|slot| slot.record.as_ref());
        if there == after {
            return Ok(true);
        }
        if before.is_some() && there.is_some() && there != before {
            return Ok(false);
        }
        let change = |fleet_state: &mut FleetState| {
            let slot = fleet_state.slots.entry(name.to_owned()).or_default();
            slot.record = after.cloned();
            if after.is_none() {
                slot.ticket = None;
                fleet_state.requests.remove(name);
            }
        };
        self.update(change).await.map(|()| true)
    }
}

fn read(map: Option<&ConfigMap>) -> Result<FleetState, String> {
    let text = map.and_then(|map| map.data.as_ref()?.get(KEY));
    let Some(text) = text else {
        return Ok(FleetState::default());
    };
    serde_json::from_str(text).map_err(|error| {
        format!("the healing state in ConfigMap {NAME} is invalid: {error}; to reset it, delete the ConfigMap with kubectl")
    })
}

fn store_error(error: KubeError) -> String {
    error.to_string()
}
