//! Actions that the program adds to Ansible's, such as `etcd_member`. The runner knows nothing of what they do.

use super::module_call::ModuleCall;
use super::task_result::TaskResult;
use super::transport::{HostTarget, HostTransport};
use futures::future::BoxFuture;
use host::ModuleTask;
use kopsrun_language::source_location::{Diagnostic, SourceLocation};
use serde_json::Map;
use std::path::PathBuf;
use std::sync::Arc;

/// Registered in [`crate::PlaybookRequest::actions`].
pub trait ProgramActions: Send + Sync {
    /// Runs the action of this name on the controller. None: there is no such action, and the task goes to the host.
    fn run<'a>(
        &'a self,
        name: &str,
        call: ActionCall<'a>,
    ) -> Option<BoxFuture<'a, Result<TaskResult, Diagnostic>>>;
}

/// One task on one host, with its rendered arguments.
#[derive(Clone, Copy)]
pub struct ActionCall<'a>(pub(super) &'a ModuleCall<'a>);

impl ActionCall<'_> {
    pub fn text(&self, argument: &str) -> Option<String> {
        self.0.text(argument)
    }

    pub fn flag(&self, argument: &str, default: bool) -> bool {
        self.0.flag(argument, default)
    }

    pub fn list(&self, argument: &str) -> Vec<String> {
        self.0.list(argument)
    }

    pub fn is_check_mode(&self) -> bool {
        self.0.check
    }

    /// The inventory name of the task's own host, also where the task is delegated.
    pub fn host(&self) -> &str {
        self.0.host()
    }

    pub fn place(&self) -> &SourceLocation {
        &self.0.attempt.task.place
    }

    pub fn playbook_dir(&self) -> PathBuf {
        self.0.attempt.batch.play.dir()
    }

    pub fn warn(&self, text: &str) {
        self.0.attempt.batch.run.warn(text);
    }

    pub fn transport(&self) -> Arc<dyn HostTransport> {
        Arc::clone(&self.0.attempt.batch.run.connect)
    }

    /// How the host that the task works on is reached. Fails if a connection variable can't be rendered.
    pub fn host_target(&self) -> Result<HostTarget, Diagnostic> {
        self.0.host_target()
    }

    /// A call of a module without arguments, with the task's `become` and `environment`. Fails if those can't be rendered.
    pub fn module_task(&self, module: &str) -> Result<ModuleTask, Diagnostic> {
        self.0.task(module, Map::new())
    }
}
