//! Exempts the rebuild from admission webhooks. They are in the restored data before their pods can
//! run, and one that fails closed would reject the nodes that its own pods need.
//!
//! Each webhook therefore gets a match condition for the duration of the rebuild. Workloads are not
//! exempt, so none starts without its sidecar or bypasses a policy.

use super::{RebuildContext, text};
use kopsrun_cluster::kube::{KubeClient, Pod, controller};
use kopsrun_facts::api_extensions::{WEBHOOK_API, WEBHOOK_RESOURCES};
use kopsrun_facts::settings::items;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, StepCheck};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

const CONDITION: &str = "kopsrun.io/rebuild";

pub(super) fn exempt_step() -> StepDefinition<RebuildContext> {
    StepDefinition::new("exempt-from-webhooks", check_exempt, add_conditions)
        .title("Exempt the rebuild from admission webhooks")
        .sentence("until the end, webhooks skip administrators, nodes and system namespaces; other pods wait for their webhooks")
}

pub(super) fn enforce_step() -> StepDefinition<RebuildContext> {
    StepDefinition::new("enforce-webhooks", check_enforced, remove_conditions)
        .title("Enforce admission webhooks again")
        .sentence("remove the exemptions")
}

/// Lists all mutating and validating webhook configurations, each with its API path.
async fn list_configurations(kube: &KubeClient) -> Result<Vec<(String, Json)>, OperationError> {
    let mut all = Vec::new();
    for resource in WEBHOOK_RESOURCES {
        let path = format!("{WEBHOOK_API}/{resource}");
        for object in kube
            .objects(&path)
            .await?
            .trust_as_admin_written()
            .unwrap_or_default()
        {
            all.push((
                format!("{path}/{}", text(&object["metadata"]["name"])),
                object,
            ));
        }
    }
    Ok(all)
}

/// Returns the number of all webhooks, and the number of those that have [`CONDITION`].
async fn count_webhooks(
    rebuild_context: &RebuildContext,
) -> Result<(usize, usize), OperationError> {
    let all = list_configurations(&rebuild_context.kube().await?).await?;
    let webhooks = || {
        all.iter()
            .flat_map(|(_, object)| items(&object["webhooks"]))
    };
    let is_exempt = |webhook: &&Json| {
        items(&webhook["matchConditions"]).any(|condition| condition["name"] == CONDITION)
    };
    Ok((webhooks().count(), webhooks().filter(is_exempt).count()))
}

async fn check_exempt(rebuild_context: &RebuildContext) -> Result<StepCheck, OperationError> {
    let (all, exempt) = count_webhooks(rebuild_context).await?;
    Ok(StepCheck::done_if(exempt == all, count_of(all, "webhook")))
}

async fn check_enforced(rebuild_context: &RebuildContext) -> Result<StepCheck, OperationError> {
    let (all, exempt) = count_webhooks(rebuild_context).await?;
    Ok(StepCheck::done_if(exempt == 0, count_of(all, "webhook")))
}

async fn add_conditions(rebuild_context: &RebuildContext) -> Result<(), OperationError> {
    let kube = rebuild_context.kube().await?;
    let all = list_configurations(&kube).await?;

    let mut of_network = BTreeSet::new();
    kube.for_each_pod(None, |pod| {
        of_network.extend(find_network_namespace(pod.use_with_cross_check()));
    })
    .await?;
    let webhooks = all
        .iter()
        .flat_map(|(_, object)| items(&object["webhooks"]));
    let expression = build_expression(&system_namespaces(webhooks, &of_network));

    for (path, _) in &all {
        rebuild_context
            .update_object(&kube, path, &|object| {
                set_condition(object, Some(&expression));
            })
            .await?;
    }
    Ok(())
}

async fn remove_conditions(rebuild_context: &RebuildContext) -> Result<(), OperationError> {
    let kube = rebuild_context.kube().await?;
    for (path, _) in list_configurations(&kube).await? {
        rebuild_context
            .update_object(&kube, &path, &|object| set_condition(object, None))
            .await?;
    }
    Ok(())
}

/// Returns the namespace of a pod that may belong to the network add-on: a DaemonSet pod on the
/// host network. Returns `None` for other pods.
///
/// Pods are examined, not DaemonSets: a tenant can create such a DaemonSet, but admission rejects
/// its pods.
fn find_network_namespace(pod: Pod) -> Option<String> {
    let is_daemon = controller(&pod).is_some_and(|(kind, _)| kind == "DaemonSet");
    if is_daemon && pod.spec?.host_network? {
        pod.metadata.namespace
    } else {
        None
    }
}

/// Returns the exempt namespaces: those of Kubernetes itself, those of the webhooks' services, and
/// those that may contain the network add-on.
fn system_namespaces<'a>(
    webhooks: impl Iterator<Item = &'a Json>,
    of_network: &'a BTreeSet<String>,
) -> BTreeSet<&'a str> {
    let of_webhooks =
        webhooks.filter_map(|webhook| webhook["clientConfig"]["service"]["namespace"].as_str());
    let of_kubernetes = ["kube-system", "kube-public", "kube-node-lease"];
    of_webhooks
        .chain(of_network.iter().map(String::as_str))
        .chain(of_kubernetes)
        .collect()
}

/// Builds the CEL expression of the match condition. The webhook is called if it is true.
///
/// Kubernetes controllers use service accounts of kube-system. Such accounts are exempt only for
/// some requests, so that the workload pods that controllers create still go through the webhooks.
fn build_expression(namespaces: &BTreeSet<&str>) -> String {
    let namespaces = json!(namespaces);
    format!(
        "!(has(request.namespace) && request.namespace in {namespaces} \
         || request.userInfo.groups.exists(g, g in ['system:masters', 'kubeadm:cluster-admins', 'system:nodes', 'system:bootstrappers']) \
         || request.userInfo.username in ['system:kube-controller-manager', 'system:kube-scheduler'] \
         || {namespaces}.exists(n, request.userInfo.username.startsWith('system:serviceaccount:' + n + ':')) \
         && (!has(request.namespace) || request.namespace == '' || request.operation == 'DELETE' \
         || has(request.subResource) && request.subResource == 'status' \
         || request.resource.resource in ['endpoints', 'endpointslices', 'events', 'leases']))"
    )
}

/// Sets [`CONDITION`] on all webhooks of a configuration, or removes it if `expression` is `None`.
fn set_condition(configuration: &mut Json, expression: Option<&str>) {
    let webhooks = configuration
        .get_mut("webhooks")
        .and_then(Json::as_array_mut);
    for webhook in webhooks.into_iter().flatten() {
        let before: Vec<_> = items(&webhook["matchConditions"]).cloned().collect();
        let mut conditions = before.clone();
        conditions.retain(|condition| condition["name"] != CONDITION);
        conditions.extend(expression.map(|text| json!({ "name": CONDITION, "expression": text })));
        if conditions != before {
            webhook["matchConditions"] = conditions.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operators_conditions_outlive_the_exemption() {
        let before = json!({ "webhooks": [{ "matchConditions": [{ "name": "own", "expression": "true" }] }] });
        let mut object = before.clone();
        for _ in 0..2 {
            set_condition(&mut object, Some("false"));
            assert_eq!(items(&object["webhooks"][0]["matchConditions"]).count(), 2);
        }
        set_condition(&mut object, None);
        assert_eq!(object, before);
    }

    #[test]
    fn only_webhooks_and_host_networks_make_a_system_namespace() {
        let webhook = json!({ "clientConfig": { "service": { "namespace": "policy" } } });
        let find = |namespace: &str, is_on_host: bool| {
            let owner = json!({ "apiVersion": "apps/v1", "kind": "DaemonSet", "name": "a", "uid": "1", "controller": true });
            let pod = json!({ "metadata": { "namespace": namespace, "ownerReferences": [owner] }, "spec": { "hostNetwork": is_on_host, "containers": [] } });
            find_network_namespace(serde_json::from_value(pod).expect("a pod"))
        };
        let of_network = [find("cni", true), find("shop", false)]
            .into_iter()
            .flatten()
            .collect();
        let exempt = system_namespaces([&webhook].into_iter(), &of_network);
        assert!(exempt.contains("policy") && exempt.contains("cni") && !exempt.contains("shop"));
    }
}
