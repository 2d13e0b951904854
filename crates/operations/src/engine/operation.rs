//! The interface between the driver and an operation.

use super::report::{OperationReport, OperationStop};
use super::{OperationPlan, RunContext, StepsEnd};
use kopsrun_journal::FileLock;

/// An operation, implemented by the type that holds its options. CONTRIBUTING.md walks through a
/// small one.
///
/// Resuming repeats the whole operation: `observe` reads the live cluster, and steps that are done
/// are skipped.
pub(crate) trait Operation {
    /// The result of `observe`, including the connections that the steps will use.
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

    /// Returns true if the operation must not work on a machine that has taken the address of a
    /// dead node, but has not become that node yet.
    fn refuses_new_machines(&self, _: &RunContext) -> bool {
        false
    }

    /// Returns the hosts that the operation may change, or `None` for any host of the inventory.
    fn list_hosts(&self) -> Option<Vec<String>> {
        None
    }

    /// Returns the command as it is typed, which is also the name of the operation's runs.
    fn command(&self) -> &'static str;

    /// Takes the locks on the controller. `observe` takes the cluster lock, as soon as it has
    /// reached etcd.
    fn lock_controller(&self, cx: &RunContext) -> Result<Vec<FileLock>, OperationStop> {
        cx.lock_controller()
    }

    /// Reads the cluster and the hosts, and changes neither.
    ///
    /// # Errors
    /// Stops the operation if a precondition is not met, or if there is nothing to do.
    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop>;

    /// Builds the steps in their order. It cannot reach a host, so a test can call it with made-up
    /// facts.
    fn plan(&self, cx: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop>;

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
