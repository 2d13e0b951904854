//! The hooks of a rollout: those of its options, or else each host's from the inventory.

use super::{RollingOptions, RollingTarget};
use indexmap::IndexMap;
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hooks::{HookFiles, HookMoment};
use kopsrun_step_engine::wording::list_some;

impl RollingOptions {
    pub fn find_hooks(&self, site: &ClusterSite, host: &str) -> Result<HookFiles, OperationError> {
        self.hooks.with_inventory(&HookMoment::BOTH, site, host)
    }

    /// Refuses if a hook of one of the `targets` doesn't load. Returns the notes that name them.
    pub fn check_hooks<'a>(
        &self,
        command: &str,
        targets: impl IntoIterator<Item = &'a RollingTarget>,
        site: &ClusterSite,
        state: &ClusterState,
    ) -> PlanResult<Vec<String>> {
        // Thousands of hosts have the same hooks, which are loaded once.
        let mut groups = IndexMap::<HookFiles, Vec<&str>>::new();
        for RollingTarget { host, .. } in targets {
            let hooks = self.find_hooks(site, host)?;
            groups.entry(hooks).or_default().push(host);
        }
        let checks = groups.iter();
        collect_all(checks.map(|(hooks, hosts)| state.check_hooks(hooks, command, hosts[0])))?;

        let mut notes = Vec::new();
        for (hooks, hosts) in &groups {
            notes.extend(HookMoment::BOTH.into_iter().filter_map(|moment| {
                let file = hooks.file(moment)?.display();
                let hosts = list_some(hosts);
                Some(format!(
                    "{file} runs {} the change of {hosts}",
                    moment.word()
                ))
            }));
        }
        Ok(notes)
    }
}
