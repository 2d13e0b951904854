//! Replaces the address of a leaving control-plane node by that of a node that stays: in the
//! kubeconfigs on all nodes, and in the ConfigMaps that new nodes and kube-proxy read. The step has
//! no undo, because the new address works as well as the old one did.

use super::STEP_FILE;
use crate::engine::host_files;
use crate::engine::step::StepDefinition;
use crate::engine::tagged_playbook::vars;
use crate::engine::{RunContext, SharedStep, StepCheck, StepFailure};
use crate::facts::api_route::endpoint_change::EndpointChange;
use crate::facts::api_route::{
    CHANGED_KUBECONFIGS, NodeRoute, is_ready, list_kubeconfigs, read_all,
};
use crate::facts::machine::read_machine;
use crate::facts::node::{self};
use crate::facts::urls::url_host;
use crate::steps::reconfigure::Reconfigure;
use kopsrun_cluster::kube::ConfigMap;
use kopsrun_cluster::machine::{ComponentKind, ComponentState};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const CONFIG_MAPS: [(&str, &str); 3] = [
    ("kube-system", "kubeadm-config"),
    ("kube-system", "kube-proxy"),
    ("kube-public", "cluster-info"),
];
/// The annotation on kube-proxy's ConfigMap from its change until the pods have been restarted.
const RESTART_DUE: &str = "kopsrun.io/restart-due";
/// The maximum time that a restarted kubelet may take to renew its lease.
const RESTART_LIMIT: Duration = Duration::from_secs(120);

/// Returns true if the component reads the kubeconfig at `path`. A kubeconfig that is only named in
/// a configuration file is recognized by its usual name, such as `scheduler.conf`.
pub(crate) fn reads_kubeconfig(component: &ComponentState, path: &str) -> bool {
    let name = component.kind.program().trim_start_matches("kube-");
    component.kubeconfig().as_deref() == Some(path)
        || component.kind != ComponentKind::Etcd && path.ends_with(&format!("{name}.conf"))
}

pub(crate) struct EndpointMove {
    pub(crate) cx: RunContext,
    pub(crate) leaving: String,
    /// The address of the replacement host. It may be the same as the old address.
    pub(crate) successor: Option<String>,
    pub(crate) change: EndpointChange,
}

pub(crate) fn step(handover: &Arc<EndpointMove>) -> SharedStep {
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
    async fn stale_map(&self) -> Result<Option<(ConfigMap, bool)>, StepFailure> {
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

    async fn move_node(&self, route: &NodeRoute, node: Option<&str>) -> Result<(), StepFailure> {
        let remote = &self.cx.site.host(&route.host).await?;
        let new = &self.change.new;
        if let Some((host, port)) = &route.kubelet
            && self.change.old.contains(host)
            && !is_ready(remote, new, *port).await
        {
            return Err(StepFailure::new(format!(
                "{} can't reach the API server at {new}, port {port}; its kubeconfigs are unchanged",
                remote.name
            ))
            .hint("open that port for the node in the firewall"));
        }

        let kube = self.cx.kube().await?;
        let reconfigure = Reconfigure {
            limit: RESTART_LIMIT,
            node: node.map(|node| (kube, node)),
            ..Reconfigure::new(&self.cx, &remote.name)
        };
        reconfigure.run(self.rewrite_kubeconfigs(route)).await?;
        Ok(remote.remove(CHANGED_KUBECONFIGS).await?)
    }

    /// Rewrites the node's kubeconfigs. Returns the components that read a file which this run or
    /// an earlier one has changed.
    async fn rewrite_kubeconfigs(
        &self,
        route: &NodeRoute,
    ) -> Result<Vec<ComponentState>, StepFailure> {
        let remote = &self.cx.site.host(&route.host).await?;
        let escape = |host: &String| url_host(host).replace('[', r"\[").replace('.', r"\.");
        let old: Vec<_> = self.change.old.iter().map(escape).collect();
        let machine = read_machine(remote).await?;
        let variables = vars([
            ("route_kubeconfigs", json!(list_kubeconfigs(&machine))),
            ("route_old_servers", json!(old.join("|"))),
            ("route_new_server", json!(url_host(&self.change.new))),
            ("route_changed_list", json!(CHANGED_KUBECONFIGS)),
        ]);
        self.cx
            .step_file(STEP_FILE)
            .run(&remote.name, "kubeconfigs", variables)
            .await?;

        let changed = host_files::files(remote, &[CHANGED_KUBECONFIGS]).await?;
        let changed: String = changed
            .values()
            .map(|file| String::from_utf8_lossy(file.bytes.expose()))
            .collect();
        let is_changed = |path: &str| changed.lines().any(|line| line == path);
        let kubelet = machine
            .kubelet_unit()
            .filter(|unit| unit.is_active && is_changed(&route.kubeconfig));

        let mut readers = machine.components.clone();
        readers.retain(|component| match component.kind {
            ComponentKind::Kubelet => {
                kubelet.is_some_and(|unit| component.supervisor.unit() == Some(&unit.name))
            }
            _ => {
                component.is_active
                    && changed
                        .lines()
                        .any(|path| reads_kubeconfig(component, path))
            }
        });
        Ok(readers)
    }
}

async fn check(handover: &EndpointMove) -> Result<StepCheck, StepFailure> {
    let is_done = handover.stale_map().await?.is_none() && handover.stale_nodes().await.is_empty();
    let done = format!("no reachable client uses {}", handover.leaving);
    Ok(StepCheck::done_if(is_done, done))
}

async fn run(handover: &EndpointMove) -> Result<(), StepFailure> {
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
