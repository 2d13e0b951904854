//! Removes the old machines from the restored data: their nodes, mirror pods, volume attachments,
//! and the old API endpoint.
//!
//! A node whose name is used again is kept, with its labels, taints, pod CIDR and pods. For the
//! cluster, this looks like a reboot of its machine. The objects of a kept worker stay as they are.

use super::old_addresses::warn_of_old_addresses;
use super::{RebuildContext, provider_ids, text};
use crate::rebuild::kept_workers::to_server_address;
use kopsrun_cluster::kube::{self, ConfigMap, KubeClient, Node};
use kopsrun_facts::node;
use kopsrun_facts::settings::merge_over;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};
use kopsrun_tools::backup::unpacked_set::parse_mapping;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// The ConfigMap in kube-system that marks this step as done. It holds the name of the set, and is
/// written last. No machine joins before that, so all that exists without the mark is old, or
/// belongs to a kept worker.
const MARK: &str = "kopsrun-rebuild";
const PAUSE: Duration = Duration::from_secs(1);
/// The time limit for the mirror pod of etcd. A kubelet retries about once a minute.
const MIRROR_POD_LIMIT: Duration = Duration::from_secs(600);
const CONTROL_PLANE_TAINT: &str = "node-role.kubernetes.io/control-plane";

pub(super) fn step() -> StepDefinition<RebuildContext> {
    StepDefinition::new("forget-old-machines", check, run)
        .title("Remove the old machines from the data")
        .sentence("delete nodes that don't come back, keep labels, taints and pod CIDRs of the others but not their provider IDs, give kube-proxy the API endpoint")
}

async fn check(rebuild_context: &RebuildContext) -> Result<StepCheck, OperationError> {
    let kube = rebuild_context.kube().await?;
    let manifest = &rebuild_context.contents.set.manifest;

    let namespace = kube
        .object("/api/v1/namespaces/kube-system")
        .await?
        .unwrap_or_default();
    let expected = manifest
        .cluster
        .as_ref()
        .and_then(|fingerprint| fingerprint.kube_system_uid.as_deref());
    if expected.is_some_and(|uid| namespace["metadata"]["uid"] != uid) {
        return Ok(StepCheck::Blocked(
            OperationError::new(format!(
                "the API server on {} doesn't serve the data of {}",
                rebuild_context.init_host, manifest.set
            ))
            .hint("remove the flags for etcd's location from kubeadm_cluster_configuration, then reinstall the machines"),
        ));
    }

    let mark = kube.config_map("kube-system", MARK).await?;
    let origin = mark.and_then(|map| map.data?.remove("set"));
    let done = "the data names no lost machine";
    Ok(StepCheck::done_if(
        origin == Some(format_mark(rebuild_context)),
        done,
    ))
}

async fn run(rebuild_context: &RebuildContext) -> Result<(), OperationError> {
    let kube = rebuild_context.kube().await?;
    let pods = &rebuild_context.pods;
    pods.read_objects_early(&rebuild_context.cx, &kube).await;
    provider_ids::create_saved_node(rebuild_context, &kube).await?;
    let nodes = kube.nodes().await?;
    let kept = rebuild_context.list_kept_nodes(&nodes);
    let staying = reset_nodes(rebuild_context, &kube, nodes, &kept).await?;

    let endpoint = format!("https://{}", rebuild_context.spec.endpoint.host_and_port());
    let proxy = "/api/v1/namespaces/kube-system/configmaps/kube-proxy";
    rebuild_context
        .update_object(&kube, proxy, &|map| set_server(map, &endpoint))
        .await?;
    rebuild_context
        .update_object(&kube, proxy, &|map| {
            override_proxy(map, &rebuild_context.spec.proxy_overrides);
        })
        .await?;

    let server = to_server_address(&rebuild_context.spec.endpoint);
    let has_same_endpoint = rebuild_context.contents.cluster.find_server() == Some(server);
    let mut stale = Vec::new();
    let mut keep_stale = |pod: kube::Pod| {
        let Some(node) = kube::node_of(&pod) else {
            return;
        };
        let owner = kube::controller(&pod).unwrap_or_default();
        // kubeadm finds the etcd members by their mirror pods.
        let is_old_mirror = owner.0 == "Node" && node != rebuild_context.init_host.to_lowercase();
        // A kube-proxy pod may already have started with the old endpoint.
        let is_proxy = owner.0 == "DaemonSet" && owner.1 == "kube-proxy";
        let is_stale = if kept.contains(node) {
            is_proxy && !has_same_endpoint
        } else {
            is_old_mirror || is_proxy || !staying.contains(node)
        };
        if is_stale {
            stale.push(pod);
        }
    };
    kube.for_each_pod(None, |pod| keep_stale(pod.use_for_this_object_only()))
        .await?;
    for pod in &stale {
        kube.force_delete_pod(pod).await?;
    }

    let attachments = "/apis/storage.k8s.io/v1/volumeattachments";
    for attachment in kube
        .objects(attachments)
        .await?
        .trust_as_admin_written()
        .unwrap_or_default()
    {
        if kept.contains(text(&attachment["spec"]["nodeName"])) {
            continue;
        }
        rebuild_context
            .delete_object(&format!(
                "{attachments}/{}",
                text(&attachment["metadata"]["name"])
            ))
            .await?;
    }

    warn_of_old_addresses(rebuild_context, &kube).await?;
    if !rebuild_context.keeps_etcd() {
        wait_for_etcd_pod(rebuild_context, &kube).await?;
    }
    write_mark(rebuild_context, &kube).await
}

/// Returns the text of [`MARK`]. An external etcd may have that of an earlier rebuild from the same
/// set, so the text then names the machine too.
fn format_mark(rebuild_context: &RebuildContext) -> String {
    let set = &rebuild_context.contents.set.manifest.set;
    if rebuild_context.keeps_etcd() {
        format!("{set} {}", rebuild_context.init_machine)
    } else {
        set.clone()
    }
}

#[derive(Debug, PartialEq, Eq)]
enum NodeFate {
    Delete,
    /// `takes_pods` is true if the host is a worker, so that the control-plane taint is removed.
    Keep {
        takes_pods: bool,
    },
}

fn decide_fate(spec: &ClusterSpec, node: &Node) -> NodeFate {
    let mut hosts = spec.hosts().into_iter();
    match hosts.find(|host| host.to_lowercase() == node::name(node)) {
        Some(host) if spec.is_control_plane(&host) || !node::is_control_plane(node) => {
            NodeFate::Keep {
                takes_pods: spec.workers.contains(&host),
            }
        }
        _ => NodeFate::Delete,
    }
}

/// Deletes the nodes that do not come back, and resets those of the new machines. Returns the names
/// of the latter. The nodes `kept` are left as they are.
async fn reset_nodes(
    rebuild_context: &RebuildContext,
    kube: &KubeClient,
    nodes: Vec<Node>,
    kept: &BTreeSet<String>,
) -> Result<BTreeSet<String>, OperationError> {
    let mut staying = BTreeSet::from([rebuild_context.init_host.to_lowercase()]);
    for node in nodes {
        let name = node::name(&node);
        if kept.contains(name) {
            warn_of_cordon(rebuild_context, &node);
            continue;
        }

        let NodeFate::Keep { takes_pods } = decide_fate(&rebuild_context.spec, &node) else {
            kube.delete_node(name).await?;
            continue;
        };

        forget_provider_id(rebuild_context, kube, &node).await?;

        let path = format!("/api/v1/nodes/{name}");
        let untaint = |node: &mut Json| {
            if let Some(Json::Array(taints)) = node.pointer_mut("/spec/taints") {
                taints.retain(|taint| !takes_pods || taint["key"] != CONTROL_PLANE_TAINT);
            }
        };
        rebuild_context.update_object(kube, &path, &untaint).await?;

        // Skip the first machine: its kubelet already runs, and reports the status itself.
        if staying.insert(name.to_owned()) {
            rebuild_context
                .update_object(kube, &format!("{path}/status"), &reset_status)
                .await?;
        }

        warn_of_cordon(rebuild_context, &node);
    }
    Ok(staying)
}

/// Takes the provider ID of a lost machine from its node.
async fn forget_provider_id(
    rebuild_context: &RebuildContext,
    kube: &KubeClient,
    node: &Node,
) -> Result<(), OperationError> {
    let Some(id) = kube::provider_id(node).use_for_this_node_only() else {
        return Ok(());
    };
    // An external etcd may have nodes that lost machines have registered after the set.
    let taken = rebuild_context.contents.set.manifest.taken;
    if !rebuild_context.keeps_etcd() && provider_ids::is_created_since(node, taken) {
        return Ok(());
    }
    provider_ids::remove_provider_id(rebuild_context, kube, &json!(node)).await?;

    let name = node::name(node);
    let next = if provider_ids::has_cloud_controller(rebuild_context, name) {
        "it takes no new pods until the cloud controller has given it a new one"
    } else {
        "if the cloud needs one, set spec.providerID of the node"
    };
    let text = format!("{name} no longer has the provider ID {id} of the lost machine; {next}");
    rebuild_context.cx.warn(None, text);
    Ok(())
}

fn warn_of_cordon(rebuild_context: &RebuildContext, node: &Node) {
    if kube::cordoned_by(node).is_some() {
        let name = node::name(node);
        rebuild_context.cx.warn(
            None,
            format!("{name} was cordoned and stays so; to use it: kopsrun node uncordon {name}"),
        );
    }
}

/// Removes the data of the old machine from a node's status, and sets Ready to Unknown. kubeadm
/// refuses to join a machine under the name of a node that is Ready.
fn reset_status(node: &mut Json) {
    let Some(status) = node["status"].as_object_mut() else {
        return;
    };
    for key in ["addresses", "images", "volumesAttached", "volumesInUse"] {
        status.remove(key);
    }

    let conditions = status.get_mut("conditions").and_then(Json::as_array_mut);
    for condition in conditions
        .into_iter()
        .flatten()
        .filter(|condition| condition["type"] == "Ready")
    {
        condition["status"] = json!("Unknown");
        condition["reason"] = json!("NodeStatusUnknown");
        condition["message"] = json!("The cluster is being rebuilt.");
    }
}

/// Merges the inventory's overrides into the configuration of kube-proxy. The new machines may not
/// support the settings that it had on the old ones.
fn override_proxy(map: &mut Json, overrides: &Json) {
    if let Some(Json::String(text)) = map.pointer_mut("/data/config.conf")
        && let Ok(before) = parse_mapping(text.as_bytes(), "kube-proxy")
    {
        let mut settings = before.clone();
        merge_over(&mut settings, overrides);
        if settings != before {
            *text = format!("{settings:#}");
        }
    }
}

/// Sets the API server URL in the kubeconfig of the ConfigMap `kube-proxy`.
fn set_server(map: &mut Json, endpoint: &str) {
    let Some(Json::String(kubeconfig)) = map.pointer_mut("/data/kubeconfig.conf") else {
        return;
    };
    let replace = |line: &str| match line.split_once("server:") {
        Some((indent, _)) if indent.trim().is_empty() => format!("{indent}server: {endpoint}\n"),
        _ => line.to_owned(),
    };
    *kubeconfig = kubeconfig.split_inclusive('\n').map(replace).collect();
}

/// Waits until the mirror pod of etcd on the first machine has the new address. Only the kubelet
/// can replace that pod, and a webhook may have delayed it.
async fn wait_for_etcd_pod(
    rebuild_context: &RebuildContext,
    kube: &KubeClient,
) -> Result<(), OperationError> {
    let path = format!(
        "/api/v1/namespaces/kube-system/pods/etcd-{}",
        rebuild_context.init_host.to_lowercase()
    );
    let url = format!("https://{}:", rebuild_context.init_address()?);

    let probe = async || {
        let pod = kube.object(&path).await?.unwrap_or_default();
        let urls =
            &pod["metadata"]["annotations"]["kubeadm.kubernetes.io/etcd.advertise-client-urls"];
        let is_done = text(urls).contains(&url);
        Ok(if is_done { Ok(()) } else { Err(String::new()) })
    };
    let on_timeout = |_| {
        OperationError::new(format!(
            "the kubelet on {} has not registered the etcd pod",
            rebuild_context.init_host
        ))
        .hint("check the log on the machine: journalctl -u kubelet")
    };

    rebuild_context
        .cx
        .wait()
        .until(
            "the etcd pod to register",
            PAUSE,
            MIRROR_POD_LIMIT,
            probe,
            on_timeout,
        )
        .await
}

async fn write_mark(
    rebuild_context: &RebuildContext,
    kube: &KubeClient,
) -> Result<(), OperationError> {
    // The restored data may contain the mark of an earlier rebuild.
    let earlier = kube.config_map("kube-system", MARK).await?;
    let exists = earlier.is_some();
    let mut map: ConfigMap = earlier.unwrap_or_default();
    map.metadata.namespace = Some("kube-system".to_owned());
    map.metadata.name = Some(MARK.to_owned());
    map.data = Some([("set".to_owned(), format_mark(rebuild_context))].into());

    if exists {
        kube.replace_config_map(&map).await?
    } else {
        kube.create_config_map(&map).await?
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_stays_if_its_name_and_role_come_back() {
        let spec = ClusterSpec::from_variables(&json!({})).expect("a spec");
        let fate = |name: &str, label: &str| {
            let node = json!({ "metadata": { "name": name, "labels": { label: "" } } });
            decide_fate(&spec, &serde_json::from_value(node).expect("a node"))
        };
        assert_eq!(
            fate("cp1", CONTROL_PLANE_TAINT),
            NodeFate::Keep { takes_pods: false }
        );
        assert_eq!(
            fate("cp2", CONTROL_PLANE_TAINT),
            NodeFate::Keep { takes_pods: true }
        );
        assert_eq!(fate("w1", "zone"), NodeFate::Keep { takes_pods: true });
        assert_eq!(fate("w1", CONTROL_PLANE_TAINT), NodeFate::Delete);
        assert_eq!(fate("w2", "zone"), NodeFate::Delete);
    }

    #[test]
    fn kube_proxy_gets_the_endpoint() {
        let map = |server: &str| json!({ "data": { "kubeconfig.conf": format!("- cluster:\n    server: {server}\n  name: default\n") } });
        let mut changed = map("https://10.0.0.1:6443");
        set_server(&mut changed, "https://api:443");
        assert_eq!(changed, map("https://api:443"));
    }
}
