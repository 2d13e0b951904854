//! The interface between the driver and an operation.

use kopsrun_journal::FileLock;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{OperationPlan, RunContext, StepsEnd};

/// An operation, implemented by the type that holds its options. CONTRIBUTING.md walks through a
/// small one.
///
/// Resuming repeats the whole operation: `decide` sees the live cluster, and steps that are done
/// are skipped.
pub(crate) trait Operation {
    /// The result of `decide`. It holds no connection: steps get theirs from the run.
    type Facts;

    /// False if the options are only meaningful at the moment when the command is typed.
    const CAN_RESUME: bool = true;

    /// False if the operation only talks to etcd. If true, its plan names the operator's step
    /// files, and how each node reaches the API server.
    const CHANGES_HOSTS: bool = true;

    /// False if Kubernetes is down when the operation begins, or if child runs do the work. If
    /// true, the driver compares the machines with their nodes before the plan, and compares the
    /// cluster afterwards with its earlier state (see `steps::outcome`).
    const WATCHES_KUBERNETES: bool = true;

    /// True if the operation may drain nodes, and so takes the cluster lock. The driver then removes
    /// the taints and the extra pods that a killed run has left.
    const DRAINS_NODES: bool = false;

    /// Returns true if the operation must not work on a machine that has taken the address of a
    /// dead node, but has not become that node yet.
    fn refuses_new_machines(&self, _: &RunContext) -> bool {
        false
    }

    /// Returns the hosts that the operation may change, or `None` for any host of the inventory.
    fn list_hosts(&self) -> Option<Vec<String>> {
        None
    }

    /// Returns the hosts that may have new machines. The other controllers get their host keys.
    fn list_new_machines(&self, _: &RunContext) -> Vec<String> {
        Vec::new()
    }

    /// Returns the command as it is typed, which is also the name of the operation's runs.
    fn command(&self) -> &'static str;

    /// Takes the locks on the controller. `prepare` takes the cluster lock.
    fn lock_controller(&self, cx: &RunContext) -> Result<Vec<FileLock>, OperationStop> {
        cx.lock_controller()
    }

    /// Does what must precede the reading of facts: it takes the cluster lock, and has new host keys
    /// confirmed. It is skipped if the plan is made from a report.
    ///
    /// # Errors
    /// Another run has the lock, or a host key is not accepted.
    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop>;

    /// Decides what is to be done, or gives all reasons to refuse. It does no I/O, and is called
    /// again and again until `state` has all the facts that it asks for.
    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts>;

    /// Adds the previews of the child runs that `decide` has chosen. Each is the decision of another
    /// operation, with its own state, so no rule belongs here.
    async fn preview_children(
        &self,
        _: &RunContext,
        facts: Self::Facts,
    ) -> Result<Self::Facts, OperationStop> {
        Ok(facts)
    }

    /// Builds the steps in their order. It cannot reach a host, so a test can call it with made-up
    /// facts.
    fn plan(&self, cx: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop>;

    /// Refuses if the cluster has changed while the question waited. Only an operation without the
    /// cluster lock needs that.
    async fn check_again(&self, _: &RunContext, _: &Self::Facts) -> Result<(), OperationStop> {
        Ok(())
    }

    /// Returns the report of a run with `--plan` whose plan has steps.
    fn report_plan(&self) -> OperationReport {
        OperationReport::done("plan only; nothing was changed")
    }

    /// Returns the last lines of the run. They must claim only what a step has checked.
    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop>;
}

/// Renders the plan that `operation` makes from `facts`.
#[cfg(test)]
pub(crate) fn draw_operation<O: Operation>(
    cluster: &kopsrun_step_engine::test_cluster::TestCluster,
    operation: &O,
    facts: &O::Facts,
) -> String {
    match operation.plan(&cluster.cx, facts) {
        Ok(plan) => kopsrun_step_engine::test_cluster::draw_plan(&plan),
        Err(stop) => panic!("{:?}", stop.into_report()),
    }
}
