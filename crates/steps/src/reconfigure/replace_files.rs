//! Replaces files that belong together, such as a certificate and its key, at once, and then
//! restarts the components that read them.
//!
//! The due restarts are recorded in a [`RestartMark`], so the same change can be run again after a
//! kill at any point:
//!
//! - While files are staged, nothing is in place and no mark is set. The next run stages them again.
//! - One script sets the mark and then renames the files. If it ends early, the next run writes the
//!   remaining files, and the mark still names the readers of the others.
//! - From the last rename to the end of the last wait, only the mark shows that work is left. The
//!   next run restarts all programs that it names, some of them for the second time.
//!
//! So a step's check must report work while files differ, and also while its mark is set.

use super::{GateRule, Reconfigure};
use crate::{credentials, supervise};
use futures::future::try_join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentKind, ComponentState, MachineModel};
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::etcd_service::read_instances;
use kopsrun_facts::etcd::events;
use kopsrun_facts::machine::{read_machine, refuse_obstacles};
use kopsrun_facts::node;
use kopsrun_facts::restart_mark::RestartMark;
use kopsrun_step_engine::fan_out::join_hosts;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, RunContext};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// Each directory for CAs that are added to a system, with the program that rebuilds its bundle.
const TRUST_STORES: [(&str, &str); 2] = [
    (
        "/usr/local/share/ca-certificates/",
        "update-ca-certificates",
    ),
    ("/etc/pki/ca-trust/", "update-ca-trust"),
];
/// The time that a restarted kubelet may take to renew its lease.
const KUBELET_LIMIT: Duration = Duration::from_secs(120);
/// The time limit of each wait after a repair.
const REPAIR_LIMIT: Duration = Duration::from_secs(180);

/// The condition of the cluster that a change expects. It decides what the restarts wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartCourse {
    /// The cluster is healthy. etcd, the control plane and the kubelet restart one after the other,
    /// each when the gate allows it. A restarted control plane must then be healthy as a whole.
    Planned,
    /// The cluster may be damaged until all hosts are changed. The gate only warns, and a component
    /// that is not restarted may stay down.
    Repair,
    /// The cluster is down until all hosts are changed, so no restart is waited for.
    ClusterDown,
}

/// One change on one host.
pub struct FileReplacement<'a> {
    pub cx: &'a RunContext,
    pub remote: &'a RemoteHost,
    pub mark: RestartMark,
    /// The phase of the change as one word, or empty if it has no phases. The mark begins with it.
    pub phase: &'a str,
    /// The host's name in Kubernetes.
    pub node: Option<&'a str>,
    pub course: RestartCourse,
}

/// Checks that kopsrun can restart the components `kinds`.
///
/// # Errors
/// One of these components runs, and kopsrun can't restart it.
pub fn check_restarts(
    host: &str,
    machine: &MachineModel,
    kinds: &BTreeSet<ComponentKind>,
) -> Result<(), OperationError> {
    // A kube-proxy from a DaemonSet has no supervisor on the host, and reads no files of the host.
    let kinds: Vec<_> = kinds
        .iter()
        .copied()
        .filter(|kind| *kind != ComponentKind::KubeProxy)
        .collect();
    refuse_obstacles(host, machine.unsupervised_obstacles(&kinds))
}

/// Changes the first host alone, and then a tenth of the hosts at a time. A kubelet's restart stops
/// no pod, but a kubelet that fails makes its node unavailable.
///
/// `before_wave` may refuse to continue. A wave is finished even if one of its hosts fails.
pub async fn change_in_waves(
    hosts: &[String],
    before_wave: impl AsyncFn() -> Result<(), OperationError>,
    change: impl AsyncFn(&str) -> Result<(), OperationError>,
) -> Result<(), OperationError> {
    let (first, others) = hosts.split_at(hosts.len().min(1));
    for wave in std::iter::once(first).chain(others.chunks((hosts.len() / 10).max(1))) {
        before_wave().await?;
        let results = join_hosts(wave.iter().map(|host| Box::pin(change(host))).collect()).await;
        results.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

/// Returns true if a repair restarts this reader of a changed file. A stopped component stays
/// stopped, except for an enabled API server: the old file may be the reason why it is down.
fn is_restarted_in_repair(state: &ComponentState) -> bool {
    state.is_active || (state.kind == ComponentKind::ApiServer && state.is_enabled)
}

impl<'a> FileReplacement<'a> {
    /// Returns a planned change without phases, on a host whose node is unknown.
    pub fn new(cx: &'a RunContext, remote: &'a RemoteHost, mark: RestartMark) -> Self {
        Self {
            cx,
            remote,
            mark,
            phase: "",
            node: None,
            course: RestartCourse::Planned,
        }
    }
}

impl FileReplacement<'_> {
    /// Installs `files`, renaming them in the given order. Then restarts the components `readers`,
    /// and those that an interrupted run has left in the mark.
    pub async fn run(
        &self,
        files: &[FileUpdate],
        readers: BTreeSet<ComponentKind>,
    ) -> Result<(), OperationError> {
        Box::pin(self.run_with_finish(files, readers, async { Ok(()) })).await
    }

    /// Like [`Self::run`], but also awaits `finish` after the restarts. The mark stays until that
    /// has succeeded, so `finish` must be safe to repeat.
    pub(crate) async fn run_with_finish(
        &self,
        files: &[FileUpdate],
        mut readers: BTreeSet<ComponentKind>,
        finish: impl Future<Output = Result<(), OperationError>>,
    ) -> Result<(), OperationError> {
        let due = self.mark.read(self.remote).await?;
        readers.extend(
            ComponentKind::ALL
                .into_iter()
                .filter(|kind| due.iter().any(|word| word == kind.program())),
        );

        let install = Box::pin(self.install(files, &readers, &due));
        match self.course {
            RestartCourse::Planned => {
                install.await?;
                if readers.contains(&ComponentKind::Etcd) {
                    Box::pin(self.restart_etcd()).await?;
                }
                Box::pin(self.restart_kubernetes(&readers)).await?;
            }
            RestartCourse::Repair => Box::pin(self.repair_components(&readers, install)).await?,
            RestartCourse::ClusterDown => {
                install.await?;
                Box::pin(self.restart_without_waiting(&readers)).await?;
            }
        }

        Box::pin(finish).await?;
        Ok(self.remote.remove(self.mark.path()).await?)
    }

    /// Sets the mark, puts the files in place, and updates the system's CA bundle if it is made from
    /// one of them. `due` has the words of the mark that an interrupted run has left.
    async fn install(
        &self,
        files: &[FileUpdate],
        readers: &BTreeSet<ComponentKind>,
        due: &[String],
    ) -> Result<(), OperationError> {
        // Trust store updates are recorded like restarts: once the files are in place, nothing else
        // shows that a bundle is outdated.
        let stores = TRUST_STORES.into_iter().filter(|(directory, program)| {
            due.iter().any(|word| word == program)
                || files.iter().any(|file| file.path.starts_with(directory))
        });
        let updaters: Vec<_> = stores.map(|(_, program)| program).collect();

        if !files.is_empty() {
            let programs = readers.iter().map(|kind| kind.program());
            let programs: Vec<_> = programs.chain(updaters.iter().copied()).collect();
            self.install_files(files, &programs).await?;
        }
        if !updaters.is_empty() {
            let variables = vars([("certificate_trust_updaters", json!(updaters))]);
            self.cx
                .step_file(credentials::STEP_FILE)
                .run(&self.remote.name, "trust", variables)
                .await?;
        }
        Ok(())
    }

    async fn install_files(
        &self,
        files: &[FileUpdate],
        due_programs: &[&str],
    ) -> Result<(), OperationError> {
        let stage = files.iter().map(async |file| {
            let (directory, name) = file.path.rsplit_once('/').unwrap_or_default();
            // Stage under a hidden name, which a kubelet doesn't read as a manifest.
            let staged = format!("{directory}/.{name}.kopsrun");
            if let Some(content) = &file.after {
                let [mode, owner, group] = &file.rights;
                self.remote
                    .write(&staged, content.expose(), [mode, owner, group])
                    .await?;
            }
            Ok::<_, OperationError>([
                file.after.as_ref().map_or(String::new(), |_| staged),
                file.path.clone(),
            ])
        });

        let renames = try_join_all(stage).await?.concat();
        let programs = due_programs.join(" ");
        let variables = vars([
            ("certificate_renames", json!(renames)),
            (
                "certificate_restarts",
                json!(format!("{} {programs}", self.phase)),
            ),
            ("certificate_restarts_file", json!(self.mark.path())),
        ]);
        self.cx
            .step_file(credentials::STEP_FILE)
            .run(&self.remote.name, "replace", variables)
            .await
    }

    /// Awaits `install`, and restarts all of its readers at once.
    async fn repair_components(
        &self,
        readers: &BTreeSet<ComponentKind>,
        install: impl Future<Output = Result<(), OperationError>>,
    ) -> Result<(), OperationError> {
        // Read the components and pass the gate first: a new manifest alone restarts its pod.
        let machine = read_machine(self.remote).await?;
        let stale: Vec<ComponentState> = readers
            .iter()
            .filter_map(|kind| machine.component(*kind))
            .filter(|state| is_restarted_in_repair(state))
            .cloned()
            .collect();

        let node = match self.node {
            Some(name) => Some((self.cx.kube().await?, name)),
            None => None,
        };
        let reconfigure = Reconfigure {
            restarts: stale.iter().map(|state| state.kind).collect(),
            gate: GateRule::Repair,
            limit: REPAIR_LIMIT,
            node,
            ..Reconfigure::new(self.cx, &self.remote.name)
        };
        let change = async { install.await.map(|()| stale) };
        reconfigure.run(change).await
    }

    async fn restart_without_waiting(
        &self,
        readers: &BTreeSet<ComponentKind>,
    ) -> Result<(), OperationError> {
        let mut all = read_machine(self.remote).await?.components;
        all.retain(|state| readers.contains(&state.kind) && state.is_in_use());
        if all.iter().any(|state| !state.is_pod()) {
            supervise::reload_units(self.cx, &self.remote.name).await?;
        }
        // Don't block: the start of etcd's unit completes only when etcd has a quorum.
        for unit in all.iter().filter_map(|state| state.supervisor.unit()) {
            self.remote
                .command(&["systemctl", "restart", "--no-block", "--", unit])
                .await?;
        }
        all.retain(|state| state.is_pod());
        supervise::restart(self.cx, self.remote, &all).await
    }

    async fn restart_etcd(&self) -> Result<(), OperationError> {
        let instances = read_instances(self.remote).await?;
        let of_events = self.cx.with_site(events::select_site(&self.cx.site));
        for (cx, instance) in [
            (self.cx, instances.member.as_ref()),
            (&of_events, events::find_member(&instances)),
        ] {
            if let Some(instance) = instance.filter(|one| one.state.is_in_use()) {
                let reconfigure = Reconfigure {
                    restarts: vec![ComponentKind::Etcd],
                    ..Reconfigure::new(cx, &self.remote.name)
                };
                reconfigure
                    .run(async { Ok(vec![instance.state.clone()]) })
                    .await?;
                reconfigure.wait_for_member(None).await?;
            }
        }
        Ok(())
    }

    /// Restarts the Kubernetes components among `readers`. The kubelet comes last, because it
    /// starts the static pods, and may know only the local API server.
    async fn restart_kubernetes(
        &self,
        readers: &BTreeSet<ComponentKind>,
    ) -> Result<(), OperationError> {
        let cx = self.cx;
        let host = self.remote.name.as_str();
        let select = async |kinds: &[ComponentKind]| {
            let mut all = read_machine(self.remote).await?.components;
            all.retain(|state| {
                kinds.contains(&state.kind) && readers.contains(&state.kind) && state.is_in_use()
            });
            Ok::<_, OperationError>(all)
        };

        let restarts: Vec<_> = select(&ComponentKind::CONTROL_PLANE)
            .await?
            .iter()
            .map(|state| state.kind)
            .collect();
        if !restarts.is_empty() {
            let reconfigure = Reconfigure {
                restarts,
                ..Reconfigure::new(cx, host)
            };
            reconfigure
                .run(select(&ComponentKind::CONTROL_PLANE))
                .await?;
            supervise::start_and_wait(self.remote, supervise::START_LIMIT, cx.wait()).await?;
            supervise::wait_until_stable(&cx.site, host, supervise::START_LIMIT, cx.wait()).await?;
        }

        let of_node = select(&[ComponentKind::Kubelet, ComponentKind::KubeProxy]).await?;
        if !of_node.is_empty()
            && let Some(name) = self.node
        {
            let kube = node::open(&cx.site).await?;
            let reconfigure = Reconfigure {
                node: Some((&kube, name)),
                limit: KUBELET_LIMIT,
                ..Reconfigure::new(cx, host)
            };
            reconfigure.run(async { Ok(of_node) }).await?;
        }
        Ok(())
    }
}
