//! Before a control-plane node leaves, whatever names its address gets that of one that stays: kubeconfigs on all nodes, and the
//! ConfigMaps from which new nodes and kube-proxy learn it. Nothing is undone: the new address is as good as the old one was.

use super::STEP_FILE;
use super::virtual_address;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::host_files;
use crate::engine::step::StepDefinition;
use crate::engine::tagged_playbook::vars;
use crate::engine::{PlanPart, RunContext, SharedStep, StepCheck, StepFailure};
use crate::facts::api_route::endpoint_change::{EndpointChange, LeavingPlane};
use crate::facts::api_route::{
    CHANGED_KUBECONFIGS, NodeRoute, cluster_endpoint, is_ready, list_kubeconfigs, read_all,
};
use crate::facts::machine::read_machine;
use crate::facts::node::{self, api};
use crate::facts::urls::{host_and_port, url_host};
use crate::steps::reconfigure::{GateRule, Reconfigure};
use kopsrun_cluster::kube::{self, ConfigMap, KubeClient};
use kopsrun_cluster::machine::{ComponentKind, ComponentState};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const CONFIG_MAPS: [(&str, &str); 3] = [
    ("kube-system", "kubeadm-config"),
    ("kube-system", "kube-proxy"),
    ("kube-public", "cluster-info"),
];
/// On kube-proxy's ConfigMap from its change until its pods were restarted.
const RESTART_DUE: &str = "kopsrun.io/restart-due";
/// Pause and limit for a restarted kubelet to renew its lease.
const HEARTBEAT: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(120));

/// A kubeconfig that only a configuration file names is known by its usual name, such as `scheduler.conf`.
fn reads_kubeconfig(component: &ComponentState, path: &str) -> bool {
    let name = component.kind.program().trim_start_matches("kube-");
    component.kubeconfig().as_deref() == Some(path)
        || component.kind != ComponentKind::Etcd && path.ends_with(&format!("{name}.conf"))
}

struct EndpointMove {
    cx: RunContext,
    kube: KubeClient,
    leaving: String,
    /// The address of the host that comes instead.
    successor: Option<String>,
    change: EndpointChange,
}

/// What people have to change when a control-plane node leaves or comes, and the steps that change the rest.
///
/// # Errors
/// A node would lose the last address that it knows.
pub(crate) async fn build_steps(
    cx: &RunContext,
    kube: &KubeClient,
    (leaving, coming): (Option<LeavingPlane<'_>>, Option<&str>),
) -> Result<PlanPart, StepFailure> {
    let (routes, closed) = read_all(&cx.site, leaving.map(|plane| plane.host)).await;
    let mut notes = Vec::new();
    let successor = coming.and_then(|host| node::address(&cx.site, host));
    let old = leaving
        .map(|plane| plane.names(&cx.site))
        .unwrap_or_default();
    let gone = leaving.and_then(|plane| {
        let former = plane.former.first().cloned();
        former.or_else(|| node::address(&cx.site, plane.host))
    });
    for balancer in foreign_balancers(&cx.site, &routes, &old) {
        if let Some(address) = &gone {
            notes.push(format!(
                "remove {address} from {balancer} yourself, or with --before-node"
            ));
        }
        if let Some(address) = &successor {
            notes.push(format!(
                "add {address} to {balancer} yourself, or with --after-node"
            ));
        }
    }
    let Some(plane) = leaving else {
        return Ok(PlanPart::from_notes(notes));
    };
    let (leaving, change) = (plane.host, EndpointChange::away_from(&cx.site, plane).await);
    if let Some(why) = cut_off(&cx.site, kube, plane, &routes, change.is_some()).await? {
        // With an API server that is dead, nobody has anything left to lose.
        if api::answers(&cx.site, leaving).await {
            return Err(why);
        }
        notes.push(format!("{}: {}", why.message, why.hints.join("; ")));
    }
    if !closed.is_empty() {
        notes.push(format!(
            "these unreachable hosts may keep using the address of {leaving}: {}",
            closed.join(", ")
        ));
    }
    let step = change.map(|change| build_step(cx, kube, (leaving, successor), change));
    let hand_over = if plane.former.is_empty() {
        virtual_address::step(cx, leaving, routes).await?
    } else {
        // The machine that has its name is the successor.
        None
    };
    Ok(PlanPart::from_notes(notes)
        .ends_with(hand_over)
        .ends_with(step))
}

/// `successor`: the address of the host that comes instead, which may be the same.
pub(crate) fn build_step(
    cx: &RunContext,
    kube: &KubeClient,
    (leaving, successor): (&str, Option<String>),
    change: EndpointChange,
) -> SharedStep {
    let sentence = format!(
        "change kubeconfigs and ConfigMaps from {leaving} to {}, one node at a time",
        change.new
    );
    let handover = EndpointMove {
        cx: cx.clone(),
        kube: kube.clone(),
        leaving: leaving.to_owned(),
        successor,
        change,
    };
    StepDefinition::new("api-endpoint", check, run)
        .title(format!("Move API clients off {leaving}"))
        .sentence(sentence)
        .bind_context(&Arc::new(handover))
}

/// Those that nodes use and kopsrun can't change. An `old` name of the node that leaves is none.
fn foreign_balancers(
    site: &ClusterSite,
    routes: &[NodeRoute],
    old: &BTreeSet<String>,
) -> Vec<String> {
    let mut balancers = Vec::new();
    if (routes.iter()).any(|route| route.is_external(site) && !route.targets.is_subset(old)) {
        balancers.push("the external load balancer".to_owned());
    }
    let hosts: Vec<&str> = routes
        .iter()
        .filter(|route| route.has_unknown_balancer(site))
        .map(|route| route.remote.name.as_str())
        .collect();
    if !hosts.is_empty() {
        balancers.push(format!("the local load balancer on {}", hosts.join(", ")));
    }
    balancers
}

/// Who would be left without an API server.
async fn cut_off(
    site: &ClusterSite,
    kube: &KubeClient,
    plane: LeavingPlane<'_>,
    routes: &[NodeRoute],
    can_move: bool,
) -> Result<Option<StepFailure>, StepFailure> {
    let (leaving, old) = (plane.host, plane.names(site));
    if node::address(site, leaving).is_none() && routes.iter().any(|route| route.is_external(site))
    {
        return Ok(Some(
            StepFailure::new(format!(
                "nodes may depend on {leaving}, but its IP address is not in the inventory"
            ))
            .hint("set `ip` for all control-plane nodes"),
        ));
    }
    for route in routes.iter().filter(|route| !route.has_balancer) {
        let Some((host, _)) = &route.kubelet else {
            continue;
        };
        let only = StepFailure::new(format!(
            "{} reaches the API server only at {host}, which is {leaving}",
            route.remote.name
        ));
        if old.contains(host) && !can_move {
            return Ok(Some(
                only.hint("first add a control-plane node: kopsrun add-node NODE"),
            ));
        }
        if !old.contains(host) && !route.targets.is_empty() && route.targets.is_subset(&old) {
            return Ok(Some(only.hint(format!(
                "make {host} resolve to another control-plane node"
            ))));
        }
    }
    let endpoint = cluster_endpoint(kube).await?;
    if !endpoint
        .as_deref()
        .and_then(host_and_port)
        .is_some_and(|(host, _)| old.contains(&host))
        || routes.iter().any(|route| route.has_balancer)
    {
        return Ok(None);
    }
    let nodes = kube.nodes().await?;
    let hosts = routes
        .iter()
        .map(|route| route.remote.name.as_str())
        .chain([leaving]);
    let read: BTreeSet<&str> = hosts
        .filter_map(|host| node::find(site, &nodes, host))
        .map(node::name)
        .collect();
    let unread = nodes
        .iter()
        .filter(|node| kube::is_ready(node))
        .map(node::name)
        .find(|name| !read.contains(name));
    Ok(unread.map(|name| {
        StepFailure::new(format!(
            "{leaving} is the cluster's API endpoint, and kopsrun can't update the kubeconfig on {name}"
        ))
        .hint(format!(
            "add {name} to the group kube_node, and make it reachable over SSH"
        ))
    }))
}

impl EndpointMove {
    async fn stale_nodes(&self) -> Vec<NodeRoute> {
        let (mut routes, _) = read_all(&self.cx.site, Some(&self.leaving)).await;
        routes.retain(|route| route.restart_due || !route.servers.is_disjoint(&self.change.old));
        routes
    }

    /// The next ConfigMap that needs work, as it should be, and whether that is a change.
    async fn stale_map(&self) -> Result<Option<(ConfigMap, bool)>, StepFailure> {
        for (namespace, name) in CONFIG_MAPS {
            let Some(mut map) = self.kube.config_map(namespace, name).await? else {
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
        let (remote, new) = (&route.remote, &self.change.new);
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
        // None of the readers is etcd or an API server, so there is nothing to wait for at the gate.
        let reconfigure = Reconfigure {
            cx: &self.cx,
            host: &remote.name,
            restarts: Vec::new(),
            gate: GateRule::Repair,
            limit: HEARTBEAT.1,
            wait: self.cx.wait(),
        };
        let mut has_kubelet = false;
        let change = async {
            let readers = self.rewrite_kubeconfigs(route).await?;
            has_kubelet = readers.iter().any(|one| one.kind == ComponentKind::Kubelet);
            Ok(readers)
        };
        reconfigure.run(change).await?;
        remote.remove(CHANGED_KUBECONFIGS).await?;
        if let Some(node) = node.filter(|_| has_kubelet) {
            let before = self.kube.heartbeat(node).await?;
            let look = async || {
                Ok((self.kube.heartbeat(node).await? != before)
                    .then_some(())
                    .ok_or(String::new()))
            };
            let late = |_| {
                StepFailure::new(format!(
                    "the kubelet on {node} sends no heartbeat after the switch to the API server at {new}"
                ))
                .hint("check the log on the node: journalctl -u kubelet")
            };
            self.cx
                .wait()
                .until(&format!("a heartbeat of {node}"), HEARTBEAT, look, late)
                .await?;
        }
        Ok(())
    }

    /// Returns the components that read a file which this run or an earlier one has changed.
    async fn rewrite_kubeconfigs(
        &self,
        route: &NodeRoute,
    ) -> Result<Vec<ComponentState>, StepFailure> {
        let remote = &route.remote;
        let escape = |host: &String| url_host(host).replace('[', r"\[").replace('.', r"\.");
        let old = Vec::from_iter(self.change.old.iter().map(escape));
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
        let changed = String::from_iter(
            changed
                .values()
                .map(|file| String::from_utf8_lossy(file.bytes.expose())),
        );
        let is_changed = |path: &str| changed.lines().any(|line| line == path);
        let kubelet = machine
            .kubelet_unit()
            .filter(|unit| unit.is_active && is_changed(&route.kubeconfig));
        let mut readers = machine.components.clone();
        readers.retain(|one| match one.kind {
            ComponentKind::Kubelet => {
                kubelet.is_some_and(|unit| one.supervisor.unit() == Some(&unit.name))
            }
            _ => one.is_active && changed.lines().any(|path| reads_kubeconfig(one, path)),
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
    let nodes = handover.kube.nodes().await?;
    for route in handover.stale_nodes().await {
        let node = node::find(&handover.cx.site, &nodes, &route.remote.name);
        handover.move_node(&route, node.map(node::name)).await?;
    }
    // More rounds than maps: a write that meets another one is tried again.
    for _ in 0..CONFIG_MAPS.len() * 4 {
        let Some((map, changed)) = handover.stale_map().await? else {
            break;
        };
        if !changed {
            handover
                .kube
                .restart_daemon_set("kube-system", "kube-proxy")
                .await?;
        }
        handover.kube.replace_config_map(&map).await?;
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
