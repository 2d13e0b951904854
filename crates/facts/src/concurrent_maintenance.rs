//! Detects other maintenance on the nodes. Two operations at once can cause an outage that neither
//! would cause alone.

use crate::node;
use futures::future::try_join_all;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::{KubeClient, Node, WrittenBy, annotations, cordoned_by, taints};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_options;
use serde_json::Value;

/// The lock of kured, which reboots machines. It is an annotation on kured's DaemonSet, and covers
/// one machine or several.
const KURED: &str = "weave.works/kured-node-lock";
/// The API paths of the DaemonSets in the namespaces where kured is usually installed.
const KURED_LISTS: [&str; 2] = [
    "/apis/apps/v1/namespaces/kube-system/daemonsets",
    "/apis/apps/v1/namespaces/kured/daemonsets",
];
/// The annotation with which Cluster API names the Machine of a node.
const MACHINE: &str = "cluster.x-k8s.io/machine";
/// Cluster API is about to replace the nodes that have this taint.
const OUTDATED: &str = "node.cluster.x-k8s.io/outdated-revision";

/// Returns one sentence for each person or tool that is doing maintenance now. Cordons and the
/// marks of Cluster API are searched on `nodes`.
///
/// A tenant or a kubelet may have written the evidence. So the caller must offer a way to continue
/// anyway, as [`refuse`] does.
pub async fn find_maintenance(
    kube: &KubeClient,
    nodes: &[Node],
) -> Result<Vec<String>, OperationError> {
    Ok(list_maintenance(&read_tools(kube).await?, nodes, ""))
}

/// Returns a sentence for each activity of kured, system-upgrade-controller and Cluster API.
pub async fn read_tools(kube: &KubeClient) -> Result<Vec<String>, OperationError> {
    find_tools_at_work(kube, &["/apis/apps/v1/daemonsets"]).await
}

/// Adds what the nodes show to the sentences of [`read_tools`]. Ignores a cordon on the node `own`,
/// which anybody may have set to prepare this work.
pub fn list_maintenance(tools: &[String], nodes: &[Node], own: &str) -> Vec<String> {
    let mut found = foreign_cordons(nodes.iter().filter(|node| node::name(node) != own));
    found.extend_from_slice(tools);
    found.extend(managed_by_cluster_api(nodes));
    found
}

/// Like [`find_maintenance`], but uses only objects that only an administrator can write. This is
/// for a daemon, which has no operator to ask.
pub async fn find_administrators_maintenance(
    kube: &KubeClient,
) -> Result<Vec<String>, OperationError> {
    find_tools_at_work(kube, &KURED_LISTS).await
}

/// Returns a sentence for each activity of kured, system-upgrade-controller and Cluster API.
///
/// kured is searched in the API paths `daemon_set_lists`. The other tools need no such limit: the
/// default roles of Kubernetes give a tenant no rights to their kinds.
async fn find_tools_at_work(
    kube: &KubeClient,
    daemon_set_lists: &[&str],
) -> Result<Vec<String>, OperationError> {
    let (sets, plans, machines) = tokio::try_join!(
        try_join_all(daemon_set_lists.iter().map(|path| kube.objects(path))),
        kube.objects("/apis/upgrade.cattle.io/v1/plans"),
        kube.objects("/apis/cluster.x-k8s.io/v1beta1/machines"),
    )?;

    let now = Timestamp::now();
    let sets = sets
        .into_iter()
        .filter_map(WrittenBy::use_to_refuse_or_wait)
        .flatten();
    let mut found: Vec<String> = sets.flat_map(|set| restarts(&set, now)).collect();
    found.extend(
        plans
            .trust_as_admin_written()
            .iter()
            .flatten()
            .filter_map(upgrades),
    );
    found.extend(
        machines
            .trust_as_admin_written()
            .iter()
            .flatten()
            .filter_map(machine_deletion),
    );
    Ok(found)
}

/// Refuses if other maintenance is in progress, unless the operator has `agreed` to continue.
pub fn refuse(at_work: &[String], agreed: bool) -> Result<(), OperationError> {
    if agreed || at_work.is_empty() {
        return Ok(());
    }
    let all = at_work.join("; ");
    let failure = OperationError::new(format!("other maintenance may be in progress: {all}"));
    Err(failure.hint(suggest_options(
        "wait until it has finished; or, to continue anyway",
        "--skip-check=other-operators",
    )))
}

fn foreign_cordons<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Vec<String> {
    let by = |node: &Node| {
        let cordon = cordoned_by(node).filter(|cordon| !cordon.ours)?;
        Some(format!("{} is cordoned by {cordon}", node::name(node)))
    };
    nodes.into_iter().filter_map(by).collect()
}

/// Returns a sentence for each lock that kured holds on the DaemonSet `set`.
fn restarts(set: &Value, now: Timestamp) -> Vec<String> {
    let text = set["metadata"]["annotations"][KURED].as_str();
    let Some(text) = text.filter(|text| !text.is_empty()) else {
        return Vec::new();
    };

    let lock: Value = serde_json::from_str(text).unwrap_or_default();
    let single = std::slice::from_ref(&lock);
    let locks = match &lock["locks"] {
        Value::Array(several) => several.as_slice(),
        Value::Null if lock["maxOwners"].is_null() => single,
        _ => &[],
    };

    let held = locks.iter().filter(|lock| !is_over(lock, now));
    let [namespace, name] =
        ["namespace", "name"].map(|key| set["metadata"][key].as_str().unwrap_or_default());
    held.map(|lock| match lock["nodeID"].as_str() {
        Some(node) => format!("kured is rebooting {node}, says the DaemonSet {namespace}/{name}"),
        None => format!("kured holds its lock on the DaemonSet {namespace}/{name}"),
    })
    .collect()
}

/// Returns true if a lock of kured has expired. Its `TTL` is in nanoseconds, and 0 means forever.
fn is_over(lock: &Value, now: Timestamp) -> bool {
    let created = lock["created"].as_str().and_then(|text| text.parse().ok());
    let limit = lock["TTL"].as_i64().filter(|limit| *limit > 0);
    match (created, limit) {
        (Some(created), Some(limit)) => {
            now.duration_since(created) >= SignedDuration::from_nanos(limit)
        }
        _ => false,
    }
}

fn upgrades(plan: &Value) -> Option<String> {
    let on: Vec<&str> = strings(&plan["status"]["applying"]).collect();
    let name = plan["metadata"]["name"].as_str().unwrap_or_default();
    (!on.is_empty()).then(|| {
        format!(
            "system-upgrade-controller is applying its plan {name} to {}",
            on.join(", ")
        )
    })
}

fn machine_deletion(machine: &Value) -> Option<String> {
    machine["metadata"]["deletionTimestamp"].as_str()?;
    let name = machine["metadata"]["name"].as_str().unwrap_or_default();
    Some(format!("Cluster API is deleting the machine {name}"))
}

/// Returns one sentence about the nodes that Cluster API replaces by itself, whatever is done to
/// them. Returns `None` if there are none.
fn managed_by_cluster_api(nodes: &[Node]) -> Option<String> {
    let is_managed = |node: &&Node| {
        annotations(node)
            .use_to_refuse_or_wait()
            .contains_key(MACHINE)
            || taints(node).iter().any(|t| t.key == OUTDATED)
    };
    let names: Vec<&str> = nodes.iter().filter(is_managed).map(node::name).collect();
    let (first, more) = names.split_first()?;
    Some(match more.len() {
        0 => format!("Cluster API manages {first} and replaces it automatically"),
        more => format!(
            "Cluster API manages {first} and {more} others, and replaces them automatically"
        ),
    })
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn kured_is_at_work_while_its_lock_is_held() {
        let now: Timestamp = "2026-12-01T10:00:00Z".parse().expect("a time");
        let set = |lock: &Value| json!({ "metadata": { "namespace": "ops", "name": "kured", "annotations": { KURED: lock.to_string() } } });
        let lock = |node: &str, ttl: i64| json!({ "nodeID": node, "created": "2026-12-01T09:00:00Z", "TTL": ttl });
        let hour = 3_600_000_000_000;

        for (lock, expected) in [
            (lock("node3", 0), vec!["kured is rebooting node3"]),
            (lock("node3", 2 * hour), vec!["kured is rebooting node3"]),
            (lock("node3", hour / 2), vec![]),
            (
                json!({ "maxOwners": 2, "locks": [lock("a", 0), lock("b", hour / 2)] }),
                vec!["kured is rebooting a"],
            ),
            (json!({ "maxOwners": 2, "locks": null }), vec![]),
        ] {
            let expected: Vec<String> = expected
                .iter()
                .map(|text| format!("{text}, says the DaemonSet ops/kured"))
                .collect();
            assert_eq!(restarts(&set(&lock), now), expected, "{lock}");
        }

        assert!(restarts(&json!({ "metadata": {} }), now).is_empty());
        let empty = json!({ "metadata": { "annotations": { KURED: "" } } });
        assert!(restarts(&empty, now).is_empty());
    }

    #[test]
    fn others_are_named() {
        let plan =
            |on: &Value| json!({ "metadata": { "name": "os" }, "status": { "applying": on } });
        assert!(upgrades(&plan(&json!(["node1"]))).is_some_and(|s| s.contains("os to node1")));
        assert_eq!(upgrades(&plan(&json!([]))), None);
        assert_eq!(upgrades(&plan(&Value::Null)), None);

        let mut machine = json!({ "metadata": { "name": "m-1" } });
        assert_eq!(machine_deletion(&machine), None);
        machine["metadata"]["deletionTimestamp"] = json!("2026-12-01T09:00:00Z");
        assert!(machine_deletion(&machine).is_some());

        let node = |name: &str, more: Value| -> Node {
            let mut node = json!({ "metadata": { "name": name }, "spec": {} });
            for (path, value) in more.as_object().expect("an object") {
                node[path] = value.clone();
            }
            serde_json::from_value(node).expect("a node")
        };
        let owned = json!({ "metadata": { "name": "a", "annotations": { MACHINE: "m-1" } } });
        let old =
            json!({ "spec": { "taints": [{ "key": OUTDATED, "effect": "PreferNoSchedule" }] } });
        let cordoned_one = json!({ "spec": { "unschedulable": true } });
        let nodes = [
            node("a", owned),
            node("b", old),
            node("c", cordoned_one),
            node("d", json!({})),
        ];

        assert!(managed_by_cluster_api(&nodes).is_some_and(|s| s.contains("a and 1 others")));
        assert_eq!(managed_by_cluster_api(&nodes[2..]), None);
        assert_eq!(foreign_cordons(&nodes), ["c is cordoned by somebody"]);
        assert!(refuse(&foreign_cordons(&nodes), false).is_err());
        assert!(refuse(&foreign_cordons(&nodes), true).is_ok() && refuse(&[], false).is_ok());
    }
}
