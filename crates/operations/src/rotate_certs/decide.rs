//! Decides from the state of the cluster whether its keys may be changed. No I/O.

use super::context::RotateContext;
use super::select_keys::{SelectedKeys, select_keys};
use super::{RotateCertsFindings, RotateCertsOptions, RotationGoal, restart_pods};
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_cluster::kube::Node;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::certs::host_credentials::HostCredentials;
use kopsrun_facts::node;
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, PlanImpact, PlanPart, RunContext, groups};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

pub(super) fn decide(
    cx: &RunContext,
    options: &RotateCertsOptions,
    state: &ClusterState,
) -> PlanResult<RotateCertsFindings> {
    let keys = select_keys(options, &cx.site, state)?;
    let servers = keys.servers.clone();
    let rotation = build_context(cx, options, keys, state)?;
    let mut notes = rotation.check_keys(&servers)?;

    let is_commit_begun = rotation.is_commit_begun(&servers);
    let is_commit_due = options.goal == RotationGoal::Commit && !is_commit_begun;
    let dependents = rotation.check_hosts(is_commit_due, state);
    PlanChecks::default()
        .and(&dependents)
        .and(&rotation.check_health(is_commit_due, state))
        .and(&rotation.check_backup(state))
        .finish()?;

    let mut dependents = dependents?;
    let mut restarts = PlanPart::default();
    let drops_keys = matches!(options.goal, RotationGoal::Commit | RotationGoal::Back);
    if rotation.has_kubernetes && options.goal != RotationGoal::Extend {
        if drops_keys {
            dependents.extend(rotation.list_cluster_dependents(state)?);
        }
        if options.restart_pods {
            restarts = restart_pods::plan_restarts(&rotation, state)?;
        }
    }

    notes.extend(describe_downtime(&rotation));
    if drops_keys {
        notes.extend(dependents);
        let leaves = options.goal.name_keys().1;
        notes.push(PlanImpact::Lost.describe(format!("every kubeconfig, certificate and token from the {leaves} keys stops working, also outside the cluster")));
        notes.extend(rotation.describe_bootstrap_tokens(state)?);
    }

    Ok(RotateCertsFindings {
        rotation: Arc::new(rotation),
        notes,
        restarts,
        is_commit_begun,
    })
}

/// Returns the context of the steps. Refuses a cluster that is down, unless a CA has expired.
fn build_context(
    cx: &RunContext,
    options: &RotateCertsOptions,
    keys: SelectedKeys<'_>,
    state: &ClusterState,
) -> PlanResult<RotateContext> {
    let site = &cx.site;
    // After an expiry the cluster may still be up: perhaps only the front proxy CA has expired, or
    // only the copy on the last host.
    let serving = list_serving_nodes(keys.has_kubernetes, state);
    let is_cluster_down = keys.has_expired && serving.clone().attempt()?.is_err();
    let mut nodes = BTreeMap::new();
    if !is_cluster_down {
        let all = serving?;
        nodes = state.compute_once(&["nodes_by_host"], || node::map_all_hosts(site, all))?;
    }

    Ok(RotateContext {
        // The clients of the plan have certificates that the steps replace.
        cx: cx.with_new_clients(),
        options: options.clone(),
        supplied: keys.supplied,
        servers: keys.servers.iter().map(|host| host.name.clone()).collect(),
        workers: keys.workers,
        hosts_by_name: map_hosts_by_name(site, &nodes),
        nodes,
        has_kubernetes: keys.has_kubernetes,
        is_cluster_down,
        api_names: list_api_names(&keys.servers),
        state: Mutex::new(Arc::new(keys.rotation)),
        proof: OnceLock::new(),
    })
}

/// Returns the nodes, or none without Kubernetes. Refuses if etcd or Kubernetes doesn't serve.
fn list_serving_nodes(has_kubernetes: bool, state: &ClusterState) -> PlanResult<&[Node]> {
    let etcd = state.etcd();
    let nodes = if has_kubernetes {
        state.nodes()
    } else {
        Ok(&[][..])
    };

    if etcd?.stale {
        let failure = OperationError::new("etcd has no quorum");
        return Err(failure
            .hint(suggest_command("find the cause", "kopsrun doctor"))
            .into());
    }
    nodes
}

/// Returns a note if the cluster is down, or will pause during the run.
fn describe_downtime(rotation: &RotateContext) -> Option<String> {
    let site = &rotation.cx.site;
    if rotation.is_cluster_down {
        Some(
            "a CA has expired, so all hosts are changed first, and health is checked at the end"
                .to_owned(),
        )
    } else if groups::control_plane_hosts(site).len() == 1 || groups::etcd_hosts(site).len() == 1 {
        Some(PlanImpact::Downtime.describe(
            "the API pauses at each restart of the only control-plane node or etcd member",
        ))
    } else {
        None
    }
}

fn list_api_names(servers: &[&HostCredentials]) -> Vec<String> {
    let files = servers
        .iter()
        .filter_map(|host| host.find_by_flag(ComponentKind::ApiServer, "tls-cert-file"));
    files
        .filter_map(|(_, file)| CertificateInfo::read(file.found.bytes.expose()))
        .flat_map(|info| info.sans)
        .collect()
}

/// Returns a map from each name and address of a node, in lower case, to its host. `nodes` maps
/// hosts to the names of their nodes.
fn map_hosts_by_name(
    site: &ClusterSite,
    nodes: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut hosts = BTreeMap::new();
    for (host, node) in nodes {
        for name in [node.clone()].into_iter().chain(node::address(site, host)) {
            hosts.insert(name.to_lowercase(), host.clone());
        }
    }
    hosts
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
