//! Blocks with their rescue and always sections, and the ends of roles.

use super::batch::{PlayBatch, TaskSection};
use super::host_states::HostState;
use super::run::StopReason;
use super::run_state::lock;
use super::task_result::TaskResult;
use kopsrun_language::inventory::HostName;
use kopsrun_language::playbook::{Block, Role, Task};
use std::sync::Arc;

impl PlayBatch {
    /// A block on those of its hosts that are active.
    pub(super) async fn block(
        self: &Arc<Self>,
        block: &Block,
        hosts: &[HostName],
        section: TaskSection,
    ) -> Result<(), StopReason> {
        let rescues = self.has_chosen(&block.rescue, hosts)?;
        let rescuing = TaskSection {
            always: section.always || self.has_chosen(&block.always, hosts)?,
            ..section
        };
        let inner = TaskSection {
            rescuable: section.rescuable || rescues,
            ..rescuing
        };
        let was_over_limit = self.is_over_limit();
        self.items(&block.tasks, hosts, inner).await?;
        let failed = self.roster.failed_hosts(hosts);
        if rescues && !failed.is_empty() {
            for host in &failed {
                if let HostState::Failed(failure) = self.roster.get(host) {
                    let learned = self.run.store.learned_vars(host);
                    if let Some(task) = failure.task {
                        // What was written there is data now, not templates.
                        learned.set("ansible_failed_task", task.to_untrusted());
                    }
                    if let Some(result) = failure.result {
                        learned.set("ansible_failed_result", result);
                    }
                }
                self.roster.set(host, HostState::Active);
                self.run.recap.clear_failure(host);
            }
            let rescue = TaskSection {
                in_rescue: true,
                ..rescuing
            };
            self.items(&block.rescue, &failed, rescue).await?;
        }
        if self.is_over_limit() && !was_over_limit {
            // A rescue doesn't take back the end of the play.
            self.fail_all(hosts, false);
        }
        self.roster.end_shared_failures(hosts);
        if !block.always.is_empty() {
            let present = self.roster.present(hosts);
            let failures: Vec<(HostName, HostState)> = present
                .iter()
                .map(|host| (host.clone(), self.roster.get(host)))
                .filter(|(_, standing)| matches!(standing, HostState::Failed(_)))
                .collect();
            for (host, _) in &failures {
                self.roster.set(host, HostState::Active);
                lock(&self.cleared).remove(host);
            }
            self.items(&block.always, &present, section).await?;
            for (host, standing) in failures {
                let cleared = lock(&self.cleared).contains(&host);
                if !cleared && matches!(self.roster.get(&host), HostState::Active) {
                    self.roster.set(&host, standing);
                    self.run.recap.fail(&host);
                }
            }
        }
        // `meta: clear_host_errors` in `always` doesn't take back the end of the play either.
        if self.is_over_limit() && !was_over_limit && !section.always && !section.rescuable {
            return Err(StopReason::TooManyFailed);
        }
        Ok(())
    }

    /// Those that `meta: end_role` took out of the role are back; for the others it has run.
    pub(super) fn role_end(&self, role: &Arc<Role>, hosts: &[HostName]) {
        for host in hosts {
            if matches!(self.roster.get(host), HostState::RoleEnded(ended) if Arc::ptr_eq(&ended, role))
            {
                self.roster.set(host, HostState::Active);
            }
        }
        let hosts = &self.roster.active(hosts);
        let touched = lock(&self.touched);
        let mut completed = lock(&self.completed);
        for host in hosts {
            let key = (role.identity.clone(), host.clone());
            if touched.contains(&key) {
                completed.insert(key);
            }
        }
    }

    /// Hosts on which the role of the task hasn't run yet.
    pub(super) fn role_pending(&self, task: &Task, hosts: &[HostName]) -> Vec<HostName> {
        let Some(role) = task.frame.role().filter(|_| !task.handler) else {
            return hosts.to_vec();
        };
        let completed = lock(&self.completed);
        hosts
            .iter()
            .filter(|host| {
                let key = (role.identity.clone(), (*host).clone());
                role.allow_duplicates || !completed.contains(&key)
            })
            .cloned()
            .collect()
    }

    /// A role has run on a host when one of its tasks did: skipped ones don't count, as in Ansible.
    pub(super) fn touch(&self, task: &Task, host: &HostName, done: &TaskResult) {
        if let Some(role) = task.frame.role()
            && !task.handler
            && !done.unreachable
            && !done.is_skipped()
        {
            lock(&self.touched).insert((role.identity.clone(), host.clone()));
        }
    }
}
