//! What the driver asks of an operation.

use super::report::{OperationReport, OperationStop};
use super::{OperationPlan, RunContext, StepsEnd};
use kopsrun_journal::FileLock;

/// Implemented by an operation's options: what the operator asked for. CONTRIBUTING.md walks through a small one.
///
/// To resume is to do the same again: `observe` reads the live cluster, and steps that are done are skipped.
pub(crate) trait Operation {
    /// What was observed, with the connections that the steps will use.
    type Facts;

    /// False where the options only mean something at the moment at which they are typed.
    const CAN_RESUME: bool = true;

    /// False where it only talks to etcd. Otherwise its plan names the operator's step files, and how each node reaches the API server.
    const CHANGES_HOSTS: bool = true;

    /// False where Kubernetes is down when it begins, or where child runs do the work. Otherwise the driver compares machines with their
    /// nodes before the plan, and the cluster afterwards with what it was (`steps::outcome`).
    const WATCHES_KUBERNETES: bool = true;

    /// True where it must not work on a machine that has taken the address of a dead node, and isn't that node yet.
    fn refuses_new_machines(&self, _: &RunContext) -> bool {
        false
    }

    /// The hosts that it may change. None: any of the inventory.
    fn list_hosts(&self) -> Option<Vec<String>> {
        None
    }

    /// The name of its runs: the command as it is typed.
    fn command(&self) -> &'static str;

    /// The locks on the controller. `observe` takes the one in the cluster, as soon as it has reached etcd.
    fn lock_controller(&self, cx: &RunContext) -> Result<Vec<FileLock>, OperationStop> {
        cx.lock_controller()
    }

    /// Reads the cluster and the hosts, and changes neither.
    ///
    /// # Errors
    /// A precondition doesn't hold, or there is nothing to do.
    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop>;

    /// Makes the steps and puts them in their order. It can't reach a host, so a test can draw it from facts that it makes up.
    fn plan(&self, cx: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop>;

    /// How a run with `--plan` ends when the plan has steps.
    fn report_plan(&self) -> OperationReport {
        OperationReport::done("plan only; nothing was changed")
    }

    /// The last lines of the run. They claim only what a step has checked.
    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop>;
}
