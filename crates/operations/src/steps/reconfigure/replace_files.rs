//! Replaces files that belong together, such as a certificate and its key, at once, and then
//! restarts the components that read them.
//!
//! The due restarts are recorded on the host before the first rename, so that any later run can
//! finish them.

use super::Reconfigure;
use crate::engine::fan_out::join_hosts;
use crate::engine::tagged_playbook::vars;
use crate::engine::{RunContext, StepFailure};
use crate::facts::configuration::update::FileUpdate;
use crate::facts::etcd::etcd_service::read_instances;
use crate::facts::etcd::events;
use crate::facts::host::{RESTARTS_DUE, read_due_restarts};
use crate::facts::machine::{read_machine, refuse_obstacles};
use crate::facts::node;
use crate::steps::{credentials, supervise};
use futures::future::try_join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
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

/// One change on one host.
pub(crate) struct FileReplacement<'a> {
    pub(crate) cx: &'a RunContext,
    pub(crate) remote: &'a RemoteHost,
    /// The name of the change, as one word. Only this change finishes its due restarts, unless
    /// another change writes files too, which may be their repair.
    pub(crate) name: &'a str,
    /// The host's name in Kubernetes.
    pub(crate) node: Option<&'a str>,
    /// True if the cluster is down until all hosts are changed, so no restart is waited for.
    pub(crate) is_cluster_down: bool,
}

/// Checks that kopsrun can restart the components `kinds`.
///
/// # Errors
/// One of these components runs, and kopsrun can't restart it.
pub(crate) fn check_restarts(
    host: &str,
    machine: &MachineModel,
    kinds: &BTreeSet<ComponentKind>,
) -> Result<(), StepFailure> {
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
pub(crate) async fn change_in_waves(
    hosts: &[String],
    before_wave: impl AsyncFn() -> Result<(), StepFailure>,
    change: impl AsyncFn(&str) -> Result<(), StepFailure>,
) -> Result<(), StepFailure> {
    let (first, others) = hosts.split_at(hosts.len().min(1));
    for wave in std::iter::once(first).chain(others.chunks((hosts.len() / 10).max(1))) {
        before_wave().await?;
        let results = join_hosts(wave.iter().map(|host| Box::pin(change(host))).collect()).await;
        results.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

impl FileReplacement<'_> {
    pub(crate) async fn has_due_restarts(&self) -> Result<bool, StepFailure> {
        Ok(read_due_restarts(self.remote)
            .await?
            .first()
            .is_some_and(|name| name == self.name))
    }

    /// Installs `files`, renaming them in the given order, and restarts the components `readers`.
    pub(crate) async fn run(
        &self,
        files: &[FileUpdate],
        mut readers: BTreeSet<ComponentKind>,
    ) -> Result<(), StepFailure> {
        let due = read_due_restarts(self.remote).await?;
        readers.extend(
            ComponentKind::ALL
                .into_iter()
                .filter(|kind| due.iter().any(|word| word == kind.program())),
        );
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

        if self.is_cluster_down {
            let mut all = read_machine(self.remote).await?.components;
            all.retain(|state| readers.contains(&state.kind) && state.is_in_use());
            // Don't block: the start of etcd's unit completes only when etcd has a quorum.
            for unit in all.iter().filter_map(|state| state.supervisor.unit()) {
                self.remote
                    .command(&["systemctl", "restart", "--no-block", "--", unit])
                    .await?;
            }
            all.retain(|state| state.is_pod());
            supervise::restart(self.cx, self.remote, &all).await?;
        } else {
            if readers.contains(&ComponentKind::Etcd) {
                Box::pin(self.restart_etcd()).await?;
            }
            Box::pin(self.restart_kubernetes(&readers)).await?;
        }

        Ok(self.remote.remove(RESTARTS_DUE).await?)
    }

    async fn install_files(
        &self,
        files: &[FileUpdate],
        due_programs: &[&str],
    ) -> Result<(), StepFailure> {
        let stage = files.iter().map(async |file| {
            let (directory, name) = file.path.rsplit_once('/').unwrap_or_default();
            // Stage under a hidden name, which a kubelet doesn't read as a manifest.
            let staged = format!("{directory}/.{name}.kopsrun");
            if let Some(content) = &file.after {
                let [mode, owner, group] = &file.rights;
                self.remote
                    .write(&staged, content.expose(), [mode, owner, group], false)
                    .await?;
            }
            Ok::<_, StepFailure>([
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
                json!(format!("{} {programs}", self.name)),
            ),
            ("certificate_restarts_file", json!(RESTARTS_DUE)),
        ]);
        self.cx
            .step_file(credentials::STEP_FILE)
            .run(&self.remote.name, "replace", variables)
            .await
    }

    async fn restart_etcd(&self) -> Result<(), StepFailure> {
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
    ) -> Result<(), StepFailure> {
        let cx = self.cx;
        let host = self.remote.name.as_str();
        let select = async |kinds: &[ComponentKind]| {
            let mut all = read_machine(self.remote).await?.components;
            all.retain(|state| {
                kinds.contains(&state.kind) && readers.contains(&state.kind) && state.is_in_use()
            });
            Ok::<_, StepFailure>(all)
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
