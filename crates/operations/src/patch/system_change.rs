//! The change that `patch` makes to a drained node: install updates, then reboot or restart
//! services.

use super::advisory::{self, ScannerFinding};
use super::packages::{install_updates, restart_services, run_tag, start_reboot};
use super::report::{self, PatchedHost};
use super::{PatchOptions, RebootPolicy};
use jiff::Timestamp;
use kopsrun_cluster::ObservedMember;
use kopsrun_cluster::common_cause::shorten_list;
use kopsrun_cluster::kube::system_info;
use kopsrun_cluster::machine::layout::KUBELET_UNIT;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::host_members;
use kopsrun_facts::etcd::status;
use kopsrun_facts::system_packages::{HostPackages, SystemState};
use kopsrun_journal::{EventSink, RecordedRun};
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::fan_out::join_hosts;
use kopsrun_step_engine::groups::FEW_WORKERS;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, RunContext};
use kopsrun_steps::rolling::{
    ChangeResult, NodeAvailability, NodeChange, RollingContext, RollingTarget,
};
use kopsrun_steps::supervise::add_unit_log;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const UNHEALTHY_MEMBER: &str = "its etcd member isn't healthy";
const PAUSE: Duration = Duration::from_millis(500);
/// The time limit for an answer during a reboot: a connection to a machine that went down may hang.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);

pub(super) struct SystemChange {
    pub(super) options: PatchOptions,
    /// The state of each host when the plan was made.
    pub(super) hosts: BTreeMap<String, SystemState>,
    pub(super) report: Mutex<BTreeMap<String, PatchedHost>>,
    /// True once the whole report has been saved. After that, a change writes only its host's file.
    pub(super) is_report_saved: AtomicBool,
}

impl SystemChange {
    pub(super) fn report(&self) -> MutexGuard<'_, BTreeMap<String, PatchedHost>> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn open_packages(
        &self,
        cx: &RunContext,
        host: &str,
    ) -> Result<HostPackages, OperationError> {
        let mut packages = HostPackages::open(&cx.site, host, &self.options.to_selection()).await?;
        packages
            .unread_sources
            .clone_from(&self.hosts[host].unread_sources);
        Ok(packages)
    }

    /// Returns a note that names the packages with an update.
    pub(super) fn describe_updates(&self) -> String {
        let updates = self.hosts.values().flat_map(|state| &state.updates);
        let names: BTreeSet<&str> = updates.map(|update| update.name.as_str()).collect();
        match names.len() {
            0 if self.options.security => "no update is marked for security".to_owned(),
            0 => "no package has an update".to_owned(),
            count => format!(
                "packages to update ({count}): {}",
                names.into_iter().collect::<Vec<_>>().join(" ")
            ),
        }
    }

    /// Returns notes on the updates that are left out, and on the sources that were not read.
    pub(super) fn describe_gaps(&self) -> Vec<String> {
        let describe = |list: fn(&SystemState) -> &Vec<String>, what: &str, advice: &str| {
            let names: BTreeSet<&str> = self
                .hosts
                .values()
                .flat_map(list)
                .map(String::as_str)
                .collect();
            let names = names.into_iter().collect::<Vec<_>>().join(" ");
            (!names.is_empty()).then(|| format!("{what}: {names} ({advice})"))
        };
        let notes = [
            describe(
                |state| &state.kept,
                "held back",
                "to include one, name it in --package; for Kubernetes use kopsrun upgrade",
            ),
            describe(
                |state| &state.unclassified,
                "NOT ALL CHECKED: these have an update from a source that marks no security updates",
                "to install one, name it in --package, without --security",
            ),
            describe(
                |state| &state.unread_sources,
                "these package sources can't be read",
                "no selected package comes from them",
            ),
        ];
        notes.into_iter().flatten().collect()
    }

    fn record(
        &self,
        run: &RecordedRun,
        host: &str,
        change: impl FnOnce(&mut PatchedHost),
    ) -> Result<(), OperationError> {
        let mut report = self.report();
        change(report.entry(host.to_owned()).or_default());
        if !self.is_report_saved.load(Ordering::Relaxed) {
            save(run, report::FILE, &*report)?;
            self.is_report_saved.store(true, Ordering::Relaxed);
        }
        save(run, &report::host_file(host), &report[host])
    }

    fn must_reboot(&self, host: &str, now: &SystemState) -> bool {
        match self.options.reboot {
            RebootPolicy::Never => false,
            RebootPolicy::IfNeeded => now.wants_reboot,
            RebootPolicy::Always => {
                now.wants_reboot || self.report()[host].boot_id_before == now.boot_id
            }
        }
    }

    pub(super) fn is_done(&self, host: &str, now: &SystemState) -> bool {
        now.updates.is_empty()
            && !self.must_reboot(host, now)
            && self.report()[host].out_of_service_since.is_none()
    }

    /// Installs the updates that the host still lacks, and returns its state afterwards.
    async fn install(
        &self,
        cx: &RunContext,
        packages: &HostPackages,
    ) -> Result<SystemState, OperationError> {
        let updates = packages.state("updates").await?.updates;
        self.record(&cx.run, &packages.remote.name, |done| {
            done.updates.retain(|update| !updates.contains(update));
            done.updates.extend(updates.clone());
        })?;
        install_updates(packages, cx, &updates).await?;
        packages.state("true").await
    }

    async fn patch(
        &self,
        rollout: &RollingContext,
        target: &RollingTarget,
    ) -> Result<(), OperationError> {
        let host = &target.host;
        let packages = &self.open_packages(&rollout.cx, host).await?;
        let is_member = kopsrun_step_engine::groups::is_member(&rollout.cx.site, host);

        let now = self.install(&rollout.cx, packages).await?;
        if self.must_reboot(host, &now) {
            reboot(rollout, packages, &now.boot_id).await?;
        } else {
            let [restarted, stale] = restart_services(packages, &rollout.cx).await?;
            self.record(&rollout.cx.run, host, |done| {
                done.restarted.extend(restarted);
                done.stale = stale;
            })?;
        }

        let boot_id = packages.remote.read_kernel().await?.boot_id;
        let waited = wait(rollout, host, async || {
            if is_member
                && !host_members::find_member(
                    &rollout.cx.site,
                    &status::read_view_anew(&rollout.cx.site).await?,
                    host,
                )
                .is_some_and(ObservedMember::healthy)
            {
                return Err(OperationError::new(UNHEALTHY_MEMBER));
            }
            // Until the kubelet reports the new boot ID, the Ready condition is from before the
            // reboot.
            let node = rollout.cx.kube().await?.node(&target.name).await?;
            let seen = node
                .as_ref()
                .and_then(|node| system_info(node).use_for_this_node_only());
            if seen.is_none_or(|seen| seen.boot_id == boot_id) {
                Ok(())
            } else {
                Err(OperationError::new(
                    "its kubelet has not reported the current boot ID yet",
                ))
            }
        });
        let Err(why) = waited.await else {
            return Ok(());
        };

        let failure = OperationError::new(format!("{host} is up, but not in service {why}"));
        if why.ends_with(UNHEALTHY_MEMBER) {
            return Err(failure.hint(suggest_command("check etcd", "kopsrun status")));
        }
        let is_error = |line: &str| line.starts_with('E');
        Err(add_unit_log(failure, &packages.remote, KUBELET_UNIT, is_error).await)
    }

    /// Reads every host again and writes the final report, which shows the actual state and not the
    /// intended one.
    pub(super) async fn finish_report(
        &self,
        cx: &RunContext,
        findings: &[ScannerFinding],
    ) -> Result<(), OperationError> {
        let run = &cx.run;
        let reads: Vec<_> = self
            .hosts
            .keys()
            .map(async |host| {
                let packages = &self.open_packages(cx, host).await?;
                Ok::<_, OperationError>((
                    packages.state("updates").await?,
                    advisory::check(packages, findings).await?,
                ))
            })
            .collect();
        let read = join_hosts(reads).await;

        let mut report = self.report();
        let mut problems = Vec::new();
        for (host, read) in self.hosts.keys().zip(read) {
            let done = report.entry(host.clone()).or_default();
            done.unread = read.as_ref().err().map(|why| why.message.clone());
            if let Ok((now, advisories)) = read {
                done.updates.retain(|update| !now.updates.contains(update));
                done.rebooted = now.boot_id != done.boot_id_before;
                done.wants_reboot = now.wants_reboot;
                done.pending = now.updates;
                done.unclassified = now.unclassified;
                done.advisories = advisories;
            }
            if self.hosts.len() <= FEW_WORKERS {
                run.inform(Some(host), done.line());
            } else if done.needs_attention() {
                problems.push(format!("{host}: {}", done.line()));
            }
        }
        for line in shorten_list(problems) {
            run.inform(None, line);
        }

        save(run, report::FILE, &*report)?;
        for host in report.keys() {
            // An error is ignored: a file that remains has the same content as after a killed run.
            std::fs::remove_file(run.dir().entry(report::host_file(host))).ok();
        }
        Ok(())
    }
}

fn save(
    run: &RecordedRun,
    file: &str,
    content: &impl serde::Serialize,
) -> Result<(), OperationError> {
    run.write_file(
        file,
        &serde_json::to_vec_pretty(content).unwrap_or_default(),
    )
    .map_err(|error| OperationError::new(format!("the report can't be written: {error}")))
}

async fn reboot(
    rollout: &RollingContext,
    packages: &HostPackages,
    boot_id: &str,
) -> Result<(), OperationError> {
    let remote = &packages.remote;
    rollout.cx.progress(format!("rebooting {}", remote.name));
    start_reboot(remote, &rollout.cx).await?;
    wait(rollout, &remote.name, async || {
        let now = tokio::time::timeout(ANSWER_LIMIT, remote.read_kernel())
            .await
            .map_err(|_| OperationError::new("it is unreachable"))??;
        if now.boot_id == boot_id {
            Err(OperationError::new("it hasn't rebooted"))
        } else {
            Ok(())
        }
    })
    .await
    .map_err(|why| {
        OperationError::new(format!("{} isn't back {why}", remote.name))
            .hint("check its console; no further node will be patched")
    })
}

/// Waits until `is_back` succeeds, for at most the ready timeout. The wait can't be interrupted.
/// The error is the end of a sentence, with that time and the last cause.
async fn wait<F: Future<Output = Result<(), OperationError>>>(
    rollout: &RollingContext,
    host: &str,
    is_back: impl Fn() -> F,
) -> Result<(), String> {
    let limit = rollout.options.ready_timeout.0;
    let probe = || async { Ok(is_back().await.map_err(|why| why.message)) };
    let on_timeout = |why| OperationError::new(format!("after {} s: {why}", limit.as_secs()));
    rollout
        .cx
        .wait()
        .uninterruptible()
        .until(
            &format!("{host} to come back"),
            PAUSE,
            limit,
            probe,
            on_timeout,
        )
        .await
        .map_err(|why| why.message)
}

impl NodeChange for SystemChange {
    fn stage_hosts<'a>(
        &'a self,
        rollout: &'a RollingContext,
        hosts: &'a [String],
    ) -> ChangeResult<'a, ()> {
        Box::pin(async {
            let hosts = hosts
                .iter()
                .filter_map(|host| self.hosts.get_key_value(host));
            let outdated = hosts.filter(|(_, state)| !state.updates.is_empty());
            let downloads = outdated.map(async |(host, state)| {
                let packages = self.open_packages(&rollout.cx, host).await?;
                run_tag(&packages, &rollout.cx, "download", &state.updates).await
            });
            join_hosts(downloads.collect()).await.into_iter().collect()
        })
    }

    fn is_applied<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, bool> {
        Box::pin(async {
            let packages = self.open_packages(&rollout.cx, &target.host).await?;
            Ok(self.is_done(&target.host, &packages.state("updates").await?))
        })
    }

    fn apply<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, ()> {
        Box::pin(self.patch(rollout, target))
    }

    fn begin_beside_pods<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> Option<ChangeResult<'a, bool>> {
        Some(Box::pin(async {
            let packages = self.open_packages(&rollout.cx, &target.host).await?;
            let now = self.install(&rollout.cx, &packages).await?;
            Ok(self.must_reboot(&target.host, &now))
        }))
    }

    fn list_package_hosts(&self) -> Vec<&str> {
        self.hosts.keys().map(String::as_str).collect()
    }

    fn note_service(
        &self,
        rollout: &RollingContext,
        host: &str,
        availability: NodeAvailability,
    ) -> Result<(), OperationError> {
        self.record(&rollout.cx.run, host, |done| {
            let since = done
                .out_of_service_since
                .take()
                .unwrap_or_else(Timestamp::now);
            if availability == NodeAvailability::InService {
                done.out_of_service_seconds += Timestamp::now().duration_since(since).as_secs();
            } else {
                done.out_of_service_since = Some(since);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn a_change_that_cant_be_recorded_is_a_failure() {
        let cluster = TestCluster::new();
        let change = SystemChange {
            options: PatchOptions::default(),
            hosts: BTreeMap::new(),
            report: Mutex::default(),
            is_report_saved: false.into(),
        };
        let record = || change.record(&cluster.cx.run, "node4", |done| done.rebooted = true);

        assert_eq!(record(), Ok(()));
        std::fs::remove_dir_all(cluster.cx.run.dir()).expect("removed");
        let why = record().expect_err("no directory").message;
        assert!(why.starts_with("the report can't be written: "), "{why}");
    }
}
