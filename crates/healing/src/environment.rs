//! The interface between the reconcile loop and the cluster. The live implementation talks to
//! clusters and hosts. Other implementations simulate or replay failures.

use super::policy::{
    ActionResult, BlockedByGuard, CheckResult, EtcdCount, Evaluation, FleetState, HealingAction,
    NodeIncident, NodeObservation,
};
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// The result of probing one node in one pass of the reconcile loop. `findings` and `is_long_unready` of
/// the observation are not set yet, because they depend on earlier probes too.
#[derive(Debug, Clone)]
pub struct NodeReading {
    pub observation: NodeObservation,
    /// The state of the node's Ready condition and, if known, the time at which that state began.
    /// It is read even if the rule doesn't check it.
    pub ready: (CheckResult, Option<Timestamp>),
    /// One entry for each check of the rule: the result and, if known, the time at which that state
    /// began. An entry is `None` if the check was not due.
    pub check_results: Vec<Option<(CheckResult, Option<Timestamp>)>>,
}

/// Everything that was observed in one pass of the reconcile loop.
#[derive(Debug, Clone)]
pub struct ClusterReading {
    pub nodes: Vec<NodeReading>,
    /// The stored incidents, by node name.
    pub records: BTreeMap<String, NodeIncident>,
    pub fleet_state: FleetState,
    /// A description of another operation that holds the cluster lock, or of other maintenance on
    /// the nodes.
    pub busy: Option<String>,
    /// The reason why it is unknown whether another operation is running.
    pub unsure: Option<String>,
    /// The result of the Prometheus gate. An error is the reason why it blocks remediation.
    pub gate: Result<(), String>,
    pub etcd: Option<EtcdCount>,
    /// `Ok` if a recent verified backup exists. An error is the reason why there is none.
    pub backup: Result<(), String>,
}

/// An event of the reconcile loop, which is reported to operators and monitoring.
#[derive(Debug)]
pub enum HealingEvent<'a> {
    /// The cluster can't be observed, because the API server doesn't answer. The text is the error.
    Blind(&'a str),
    /// One pass of the reconcile loop has evaluated all nodes.
    Round {
        round: &'a Evaluation,
        records: &'a BTreeMap<String, NodeIncident>,
        observations: &'a [NodeObservation],
        leads: bool,
    },
    /// A remediation begins. Its intent is already stored in the incident.
    Begins {
        node: &'a str,
        record: &'a NodeIncident,
        act: HealingAction,
    },
    /// The last check before a remediation has blocked it.
    Stopped {
        node: &'a str,
        blocked: &'a BlockedByGuard,
    },
    /// A remediation has ended.
    Ended {
        node: &'a str,
        record: &'a NodeIncident,
        act: HealingAction,
        ended: &'a ActionResult,
    },
}

/// The clocks, leadership, cluster state and remediations that the reconcile loop uses.
pub trait Environment: Send + Sync + 'static {
    fn now(&self) -> Timestamp;

    /// Returns a monotonic time, with which jumps of [`Self::now`] are detected.
    fn monotonic_now(&self) -> Duration;

    /// Returns the time for which this daemon is certain to remain the leader, or `None` if it is
    /// not the leader.
    fn leadership_left(&self) -> Option<SignedDuration>;

    /// Waits until this daemon is no longer the leader.
    fn leadership_lost(&self) -> impl Future<Output = ()> + Send;

    /// Reads the state of the cluster and probes its nodes. Fails if the API server doesn't answer.
    fn read_cluster(&self) -> impl Future<Output = Result<ClusterReading, String>> + Send;

    /// Probes a node again just before its remediation. Returns `None` if the node is not watched.
    fn reread_node(
        &self,
        node: &str,
    ) -> impl Future<Output = Result<Option<NodeReading>, String>> + Send;

    /// Replaces the node's stored incident with `record`, if it still equals `before`. `None` means
    /// no incident. Returns false if another writer has changed the incident.
    fn write(
        &self,
        node: &str,
        before: Option<&NodeIncident>,
        record: Option<&NodeIncident>,
    ) -> impl Future<Output = Result<bool, String>> + Send;

    /// Applies `change` to the currently stored fleet state.
    fn update_fleet_state(
        &self,
        change: impl Fn(&mut FleetState) + Send + Sync,
    ) -> impl Future<Output = Result<(), String>> + Send;

    /// Performs a remediation, or resumes one that was interrupted at any point. The future is
    /// dropped when this daemon loses the leadership.
    fn perform_action(
        &self,
        node: &str,
        record: &NodeIncident,
        act: HealingAction,
    ) -> impl Future<Output = ActionResult> + Send;

    fn report(&self, news: HealingEvent<'_>);
}
