//! Files that belong together, such as a certificate and its key, are replaced at once. Then their readers restart.
//!
//! The host notes the restarts before the first rename, so any later run finishes them.

use super::Reconfigure;
use crate::engine::fan_out::join_hosts;
use crate::engine::tagged_playbook::vars;
use crate::engine::{RunContext, StepFailure};
use crate::facts::configuration::update::FileUpdate;
use crate::facts::etcd::etcd_service::read_instances;
use crate::facts::etcd::events;
use crate::facts::machine::{read_machine, refuse_obstacles};
use crate::facts::node;
use crate::steps::{credentials, supervise};
use futures::future::try_join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// Has the name of the change, and the programs. A reboot restarts them all, and empties `/run`.
const RESTARTS_DUE: &str = "/run/kopsrun-restarts";
/// Where a system keeps the CAs that were added to it, and the program that makes its bundle from them.
const TRUST_STORES: [(&str, &str); 2] = [
    (
        "/usr/local/share/ca-certificates/",
        "update-ca-certificates",
    ),
    ("/etc/pki/ca-trust/", "update-ca-trust"),
];
/// How long a restarted kubelet may take to renew its lease.
const KUBELET_LIMIT: Duration = Duration::from_secs(120);

/// One change on one host.
pub(crate) struct FileReplacement<'a> {
    pub(crate) cx: &'a RunContext,
    pub(crate) remote: &'a RemoteHost,
    /// One word. Only this change finishes its restarts, unless another writes files too: that may be their repair.
    pub(crate) name: &'a str,
    /// The host's name in Kubernetes.
    pub(crate) node: Option<&'a str>,
    /// The cluster is down until all hosts are changed, so nothing is waited for.
    pub(crate) is_cluster_down: bool,
}

/// The name of the change that waits for restarts, and their programs. Empty: none does.
pub(crate) async fn read_due_restarts(remote: &RemoteHost) -> Result<Vec<String>, StepFailure> {
    let note = remote
        .read(RESTARTS_DUE)
        .await
        .map_err(|error| StepFailure::from_host_io(&remote.name, error))?;
    let text = note.map(|note| String::from_utf8_lossy(note.expose()).into_owned());
    Ok(text
        .unwrap_or_default()
        .split_whitespace()
        .map(str::to_owned)
        .collect())
}

/// # Errors
/// One of these components runs, and kopsrun can't restart it.
pub(crate) fn check_restarts(
    host: &str,
    machine: &MachineModel,
    kinds: &BTreeSet<ComponentKind>,
) -> Result<(), StepFailure> {
    // That of a DaemonSet has no supervisor on the host, and reads none of its files.
    let kinds = kinds
        .iter()
        .copied()
        .filter(|kind| *kind != ComponentKind::KubeProxy);
    refuse_obstacles(host, machine.unsupervised_obstacles(&Vec::from_iter(kinds)))
}

/// The first host alone, then a tenth at a time. A kubelet's restart stops no pod, but one that fails takes its node away.
/// `before_wave` may refuse to go on. A wave is finished also where one of its hosts fails.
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

    /// `files` are renamed in their order.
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
        // They are noted like restarts: once the files are in place, nothing else shows that a bundle is old.
        let stores = TRUST_STORES.into_iter().filter(|(directory, program)| {
            due.iter().any(|word| word == program)
                || files.iter().any(|file| file.path.starts_with(directory))
        });
        let updaters = Vec::from_iter(stores.map(|(_, program)| program));
        if !files.is_empty() {
            let programs = readers.iter().map(|kind| kind.program());
            let programs = Vec::from_iter(programs.chain(updaters.iter().copied()));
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
            all.retain(|one| readers.contains(&one.kind) && one.is_in_use());
            // The start of etcd's unit ends only when it has a quorum.
            for unit in all.iter().filter_map(|one| one.supervisor.unit()) {
                self.remote
                    .command(&["systemctl", "restart", "--no-block", "--", unit])
                    .await?;
            }
            all.retain(|one| one.is_pod());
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
            // A kubelet takes no hidden file for a manifest.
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

    /// The kubelet comes last: it starts the static pods, and may know no other API server than the one beside it.
    async fn restart_kubernetes(
        &self,
        readers: &BTreeSet<ComponentKind>,
    ) -> Result<(), StepFailure> {
        let (cx, host) = (self.cx, self.remote.name.as_str());
        let select = async |kinds: &[ComponentKind]| {
            let mut all = read_machine(self.remote).await?.components;
            all.retain(|one| {
                kinds.contains(&one.kind) && readers.contains(&one.kind) && one.is_in_use()
            });
            Ok::<_, StepFailure>(all)
        };
        let restarts = Vec::from_iter(
            select(&ComponentKind::CONTROL_PLANE)
                .await?
                .iter()
                .map(|one| one.kind),
        );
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
        if let Some(name) = self.node.filter(|_| !of_node.is_empty()) {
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
