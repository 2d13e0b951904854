//! Replaces the address of a leaving control-plane node by that of a node that stays: in the
//! kubeconfigs on all nodes, and in the ConfigMaps that new nodes and kube-proxy read. The step has
//! no undo, because the new address works as well as the old one did.

use crate::kube_proxy::RESTART_DUE;
use crate::reconfigure::replace_files::{FileReplacement, RestartCourse};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::ConfigMap;
use kopsrun_cluster::machine::layout::{KUBE_DIR, ROOT_KUBECONFIG};
use kopsrun_cluster::machine::{ComponentKind, ComponentState, MachineModel};
use kopsrun_facts::address_mentions::read_mentioning_files;
use kopsrun_facts::api_route::endpoint_change::EndpointChange;
use kopsrun_facts::api_route::{NodeRoute, is_ready, list_kubeconfigs, read_all};
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::host::{list_matching, resolve_paths};
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::node::{self};
use kopsrun_facts::restart_mark::RestartMark;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, RunContext, SharedStep, StepCheck};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const CONFIG_MAPS: [(&str, &str); 3] = [
    ("kube-system", "kubeadm-config"),
    ("kube-system", "kube-proxy"),
    ("kube-public", "cluster-info"),
];

/// Returns true if the component reads the kubeconfig at `path`. A kubeconfig that is only named in
/// a configuration file is recognized by its usual name, such as `scheduler.conf`.
pub fn reads_kubeconfig(component: &ComponentState, path: &str) -> bool {
    let name = component.kind.program().trim_start_matches("kube-");
    component.kubeconfig().as_deref() == Some(path)
        || component.kind != ComponentKind::Etcd && path.ends_with(&format!("{name}.conf"))
}

/// Returns the components that read the kubeconfig at `path`. The kubelet counts only for its own
/// file, not for `bootstrap-kubelet.conf`.
fn list_readers(machine: &MachineModel, path: &str) -> Vec<ComponentKind> {
    let is_reader = |component: &&ComponentState| match component.kind {
        ComponentKind::Kubelet => path == machine.kubelet_kubeconfig(),
        _ => reads_kubeconfig(component, path),
    };
    let readers = machine.components.iter().filter(is_reader);
    readers.map(|component| component.kind).collect()
}

/// Returns the paths at which the node may have a kubeconfig.
pub async fn list_kubeconfig_paths(
    remote: &RemoteHost,
    machine: &MachineModel,
) -> Result<Vec<String>, OperationError> {
    let mut paths = list_kubeconfigs(machine);
    paths.push(ROOT_KUBECONFIG.to_owned());
    paths.extend(list_matching(remote, KUBE_DIR, "*.conf").await?);
    Ok(paths)
}

pub struct EndpointMove {
    pub cx: RunContext,
    pub leaving: String,
    /// The address of the replacement host. It may be the same as the old address.
    pub successor: Option<String>,
    pub change: EndpointChange,
}

pub fn step(handover: &Arc<EndpointMove>) -> SharedStep {
    let leaving = &handover.leaving;
    let new = &handover.change.new;
    StepDefinition::new("api-endpoint", check, run)
        .title(format!("Move API clients off {leaving}"))
        .sentence(format!(
            "change kubeconfigs and ConfigMaps from {leaving} to {new}, one node at a time"
        ))
        .bind_context(handover)
}

impl EndpointMove {
    async fn stale_nodes(&self) -> Vec<NodeRoute> {
        let (mut routes, _) = read_all(&self.cx.site, Some(&self.leaving)).await;
        routes.retain(|route| route.restart_due || !route.servers.is_disjoint(&self.change.old));
        routes
    }

    /// Returns the next ConfigMap to write, with its new content, or `None` if all are done. The
    /// flag is true if the data changed, and false if only the restart of kube-proxy is due.
    async fn stale_map(&self) -> Result<Option<(ConfigMap, bool)>, OperationError> {
        for (namespace, name) in CONFIG_MAPS {
            let Some(mut map) = self.cx.kube().await?.config_map(namespace, name).await? else {
                continue;
            };

            let before = map.data.clone();
            for (_, text) in map.data.iter_mut().flatten() {
                *text = self
                    .change
                    .with_etcd_member(&self.change.apply(text), self.successor.as_deref());
            }
            let changed = map.data != before;

            let notes = map.metadata.annotations.get_or_insert_default();
            if changed && name == "kube-proxy" {
                notes.insert(RESTART_DUE.to_owned(), "true".to_owned());
            }
            if changed || notes.remove(RESTART_DUE).is_some() {
                return Ok(Some((map, changed)));
            }
        }
        Ok(None)
    }

    async fn move_node(&self, route: &NodeRoute, node: Option<&str>) -> Result<(), OperationError> {
        let remote = &self.cx.site.host(&route.host).await?;
        let new = &self.change.new;
        if let Some((host, port)) = &route.kubelet
            && self.change.old.contains(host)
            && !is_ready(remote, new, *port).await
        {
            return Err(OperationError::new(format!(
                "{} can't reach the API server at {new}, port {port}; its kubeconfigs are unchanged",
                remote.name
            ))
            .hint("open that port for the node in the firewall"));
        }

        let machine = read_machine(remote).await?;
        let paths = list_kubeconfig_paths(remote, &machine).await?;
        let kubeconfigs = resolve_paths(remote, paths).await?;
        let updates = self.list_updates(remote, &kubeconfigs).await?;
        let mut readers = BTreeSet::new();
        for (path, resolved) in &kubeconfigs {
            if updates.iter().any(|update| update.path == *resolved) {
                readers.extend(list_readers(&machine, path));
            }
        }

        let replacement = FileReplacement {
            node,
            course: RestartCourse::Repair,
            ..FileReplacement::new(&self.cx, remote, RestartMark::LeavingEndpoint)
        };
        replacement.run(&updates, readers).await
    }

    /// Returns an update for each file that has the leaving node as its server. `kubeconfigs` is a
    /// result of [`resolve_paths`].
    async fn list_updates(
        &self,
        remote: &RemoteHost,
        kubeconfigs: &BTreeMap<String, String>,
    ) -> Result<Vec<FileUpdate>, OperationError> {
        let files = read_mentioning_files(remote, kubeconfigs.values(), &self.change.old).await?;
        let updates = files.iter().filter_map(|(path, file)| {
            let text = self.change.apply(str::from_utf8(file.bytes.expose()).ok()?);
            FileUpdate::if_needed(path, Some(file), Some(text.as_bytes()))
        });
        Ok(updates.collect())
    }
}

async fn check(handover: &EndpointMove) -> Result<StepCheck, OperationError> {
    let is_done = handover.stale_map().await?.is_none() && handover.stale_nodes().await.is_empty();
    let done = format!("no reachable client uses {}", handover.leaving);
    Ok(StepCheck::done_if(is_done, done))
}

async fn run(handover: &EndpointMove) -> Result<(), OperationError> {
    let kube = handover.cx.kube().await?;
    let nodes = kube.nodes().await?;
    for route in handover.stale_nodes().await {
        let node = node::find(&handover.cx.site, &nodes, &route.host);
        handover.move_node(&route, node.map(node::name)).await?;
    }

    // Allow more rounds than there are maps, because a write that conflicts is tried again.
    for _ in 0..CONFIG_MAPS.len() * 4 {
        let Some((map, changed)) = handover.stale_map().await? else {
            break;
        };
        if !changed {
            kube.restart_daemon_set("kube-system", "kube-proxy").await?;
        }
        kube.replace_config_map(&map).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_address_that_leaves_is_replaced() {
        let change = EndpointChange {
            old: ["10.0.0.1", "fd00::1", "server"].map(str::to_owned).into(),
            new: "fd00::2".to_owned(),
        };
        for (before, after) in [
            (
                "  server: https://10.0.0.1:6443\n",
                "  server: https://[fd00::2]:6443\n",
            ),
            (
                "server: 'https://server:6443'",
                "server: 'https://[fd00::2]:6443'",
            ),
            (
                "controlPlaneEndpoint: '[fd00::1]:6443'",
                "controlPlaneEndpoint: '[fd00::2]:6443'",
            ),
        ] {
            assert_eq!(change.apply(before), after);
        }

        let others = "server: https://10.0.0.11:6443\ncertSANs:\n- 10.0.0.1\n";
        assert_eq!(change.with_etcd_member(&change.apply(others), None), others);

        let members = "- https://10.0.0.1:2379\n- https://[fd00::2]:2379\n";
        assert_eq!(
            change.with_etcd_member(members, None),
            "- https://[fd00::2]:2379\n"
        );
        assert_eq!(
            change.with_etcd_member(members, Some("10.0.0.6")),
            members.replace(".1:", ".6:")
        );
    }
}
