//! Sets the labels and taints of the nodes, and verifies that the cluster works.

use crate::create::create_context::{CreateContext, PlannedNode, finish_all};
use crate::probe_pod::PodProbe;
use crate::readiness;
use kopsrun_cluster::kube::{KubeClient, Pod, node_of, pod_is_ready};
use kopsrun_facts::etcd::status;
use kopsrun_facts::node::api;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep, StepCheck};
use std::sync::Arc;

const STEP: &str = "verify-cluster";
const DNS_DEPLOYMENT: &str = "/apis/apps/v1/namespaces/kube-system/deployments/coredns";

pub(super) fn label_step(creation: &Arc<CreateContext>) -> SharedStep {
    StepDefinition::new("label-nodes", check_labels, set_labels)
        .title("Set labels and taints")
        .sentence("wait until every node has registered, and set `node_labels` and `node_taints`")
        .bind_context(creation)
}

async fn check_labels(creation: &CreateContext) -> Result<StepCheck, OperationError> {
    let nodes = creation.open_kube().await?.nodes().await?;
    let has_marks = |planned: &PlannedNode| {
        let mut named = nodes
            .iter()
            .filter(|node| kopsrun_facts::node::name(node) == planned.registration.name);
        named.any(|node| planned.marks.are_on(node))
    };
    Ok(StepCheck::done_if(
        creation.nodes.iter().all(has_marks),
        "all nodes have theirs",
    ))
}

async fn set_labels(creation: &CreateContext) -> Result<(), OperationError> {
    let kube = creation.open_kube().await?;
    let updates = creation.nodes.iter().map(async |node| {
        let name = &node.registration.name;
        let probe = async || {
            let registered = kube.node(name).await.ok().flatten();
            Ok(registered
                .map(drop)
                .ok_or_else(|| "it has not registered".to_owned()))
        };
        creation
            .wait_until(&format!("the node {name}"), probe)
            .await?;
        node.marks.put_on(&kube, name).await
    });
    finish_all(updates).await
}

pub(super) fn step(creation: &Arc<CreateContext>) -> SharedStep {
    StepDefinition::new(STEP, check_verified, verify_cluster)
        .title("Verify the cluster")
        .sentence("wait for all nodes, API servers and etcd members; a test pod on each node resolves a name and reaches another node")
        .bind_context(creation)
}

async fn check_verified(creation: &CreateContext) -> Result<StepCheck, OperationError> {
    let state = creation.read_state(creation.init_node()).await?;
    Ok(StepCheck::done_if(
        state.is_verified(),
        "all nodes are Ready",
    ))
}

async fn verify_cluster(creation: &CreateContext) -> Result<(), OperationError> {
    let kube = creation.open_kube().await?;
    finish_all(
        creation
            .nodes
            .iter()
            .map(|node| wait_for_node(creation, &kube, node)),
    )
    .await?;
    // An API server is ready only if its external etcd answers.
    if !creation.mark.keeps_etcd {
        creation
            .wait_until("etcd", || check_members(creation))
            .await?;
    }

    if let Some(dns) = kube.object(DNS_DEPLOYMENT).await? {
        // The pods on kept workers must keep running.
        if creation.kept_count == 0 {
            spread_dns(creation, &kube).await?;
        }
        wait_for_dns(
            creation,
            &kube,
            dns["spec"]["replicas"].as_u64().unwrap_or(1),
        )
        .await?;
    }

    let probe = PodProbe {
        cx: &creation.cx,
        wait: creation.cx.wait(),
        kube: &kube,
    };
    // Only a restored cluster may have policies that forbid the test pod.
    let must_work = (!creation.has_seed()).then_some(true);
    finish_all(
        creation
            .nodes
            .iter()
            .map(|node| probe.verify_node(&node.host, creation.patience, must_work)),
    )
    .await?;

    creation.record_stage("verified", "").await
}

async fn wait_for_node(
    creation: &CreateContext,
    kube: &KubeClient,
    node: &PlannedNode,
) -> Result<(), OperationError> {
    let name = &node.registration.name;
    let wanted = readiness::ReadinessConditions::default();
    let ready = readiness::wait(kube, name, &wanted, creation.patience, creation.cx.wait()).await;
    ready.map_err(|why| why.hint("check that the network add-on uses the range of `kube_pods_subnet`, and that its images can be pulled"))?;

    if node.registration.is_control_plane {
        api::wait_for_apiserver(
            &creation.cx.site,
            &node.host,
            creation.patience,
            creation.cx.wait(),
        )
        .await?;
    }
    Ok(())
}

/// Checks that etcd has one healthy voter for each control-plane node, and no other member. The
/// inner error says why not.
async fn check_members(creation: &CreateContext) -> Result<Result<(), String>, OperationError> {
    let mut remotes = Vec::new();
    for node in creation.control_plane_hosts() {
        remotes.push(creation.connect_node(node).await?);
    }

    let view = status::open_through(&remotes).await?.cluster_view().await;
    Ok(view.map_err(|error| error.to_string()).and_then(|view| {
        let healthy = view
            .members
            .iter()
            .filter(|state| state.healthy() && !state.member.learner);
        match (healthy.count(), view.members.len()) {
            (healthy, all) if healthy == all && all == remotes.len() => Ok(()),
            (healthy, all) => Err(format!(
                "{healthy} of its {all} members are healthy voters, and the inventory has {}",
                remotes.len()
            )),
        }
    }))
}

async fn list_dns_pods(kube: &KubeClient) -> Result<Vec<Pod>, String> {
    let mut pods = kube
        .system_pods("k8s-app=kube-dns")
        .await
        .map_err(|error| error.to_string())?;
    pods.retain(|pod| {
        pod.metadata.deletion_timestamp.is_none()
            && pod.metadata.namespace.as_deref() == Some("kube-system")
    });
    Ok(pods)
}

/// Evicts one DNS pod if all run on the same node; its successor prefers another node. They all
/// start on the node that is Ready first, and would fail together with it.
async fn spread_dns(creation: &CreateContext, kube: &KubeClient) -> Result<(), OperationError> {
    if let Ok([first, rest @ ..]) = list_dns_pods(kube).await.as_deref()
        && !rest.is_empty()
        && creation.nodes.len() > 1
        && node_of(first).is_some()
        && rest.iter().all(|pod| node_of(pod) == node_of(first))
    {
        kube.evict(first, None).await?;
    }
    Ok(())
}

async fn wait_for_dns(
    creation: &CreateContext,
    kube: &KubeClient,
    replicas: u64,
) -> Result<(), OperationError> {
    // A restored cluster may have fewer nodes than its replicas need.
    let wanted = if creation.has_seed() {
        replicas.min(1)
    } else {
        replicas
    };
    let probe = async || {
        Ok(list_dns_pods(kube).await.and_then(|pods| {
            match pods.iter().filter(|pod| pod_is_ready(pod)).count() as u64 {
                ready if ready >= wanted => Ok(()),
                ready => Err(format!("{ready} of its {replicas} pods are Ready")),
            }
        }))
    };
    creation.wait_until("CoreDNS", probe).await
}
