//! Reads what has to be known before machines become nodes. It changes nothing on any host.

use super::join_context::NewNode;
use super::machine_plan::MachinePlan;
use super::plan::MachineFacts;
use super::{ReplacedNode, endpoint_access, node_names};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::{RunContext, StepFailure};
use crate::facts::api_route::endpoint_change::LeavingControlPlane;
use crate::facts::node::kubeconfig;
use crate::facts::template::template_node::TemplateNode;
use crate::facts::urls::url_host;
use crate::facts::{api_route, node};
use crate::steps::inspect_new_machine::{self, NewMachineInspection};
use crate::steps::labels_taints::NodeMarks;
use crate::steps::provisioner::NodeProvisioner;
use crate::steps::route;
use kopsrun_cluster::kube::{KubeClient, Node, is_on, is_ready, machine_id};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;

/// Sets the API server that the new nodes will use, in kopsrun's copy of the template's settings.
pub(super) async fn set_endpoint(
    cx: &RunContext,
    kube: &KubeClient,
    hosts: &[String],
    plane: bool,
    before: Option<&ReplacedNode>,
    peer: &mut TemplateNode,
) -> Result<(), StepFailure> {
    let site = &cx.site;
    let control_plane_hosts = groups::control_plane_hosts(site);
    if let Some(before) =
        before.filter(|old| control_plane_hosts.contains(&old.node) && old.node != peer.remote.name)
    {
        let stays = hosts.contains(&before.node);
        let former = if stays {
            before.former_addresses(cx).await
        } else {
            BTreeSet::new()
        };
        let leaving = LeavingControlPlane {
            host: &before.node,
            former: &former,
        };
        if let Some(change) = route::find_endpoint_change(cx, leaving).await? {
            peer.follow(&change, !stays || !former.is_empty());
        }
    }

    // The kubelet of a control-plane node uses its own API server, a worker the cluster's endpoint.
    if !plane
        && !peer.has_same_role
        && let Some(endpoint) = api_route::cluster_endpoint(kube).await?
        && let Some(own) = kubeconfig::value(&peer.kubeconfig, "server")
    {
        peer.kubeconfig = peer.kubeconfig.replace(&own, &endpoint);
    }
    Ok(())
}

/// Inspects the new machine of `host`. `marks` are the labels and taints that it gets besides
/// those of the inventory.
pub(super) async fn read_machine(
    site: &ClusterSite,
    host: &str,
    all: &[Node],
    peer: &TemplateNode,
    provisioner: &NodeProvisioner,
    marks: &NodeMarks,
) -> Result<(NewNode, MachineFacts), StepFailure> {
    let remote = site.host(host).await?;
    let look = NewMachineInspection::read_from(&remote).await?;
    let marks = marks.clone().with_inventory(site, host);
    let new_node = NewNode {
        host_entries: endpoint_access::find_missing_entries(peer, &remote).await?,
        host: host.to_owned(),
        identity: node_names::of_new_machine(site, &remote, all, peer, provisioner).await?,
        remote,
        inspection: look.clone(),
        plan: MachinePlan::default(),
        is_prepared: AtomicBool::default(),
        // If the labels or taints are invalid, the plan refuses the machine.
        marks: marks.clone().unwrap_or_default(),
    };

    // Refuse a machine that is another node already. Otherwise it would get the advice for a cloned
    // disk, which would reset a healthy node.
    let is_this_machine = |other: &&Node| {
        machine_id(other).take_to_confirm() == Some(&look.id)
            && node::name(other) != new_node.identity.name
            && node::internal_addresses(other)
                .take_to_hold_up()
                .any(|address| address == new_node.identity.address)
    };
    if let Some(other) = all.iter().find(is_this_machine) {
        return Err(StepFailure::new(format!(
            "{} is the address of the node {}",
            new_node.identity.address,
            node::name(other)
        ))
        .hint(format!("correct the address of {host} in the inventory"))
        .hint(format!(
            "if that is right, the node reports a false one: kopsrun remove-node {}",
            node::name(other)
        )));
    }

    let no_api = match kubeconfig::value(&peer.kubeconfig, "server") {
        Some(mut server) => {
            for (name, address) in &new_node.host_entries {
                server = server.replace(
                    &format!("//{name}:"),
                    &format!("//{}:", url_host(&address.to_string())),
                );
            }
            inspect_new_machine::can_reach_api(&new_node.remote, &server)
                .await
                .err()
        }
        None => None,
    };
    let wrong_hostname = match provisioner {
        NodeProvisioner::Binaries => node_names::check_hostname(&new_node, peer).await.err(),
        _ => None,
    };

    let node = node::find(site, all, host);
    let facts = MachineFacts {
        name: new_node.identity.name.clone(),
        is_of_another_cluster: look.is_of_another(&peer.kubeconfig),
        name_is_in_use: node.is_some_and(|node| !is_on(node, &look.id) && is_ready(node)),
        look,
        no_api,
        wrong_setting: marks.err().or(wrong_hostname),
    };
    Ok((new_node, facts))
}
