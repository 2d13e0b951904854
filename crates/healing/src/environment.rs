//! What the healer needs of the world around it. The real one speaks to clusters and hosts; a simulated one tries bad days.

use super::policy::{
    ActionResult, BlockedByGuard, CheckResult, EtcdCount, Evaluation, FleetState, HealingAction,
    NodeIncident, NodeObservation,
};
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// A node in this round: `findings` and `unready` of the sight aren't known yet, because one look alone says little.
#[derive(Debug, Clone)]
pub struct NodeReading {
    pub observation: NodeObservation,
    /// Whether Kubernetes calls it ready, whatever the rule checks.
    pub ready: (CheckResult, Option<Timestamp>),
    /// One for each check of the rule; none where it wasn't its turn. With the time since when it is so, if that is known.
    pub looks: Vec<Option<(CheckResult, Option<Timestamp>)>>,
}

/// Everything that was seen in one round.
#[derive(Debug, Clone)]
pub struct ClusterReading {
    pub nodes: Vec<NodeReading>,
    /// Incidents by node, from the ledger.
    pub records: BTreeMap<String, NodeIncident>,
    pub fleet_state: FleetState,
    /// Another operation has the cluster, or somebody else works on the nodes.
    pub busy: Option<String>,
    /// Why nobody knows whether another operation runs.
    pub unsure: Option<String>,
    pub gate: Result<(), String>,
    pub etcd: Option<EtcdCount>,
    pub backup: Result<(), String>,
}

/// A notification for people and machines.
#[derive(Debug)]
pub enum HealingEvent<'a> {
    /// Nothing can be seen: the API server doesn't answer.
    Blind(&'a str),
    Round {
        round: &'a Evaluation,
        records: &'a BTreeMap<String, NodeIncident>,
        observations: &'a [NodeObservation],
        leads: bool,
    },
    /// An act begins; its intent is written.
    Begins {
        node: &'a str,
        record: &'a NodeIncident,
        act: HealingAction,
    },
    /// A last look forbade it.
    Stopped {
        node: &'a str,
        blocked: &'a BlockedByGuard,
    },
    Ended {
        node: &'a str,
        record: &'a NodeIncident,
        act: HealingAction,
        ended: &'a ActionResult,
    },
}

pub trait Environment: Send + Sync + 'static {
    fn now(&self) -> Timestamp;

    /// A time that only goes forward, for telling when the other one was changed.
    fn monotonic_now(&self) -> Duration;

    /// How long this daemon surely leads.
    fn leadership_left(&self) -> Option<SignedDuration>;

    /// Returns when it leads no more.
    fn leadership_lost(&self) -> impl Future<Output = ()> + Send;

    /// An error: the API server can't be asked, so nothing is known.
    fn read_cluster(&self) -> impl Future<Output = Result<ClusterReading, String>> + Send;

    /// One more look at a node that is about to be worked on, with its checks.
    fn reread_node(
        &self,
        node: &str,
    ) -> impl Future<Output = Result<Option<NodeReading>, String>> + Send;

    /// Write down an incident where `before` is what is written. False: it isn't, somebody else was there.
    fn write(
        &self,
        node: &str,
        before: Option<&NodeIncident>,
        record: Option<&NodeIncident>,
    ) -> impl Future<Output = Result<bool, String>> + Send;

    /// Change the ledger as it is now.
    fn update_fleet_state(
        &self,
        change: impl Fn(&mut FleetState) + Send + Sync,
    ) -> impl Future<Output = Result<(), String>> + Send;

    /// Do it, or go on with it: whoever did it before may have come to any point. Dropped when this daemon leads no more.
    fn perform_action(
        &self,
        node: &str,
        record: &NodeIncident,
        act: HealingAction,
    ) -> impl Future<Output = ActionResult> + Send;

    fn report(&self, news: HealingEvent<'_>);
}
