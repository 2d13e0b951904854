//! Installs new files for the components of one node, and keeps them only if all components work.
//! This is a change for [`rolling`](super::rolling).

mod fallback;
mod verify;

pub use fallback::{STEP_FILE, wait_for_reverts};

use crate::readiness::{self, ReadinessConditions};
use crate::rolling::{ChangeResult, NodeChange, RollingContext, RollingOptions, RollingTarget};
use crate::{serving_certificate, supervise};
use fallback::PendingChange;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::layout::KUBEADM_KUBELET_CONFIG;
use kopsrun_cluster::machine::layout::KUBELET_DIR;
use kopsrun_cluster::machine::{
    ComponentConfig, ComponentKind, ComponentState, ComponentSupervisor,
};
use kopsrun_facts::configuration::changes::SettingChange;
use kopsrun_facts::configuration::installed::{add_stamp, has_stamp, settings_path};
use kopsrun_facts::configuration::update::{ComponentUpdate, FileUpdate};
use kopsrun_facts::configuration::{pod, rules, running_kubelet};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::machine::{read_machine, refuse_obstacles};
use kopsrun_facts::{api_requests, control_plane, controllers, node, settings};
use kopsrun_journal::EventSink;
use kopsrun_safe_types::secret::Secret;
use kopsrun_state::{ClusterHost, PlanResult, collect_all};
use kopsrun_step_engine::host_files;
use kopsrun_step_engine::{OperationError, RunContext};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use verify::{ChangedNode, ComponentWatch};

/// The longest wait for a component to start. kubeadm's startup probes give up after four minutes.
const START_LIMIT: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct SettingsChange {
    /// The updates of each host, by host name.
    updates: BTreeMap<String, Vec<ComponentUpdate>>,
    soak: Duration,
    rolled_back: Mutex<BTreeSet<String>>,
    /// True once the check with a test pod has begun, on the first kubelet with the new settings.
    has_canary: AtomicBool,
}

/// Returns the context of one pass over the nodes. `suffix` is appended to the IDs of its steps.
pub fn prepare_rollout(
    cx: &RunContext,
    command: &'static str,
    suffix: &str,
    options: &RollingOptions,
    updates: BTreeMap<String, Vec<ComponentUpdate>>,
) -> Arc<RollingContext> {
    let change = SettingsChange {
        updates,
        soak: options.soak,
        rolled_back: Mutex::default(),
        has_canary: AtomicBool::new(false),
    };
    Arc::new(RollingContext {
        command,
        step_suffix: suffix.to_owned(),
        cx: cx.clone(),
        // The change does the soak itself, while the node can still restore its old files.
        options: RollingOptions {
            soak: Duration::ZERO,
            ..options.clone()
        },
        change: Arc::new(change),
        progress: Arc::default(),
    })
}

/// Checks that restarting the components will apply `updates`.
///
/// # Errors
/// A restart would not reach the component, or would not give it these files.
pub fn check_components(host: ClusterHost<'_>, updates: &[ComponentUpdate]) -> PlanResult<()> {
    let restarted = || updates.iter().filter(|update| update.restarts);
    let kinds: Vec<_> = restarted().map(|update| update.kind).collect();
    refuse_obstacles(host.name, host.machine()?.obstacles(&kinds))?;

    collect_all(restarted().map(|update| check_component(host, update)))?;
    Ok(())
}

fn check_component(host: ClusterHost<'_>, update: &ComponentUpdate) -> PlanResult<()> {
    let Some(component) = host.machine()?.component(update.kind) else {
        let program = update.kind.program();
        return Err(OperationError::new(format!("{} has no {program}", host.name)).into());
    };

    match update.kind {
        ComponentKind::Etcd => check_etcd_flags(host, update),
        ComponentKind::Kubelet => Ok(check_kubelet_flags(host.name, &component.config, update)?),
        _ => Ok(()),
    }
}

/// Refuses a kubelet whose flags would keep the new configuration file from having an effect.
fn check_kubelet_flags(
    host: &str,
    config: &ComponentConfig,
    update: &ComponentUpdate,
) -> Result<(), OperationError> {
    if config.flag("config") != Some(KUBEADM_KUBELET_CONFIG) {
        return Err(OperationError::new(format!(
            "{host}: the kubelet doesn't read {KUBEADM_KUBELET_CONFIG}"
        )));
    }

    let mut changes = update.changes.iter();
    if let Some(flag) = changes.find_map(|one| rules::find_overriding_flag(one, config)) {
        return Err(OperationError::new(format!(
            "{host}: the kubelet has the flag --{flag}, which wins over its configuration file"
        ))
        .hint(format!(
            "remove the flag; to find its file, run on {host}: systemctl cat kubelet"
        )));
    }
    Ok(())
}

/// Refuses new flags that etcd can't parse. A trial start doesn't cover etcd.
fn check_etcd_flags(host: ClusterHost<'_>, update: &ComponentUpdate) -> PlanResult<()> {
    let flags = update.changes.iter().filter_map(|change| {
        Some(format!(
            "--{}={}",
            change.flag()?,
            change.setting.to[0].as_str()?
        ))
    });
    let flags: Vec<_> = flags.collect();

    if let Some(answer) = host.etcd_answer_to_flags(&flags)?
        && (answer.starts_with("invalid ") || answer.starts_with("flag provided"))
    {
        let why = format!("{}: etcd would not start: {}", host.name, answer.trim());
        return Err(OperationError::new(why).into());
    }
    Ok(())
}

async fn has_content(
    remote: &RemoteHost,
    path: &str,
    content: Option<&Secret<Vec<u8>>>,
) -> Result<bool, OperationError> {
    let now = remote.read(path).await;
    let now = now.map_err(|error| OperationError::from_host_io(&remote.name, error))?;
    Ok(now.as_ref().map(Secret::expose) == content.map(Secret::expose))
}

/// Returns an update that gives the manifest a new revision, so that the kubelet restarts the pod.
async fn touch_manifest(remote: &RemoteHost, path: &str) -> Result<FileUpdate, OperationError> {
    let files = host_files::files(remote, &[path]).await?;
    let before = files.get(path).map_or(&[][..], |file| file.bytes.expose());
    let pod = settings::require_document(before, &format!("{}: {path}", remote.name))?;
    let mut text = settings::format_document(&pod::with_new_revision(pod, before));
    if has_stamp(before) {
        text = add_stamp(&text);
    }
    Ok(FileUpdate::new(
        path,
        files.get(path),
        Some(text.as_bytes()),
    ))
}

/// Restarts the stopped static pods of the control plane. The controller manager and the scheduler
/// exit while their API server is down, and the kubelet doubles its back-off each time, up to five
/// minutes. A new pod starts at once.
async fn end_backoff(cx: &RunContext, remote: &RemoteHost) -> Result<(), OperationError> {
    let machine = read_machine(remote).await?;
    let mut files = Vec::new();
    for state in control_plane::list_stopped(&machine) {
        if let ComponentSupervisor::StaticPod(path) = &state.supervisor {
            files.push(touch_manifest(remote, path).await?);
        }
    }
    if files.is_empty() {
        return Ok(());
    }

    let pending = PendingChange::begin(cx, remote).await?;
    pending.install(&files, &[], &[]).await?;
    pending.commit().await
}

/// Returns the state files of the kubelet's CPU and memory managers if the update resets them, and
/// otherwise an empty list.
fn list_state_files(update: &ComponentUpdate, state: &ComponentState) -> Vec<String> {
    let resets = update.kind == ComponentKind::Kubelet
        && update.changes.iter().any(rules::resets_resource_managers);
    if !resets {
        return Vec::new();
    }

    let dir = state.config.flag("root-dir").unwrap_or(KUBELET_DIR);
    let names = ["cpu_manager_state", "memory_manager_state"].into_iter();
    names.map(|name| format!("{dir}/{name}")).collect()
}

impl SettingsChange {
    fn updates_of(&self, host: &str) -> &[ComponentUpdate] {
        self.updates.get(host).map_or(&[], Vec::as_slice)
    }

    async fn change_node(
        &self,
        rollout: &RollingContext,
        target: &RollingTarget,
    ) -> Result<(), OperationError> {
        let cx = &rollout.cx;
        let host = &target.host;
        let note_rolled_back = || {
            self.rolled_back
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(host.clone());
        };
        let remote = cx.site.host(host).await?;
        let node = ChangedNode {
            cx,
            kube: cx.kube().await?,
            remote: &remote,
            name: &target.name,
        };

        let prepare = async {
            let watches = self.begin_watches(node).await?;
            Ok((watches, PendingChange::begin(cx, &remote).await?))
        };
        let (watches, pending) = prepare
            .await
            .inspect_err(|_: &OperationError| note_rolled_back())?;

        let result = tokio::select! {
            result = Box::pin(self.install_and_verify(rollout, node, &pending, &watches)) => result,
            never = pending.keep_alive() => match never {},
        };
        let has_restarted_api = || {
            watches.iter().any(|(watch, _)| {
                watch.has_new_files.load(Ordering::Relaxed)
                    && [ComponentKind::Etcd, ComponentKind::ApiServer].contains(&watch.before.kind)
            })
        };
        let Err(why) = result else {
            return if has_restarted_api() {
                end_backoff(cx, &remote).await
            } else {
                Ok(())
            };
        };

        let mut failed = Vec::new();
        for (watch, _) in watches
            .iter()
            .filter(|(watch, _)| watch.has_new_files.load(Ordering::Relaxed))
        {
            failed.extend(watch.find_new_process().await);
        }
        if let Err(second) = pending.revert().await {
            return Err(why.hint(format!("{host} puts its old files back by itself within a minute; kopsrun couldn't: {second}")));
        }

        for (watch, _) in watches.iter().filter(|(_, worked)| *worked) {
            let on_timeout = |second| {
                why.clone().hint(format!(
                    "{} has its old files back, but doesn't work yet: {second}",
                    watch.describe()
                ))
            };
            let what = format!("{}, with its old settings", watch.describe());
            let probe = async || {
                Ok(match watch.probe().await {
                    Ok(pid) if failed.contains(&pid) => Err("it has not restarted yet".to_owned()),
                    other => other,
                })
            };
            cx.wait()
                .uninterruptible()
                .until(&what, PAUSE, START_LIMIT, probe, on_timeout)
                .await?;
        }

        note_rolled_back();
        if has_restarted_api() && end_backoff(cx, &remote).await.is_ok() {
            let wait = cx.wait().uninterruptible();
            let _seen_by_the_driver =
                supervise::wait_until_stable(&cx.site, host, PAUSE * 60, wait).await;
            // The kubelet may have killed an API server while etcd was down.
            let _seen_by_the_driver =
                node::api::wait_for_apiserver(&cx.site, host, PAUSE * 60, wait).await;
        }
        Err(why.hint(format!("{host} has its old settings back")))
    }

    /// Returns a watch for each component that will be restarted, with true if it works now.
    /// Refuses if a file has changed since the plan was made.
    async fn begin_watches<'a>(
        &self,
        node: ChangedNode<'a>,
    ) -> Result<Vec<(ComponentWatch<'a>, bool)>, OperationError> {
        let host = &node.remote.name;
        let machine = read_machine(node.remote).await?;

        let mut watches = Vec::new();
        for update in self.updates_of(host) {
            for file in &update.files {
                if !has_content(node.remote, &file.path, file.before.as_ref()).await? {
                    return Err(OperationError::new(format!(
                        "{host}: {} has changed since the plan was made",
                        file.path
                    )));
                }
            }

            if update.restarts
                && let Some(state) = machine.component(update.kind)
            {
                let watch = ComponentWatch::begin(node, state.clone()).await?;
                let works = watch.probe().await.is_ok();
                watches.push((watch, works));
            }
        }
        Ok(watches)
    }

    /// Installs and verifies one component after the other. A controller manager exits when its API
    /// server restarts, which says nothing about its own settings.
    async fn install_and_verify(
        &self,
        rollout: &RollingContext,
        node: ChangedNode<'_>,
        pending: &PendingChange<'_>,
        watches: &[(ComponentWatch<'_>, bool)],
    ) -> Result<(), OperationError> {
        let limit = rollout.options.ready_timeout.0.min(START_LIMIT);
        // The controllers are tested afterwards only if they work now. Otherwise this change may be
        // their repair, and the leader may be on another node.
        let changes_controllers = watches
            .iter()
            .any(|(watch, _)| watch.before.kind == ComponentKind::ControllerManager);
        let prove_controllers =
            |limit| controllers::prove_deployments(node.kube, limit, node.cx.wait());
        let needs_proof =
            changes_controllers && prove_controllers(controllers::TAKEOVER_LIMIT).await.is_ok();
        if node.cx.stop.is_cancelled() {
            return Err(OperationError::stopped_by_operator());
        }

        let mut started = Vec::new();
        let mut written = BTreeSet::new();
        for update in self.updates_of(&node.remote.name) {
            let mut files = update.files.clone();
            // Two components may read one file.
            files.retain(|file| written.insert(file.path.clone()));
            let Some((watch, _)) = watches
                .iter()
                .find(|(watch, _)| watch.before.kind == update.kind)
            else {
                pending.install(&files, &[], &[]).await?;
                continue;
            };
            if let ComponentSupervisor::StaticPod(path) = &watch.before.supervisor
                && files
                    .iter()
                    .all(|file| file.path != settings_path(update.kind))
            {
                files.push(touch_manifest(node.remote, path).await?);
            }

            watch.has_new_files.store(true, Ordering::Relaxed);
            let unit = watch.before.supervisor.unit();
            pending
                .install(
                    &files,
                    unit.as_slice(),
                    &list_state_files(update, &watch.before),
                )
                .await?;
            if update.kind == ComponentKind::Kubelet {
                self.verify_kubelet(rollout, node, update, watch, limit)
                    .await?;
            }
            started.push((watch, watch.wait_until_working(limit).await?));
        }

        if !started.is_empty() {
            let what = format!("the soak time of {} to end", node.remote.name);
            node.cx.wait().begin(&what).pause(self.soak, "").await?;
        }
        for (watch, pid) in started {
            if watch.wait_until_working(limit).await? != pid {
                return Err(watch.fail("has restarted within the soak time"));
            }
        }

        if needs_proof {
            // This tests the leader, and a node that was changed earlier may have become the leader
            // only now.
            prove_controllers(controllers::PROOF_LIMIT).await.map_err(|why| {
                why.hint("nodes that were changed before keep the new settings: correct the inventory, then run this command again")
            })?;
        }
        pending.commit().await
    }

    async fn verify_kubelet(
        &self,
        rollout: &RollingContext,
        node: ChangedNode<'_>,
        update: &ComponentUpdate,
        watch: &ComponentWatch<'_>,
        limit: Duration,
    ) -> Result<(), OperationError> {
        let ChangedNode {
            cx,
            kube,
            remote,
            name,
        } = node;

        // The old kubelet has exited, so the next heartbeat comes from the new one.
        let wanted = ReadinessConditions {
            heartbeat: kube.heartbeat(name).await?,
            ..ReadinessConditions::default()
        };
        tokio::select! {
            ready = readiness::wait(kube, name, &wanted, limit, cx.wait()) => ready?,
            crash = watch.wait_for_crash() => return Err(crash),
        }

        if update
            .changes
            .iter()
            .any(SettingChange::requests_serving_certificate)
        {
            let address =
                node::address(&cx.site, &remote.name).unwrap_or_else(|| "127.0.0.1".to_owned());
            serving_certificate::approve(cx, kube, remote, name, &address)
                .await
                .map_err(|why| watch.fail(&format!("has no serving certificate: {why}")))?;
        }

        let settings = update.changes.iter().map(|change| &change.setting);
        let wanted = settings
            .map(|setting| (setting.path.clone(), setting.to.clone()))
            .collect();
        let running = running_kubelet::read_running(kube, name).await;
        match running.map(|running| running_kubelet::list_overridden(&running, &wanted)) {
            Some(settings) if settings.is_empty() => {}
            Some(settings) => {
                return Err(watch
                    .fail(&format!("still has {}", settings.join(", ")))
                    .hint("a flag or a drop-in file wins over its configuration file; look at: systemctl cat kubelet"));
            }
            None if watch.was_reachable => {
                let probe = async || Ok(api_requests::reach_kubelet(kube, name).await);
                cx.wait()
                    .until(
                        &watch.describe(),
                        PAUSE,
                        PAUSE * 10,
                        probe,
                        OperationError::new,
                    )
                    .await?;
            }
            None => cx.warn(
                Some(&remote.name),
                "the API server can't ask the kubelet which settings it has".to_owned(),
            ),
        }

        if !self.has_canary.swap(true, Ordering::Relaxed) {
            rollout.verify_pods(&remote.name, limit).await?;
        }
        Ok(())
    }
}

impl NodeChange for SettingsChange {
    fn is_applied<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, bool> {
        Box::pin(async {
            let remote = rollout.cx.site.host(&target.host).await?;
            for file in self
                .updates_of(&target.host)
                .iter()
                .flat_map(|update| &update.files)
            {
                if !has_content(&remote, &file.path, file.after.as_ref()).await? {
                    return Ok(false);
                }
            }
            Ok(!fallback::is_pending(&remote).await?)
        })
    }

    fn apply<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, ()> {
        Box::pin(self.change_node(rollout, target))
    }

    fn list_restarts(&self, host: &str) -> Option<Vec<ComponentKind>> {
        let restarted = self
            .updates_of(host)
            .iter()
            .filter(|update| update.restarts);
        Some(restarted.map(|update| update.kind).collect())
    }

    fn has_rolled_back(&self, host: &str) -> bool {
        self.rolled_back
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .contains(host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_cluster::machine::MachineModel;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    fn restart_kubelet() -> ComponentUpdate {
        ComponentUpdate {
            kind: ComponentKind::Kubelet,
            files: Vec::new(),
            restarts: true,
            changes: Vec::new(),
        }
    }

    #[test]
    fn a_missing_component_is_refused() {
        let cluster = TestCluster::new();
        let mut state = PlantedState::new(&cluster.cx);
        let machine = serde_json::json!(MachineModel::default());
        state.plant_json(&["hosts", "node4", "machine"], machine);

        let text =
            state.refusal(|state| check_components(state.host("node4"), &[restart_kubelet()]));
        assert!(text.contains("node4 has no kubelet"), "{text}");
    }

    #[test]
    fn a_kubelet_with_another_configuration_file_is_refused() {
        let check = |path: &str| {
            let config = ComponentConfig {
                flags: vec![("config".to_owned(), path.to_owned())],
                ..ComponentConfig::default()
            };
            check_kubelet_flags("node4", &config, &restart_kubelet())
        };

        assert!(check(KUBEADM_KUBELET_CONFIG).is_ok());
        let text = check("/etc/kubelet.yaml").expect_err("a refusal").message;
        assert!(
            text.starts_with("node4: the kubelet doesn't read /var/lib"),
            "{text}"
        );
    }
}
