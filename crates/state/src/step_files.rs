//! Checks of the step files and hooks on the controller. Each is loaded once.

use super::{ClusterState, PlanResult};
use indexmap::IndexMap;
use kopsrun_step_engine::hooks::HookFiles;

impl ClusterState {
    /// Refuses if the step file doesn't load for the host, or lacks one of the tags.
    pub fn check_step_file(&self, file: &str, host: &str, tags: &[&str]) -> PlanResult<()> {
        let key = ["step_file", file, host, &tags.join(" ")];
        let file = file.to_owned();
        let host = host.to_owned();
        let tags: Vec<_> = tags.iter().map(ToString::to_string).collect();

        let checked = self.read_input(&key, move |reader| {
            let step_file = reader.require_run()?.step_file(&file);
            let mut tags = tags.iter();
            tags.try_for_each(|tag| step_file.check(&host, tag, IndexMap::new()))
        });
        checked.copied()
    }

    /// Refuses if a file of `--before-node` or `--after-node` doesn't load.
    pub fn check_hooks(&self, hooks: &HookFiles, command: &str, host: &str) -> PlanResult<()> {
        if hooks.before.is_none() && hooks.after.is_none() {
            return Ok(());
        }

        let key = ["hooks", command, host, &format!("{hooks:?}")];
        let hooks = hooks.clone();
        let command = command.to_owned();
        let host = host.to_owned();
        let checked = self.read_input(&key, move |reader| {
            hooks.check(reader.require_run()?, &command, &host)
        });
        checked.copied()
    }
}
