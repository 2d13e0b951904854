//! Finds the webhooks that reject the pods of their own backend. No I/O.
//!
//! Unlike `rebuild`, the restore doesn't exempt those pods itself. Tenants use this cluster, and a
//! killed run would leave the hole in their admission policy open.

use super::checks::format_list_path;
use super::decide::{ObjectDecisions, PlannedObject};
use super::pods::{has_all_pods, list_awaited};
use kopsrun_facts::api_extensions::{
    WEBHOOK_API, WEBHOOK_RESOURCES, is_selected, rejects_pod_while_down,
};
use kopsrun_facts::settings::{items, to_text};
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::hint::quote_value;
use kopsrun_tools::backup::stored_objects::select::NAMESPACES;
use serde_json::{Value as Json, json};

/// Returns lines that name each such webhook of the live cluster, and say how to get past it.
pub(super) fn describe_deadlocks(
    decisions: &ObjectDecisions,
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let mut workloads = list_awaited(decisions);
    workloads.retain(|workload| {
        let live = workload.live.as_ref();
        live.is_none_or(|live| !has_all_pods(&workload.stored.key.resource, live))
    });
    if workloads.is_empty() {
        return Ok(Vec::new());
    }

    let paths = WEBHOOK_RESOURCES.map(|kind| format!("{WEBHOOK_API}/{kind}"));
    let lists = collect_all(paths.iter().map(|path| state.objects_at(path)))?;
    let mut lines = Vec::new();
    for (kind, configurations) in WEBHOOK_RESOURCES.iter().zip(lists) {
        for configuration in configurations {
            let name = format!("{kind}/{}", to_text(&configuration["metadata"]["name"]));
            for webhook in items(&configuration["webhooks"]) {
                if let Some(backend) = find_blocked_backend(webhook, &workloads, decisions, state)?
                {
                    lines.extend(describe_deadlock(&name, webhook, backend));
                }
            }
        }
    }
    Ok(lines)
}

/// Returns the workload that serves the webhook and whose pods need it, or `None` if there is none.
fn find_blocked_backend<'a>(
    webhook: &Json,
    workloads: &[&'a PlannedObject],
    decisions: &ObjectDecisions,
    state: &ClusterState,
) -> PlanResult<Option<&'a PlannedObject>> {
    let reference = &webhook["clientConfig"]["service"];
    let namespace = reference["namespace"].as_str().unwrap_or_default();
    let name = reference["name"].as_str().unwrap_or_default();
    let find_planned = |resource: &str, namespace: Option<&str>, name: &str| {
        let planned = decisions.objects.iter().find(|object| {
            let key = &object.stored.key;
            key.resource == resource && key.namespace.as_deref() == namespace && key.name == name
        })?;
        Some(planned.live.as_ref().unwrap_or(&planned.manifest))
    };
    let Some(container) = find_planned(NAMESPACES, None, namespace) else {
        return Ok(None);
    };

    let service = match find_planned("services", Some(namespace), name) {
        Some(service) => Some(service),
        None => state
            .objects_at(&format_list_path("/api/v1", "services", namespace))?
            .iter()
            .find(|service| service["metadata"]["name"] == name),
    };
    let Some(selector) = service.and_then(|service| service["spec"].get("selector")) else {
        return Ok(None);
    };

    let selector = json!({ "matchLabels": selector });
    Ok(workloads.iter().copied().find(|workload| {
        let labels = &workload.manifest["spec"]["template"]["metadata"]["labels"];
        workload.stored.key.namespace.as_deref() == Some(namespace)
            && is_selected(&selector, labels)
            && rejects_pod_while_down(webhook, &container["metadata"]["labels"], labels)
    }))
}

fn describe_deadlock(configuration: &str, webhook: &Json, backend: &PlannedObject) -> [String; 3] {
    let name = to_text(&webhook["name"]);
    let format_patch = |policy: &str| {
        let patch = json!({ "webhooks": [{ "name": name, "failurePolicy": policy }] });
        let patch = quote_value(&patch);
        format!("kubectl patch {} -p {patch}", quote_value(configuration))
    };
    let exception = match items(&webhook["matchConditions"]).next() {
        Some(_) => ", unless its matchConditions exempt them",
        None => "",
    };

    [
        format!(
            "the webhook {name} fails closed, and BLOCKS the pods of its own backend {}{exception}",
            backend.stored.key
        ),
        format!(
            "to admit ALL pods unchecked while that webhook is down: {}",
            format_patch("Ignore")
        ),
        format!("as soon as its pods are Ready: {}", format_patch("Fail")),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore_objects::RestoreObjectsOptions;
    use crate::restore_objects::tests::make_object;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use std::collections::BTreeSet;

    /// Returns the lines for a restored namespace with a webhook's backend, and this field in the
    /// webhook.
    fn describe_with(field: &str, value: Json) -> Vec<String> {
        let labels = json!({ "app": "gate" });
        let template = json!({ "metadata": { "labels": labels } });
        let mut all = vec![
            make_object("Namespace", "shop", json!({}), None),
            make_object(
                "Service",
                "gate",
                json!({ "spec": { "selector": labels } }),
                None,
            ),
            make_object(
                "Deployment",
                "gate",
                json!({ "spec": { "template": template } }),
                None,
            ),
        ];
        all[0].0.key.namespace = None;
        let options = RestoreObjectsOptions::default();
        let decisions = ObjectDecisions::new(all, &options, &BTreeSet::new());

        let mut webhook = json!({
            "name": "gate.example.org",
            "clientConfig": { "service": { "namespace": "shop", "name": "gate" } },
            "rules": [{ "operations": ["CREATE"], "apiGroups": [""], "resources": ["pods"] }],
        });
        webhook[field] = value;
        let configuration = json!({ "metadata": { "name": "gate" }, "webhooks": [webhook] });

        let cluster = TestCluster::new();
        let mut state = PlantedState::new(&cluster.cx);
        for (kind, list) in WEBHOOK_RESOURCES
            .iter()
            .zip([Vec::new(), vec![configuration]])
        {
            let path = format!("/apis/admissionregistration.k8s.io/v1/{kind}");
            state.plant(&["objects_at", &path], list);
        }
        state.result(|state| describe_deadlocks(&decisions, state))
    }

    #[test]
    fn a_webhook_is_named_only_if_it_rejects_its_own_pods() {
        let lines = describe_with("failurePolicy", json!("Fail"));
        assert!(lines[0].ends_with("deployments/gate -n shop"), "{lines:?}");

        let others = json!({ "matchLabels": { "checked": "yes" } });
        assert!(describe_with("failurePolicy", json!("Ignore")).is_empty());
        assert!(describe_with("namespaceSelector", others.clone()).is_empty());
        assert!(describe_with("objectSelector", others).is_empty());
        assert!(describe_with("rules", json!([])).is_empty());
    }
}
