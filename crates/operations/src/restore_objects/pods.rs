//! Waits for the pods of the restored workloads, and finds out why some have none.

use super::ObjectRestore;
use super::checks::format_list_path;
use super::decide::{ObjectAction, ObjectDecisions, PlannedObject};
use kopsrun_backup::snapshot::history::ObjectKey;
use kopsrun_cluster::kube::{KubeClient, Pod, controller, pod_is_ready};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::live_objects::list_objects;
use kopsrun_facts::settings::{items, to_text};
use kopsrun_facts::workloads::{describe_unready_pod, has_finished, is_terminating};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::fan_out::try_join_hosts;
use kopsrun_step_engine::wording::list_some;
use kopsrun_tools::backup::stored_objects::manifest::CreationStage;
use kopsrun_tools::backup::stored_objects::select::CLAIMS;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(1);
const POD_LIMIT: Duration = Duration::from_secs(180);
/// The least time for which blocked workloads are given the chance to recover.
const BLOCKED_LIMIT: Duration = Duration::from_secs(15);
/// The reasons of a waiting container that starts only after somebody has repaired something.
const LASTING_REASONS: [&str; 5] = [
    "CreateContainerConfigError",
    "ErrImageNeverPull",
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
];

/// A restored workload that has fewer Ready pods than it wants.
pub(super) struct LackingWorkload {
    pub(super) key: ObjectKey,
    pub(super) reason: String,
    /// True if waiting alone will not give it its pods.
    is_blocked: bool,
}

/// The objects of a namespace that say why its workloads lack pods.
#[derive(Default)]
struct PodEvidence {
    pods: Vec<Json>,
    /// The events about pods that could not be created.
    events: Vec<Json>,
}

/// Returns the workloads whose pods must run in the end. Jobs don't count, because theirs end.
pub(super) fn list_awaited(decisions: &ObjectDecisions) -> Vec<&PlannedObject> {
    let is_awaited = |object: &&PlannedObject| {
        let stored = &object.stored;
        // An equal object with a new UID comes from an earlier run, which may have been killed.
        let is_back = object.action == ObjectAction::Exists
            && object
                .live
                .as_ref()
                .is_some_and(|live| live["metadata"]["uid"] != stored.body["metadata"]["uid"]);

        stored.creation_stage() == CreationStage::Workloads
            && !["jobs", "cronjobs"].contains(&stored.key.resource.as_str())
            && (object.action <= ObjectAction::Finish || is_back)
    };
    decisions.objects.iter().filter(is_awaited).collect()
}

/// Waits for the pods, and returns the workloads that still lack some. Only the first call waits.
pub(super) async fn wait_for_pods(
    restore: &ObjectRestore,
) -> Result<&[LackingWorkload], OperationError> {
    if let Some(lacking) = restore.lacking.get() {
        return Ok(lacking.as_slice());
    }

    let kube = restore.cx.kube().await?;
    let mut left = list_awaited(&restore.decisions);
    let mut wait = restore.cx.wait().begin("the pods");
    let mut last_progress = Duration::ZERO;
    loop {
        let lacking = match find_lacking(kube, &left, &restore.decisions.pending_claims).await {
            Ok(lacking) => lacking,
            Err(why) if wait.duration() > POD_LIMIT => return Err(why),
            Err(why) => {
                wait.pause(PAUSE, &why.message).await?;
                continue;
            }
        };
        if lacking.iter().any(|workload| !workload.is_blocked) {
            last_progress = wait.duration();
        }

        // Controllers double their pauses, so one that has failed for a time may need as long
        // again to notice that a restored webhook has started.
        let limit = POD_LIMIT.min(last_progress * 2 + BLOCKED_LIMIT);
        if lacking.is_empty() || wait.duration() > limit {
            return Ok(restore.lacking.get_or_init(|| lacking).as_slice());
        }

        left.retain(|object| lacking.iter().any(|one| one.key == object.stored.key));
        let names = list_some(lacking.iter().map(|workload| workload.key.to_string()));
        wait.pause(PAUSE, &names).await?;
    }
}

async fn find_lacking(
    kube: &KubeClient,
    workloads: &[&PlannedObject],
    pending_claims: &[ObjectKey],
) -> Result<Vec<LackingWorkload>, OperationError> {
    let paths: Vec<_> = workloads.iter().map(|one| one.object_path()).collect();
    let all = try_join_hosts(paths.iter().map(|path| kube.object(path)).collect()).await?;

    let mut by_namespace = BTreeMap::<&str, PodEvidence>::new();
    let mut lacking = Vec::new();
    for (workload, live) in workloads.iter().zip(all) {
        let key = &workload.stored.key;
        let Some(live) = live else {
            lacking.push(LackingWorkload {
                key: key.clone(),
                reason: "it was deleted again".to_owned(),
                is_blocked: true,
            });
            continue;
        };
        if has_all_pods(&key.resource, &live) {
            continue;
        }

        let namespace = key.namespace.as_deref().unwrap_or_default();
        let evidence = match by_namespace.remove(namespace) {
            Some(evidence) => evidence,
            None => PodEvidence::read(kube, namespace).await?,
        };
        lacking.push(evidence.explain_lack(key, &live, pending_claims));
        by_namespace.insert(namespace, evidence);
    }
    Ok(lacking)
}

/// Returns true if the live workload has as many Ready pods as it wants.
pub(super) fn has_all_pods(resource: &str, live: &Json) -> bool {
    let status = &live["status"];
    let count = |field: &str| status[field].as_u64().unwrap_or(0);
    let wanted = live["spec"]["replicas"].as_u64().unwrap_or(1);
    let is_current =
        status["observedGeneration"].as_u64() >= live["metadata"]["generation"].as_u64();

    match resource {
        "pods" => {
            status["phase"] == "Succeeded"
                || items(&status["conditions"])
                    .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
        }
        "daemonsets" => is_current && count("numberReady") >= count("desiredNumberScheduled"),
        "deployments" => {
            // After --overwrite, the Ready pods may be those of the replaced template.
            let outdated = count("replicas").saturating_sub(count("updatedReplicas"));
            is_current && count("readyReplicas") >= wanted + outdated
        }
        _ => is_current && count("readyReplicas") >= wanted,
    }
}

impl PodEvidence {
    async fn read(kube: &KubeClient, namespace: &str) -> Result<Self, OperationError> {
        let pods = format_list_path("/api/v1", "pods", namespace);
        let events = format_list_path("/api/v1", "events", namespace);
        let events = format!("{events}?fieldSelector=reason=FailedCreate");
        Ok(Self {
            pods: list_objects(kube, &pods).await?,
            events: list_objects(kube, &events).await?,
        })
    }

    /// Finds Kubernetes' reason why the workload `live` lacks pods.
    fn explain_lack(
        &self,
        key: &ObjectKey,
        live: &Json,
        pending_claims: &[ObjectKey],
    ) -> LackingWorkload {
        let uid = &live["metadata"]["uid"];
        let owner = Some((to_text(&live["kind"]), key.name.clone()));
        let unready = self.pods.iter().find_map(|object| {
            let pod: Pod = serde_json::from_value(object.clone()).ok()?;
            let is_own = object["metadata"]["uid"] == *uid || controller(&pod) == owner;
            let is_over = is_terminating(&pod) || has_finished(&pod);
            (is_own && !is_over && !pod_is_ready(&pod)).then_some((object, pod))
        });

        // StatefulSets and DaemonSets report a rejected pod only in an event.
        let mut events = self.events.iter();
        let rejection = items(&live["status"]["conditions"])
            .find(|condition| {
                condition["type"] == "ReplicaFailure" && condition["status"] == "True"
            })
            .or_else(|| events.rfind(|event| event["involvedObject"]["uid"] == *uid));

        let (reason, is_blocked) = match (unready, rejection) {
            (Some((object, pod)), _) => (
                describe_unready_pod(&pod),
                is_pod_blocked(object, pending_claims),
            ),
            (None, Some(rejection)) => (format!("{:.400}", to_text(&rejection["message"])), true),
            (None, None) => ("Kubernetes gives no reason".to_owned(), false),
        };
        LackingWorkload {
            key: key.clone(),
            reason,
            is_blocked,
        }
    }
}

/// Returns true if the pod can't get its image or its settings, or needs one of `pending_claims`.
fn is_pod_blocked(pod: &Json, pending_claims: &[ObjectKey]) -> bool {
    let namespace = pod["metadata"]["namespace"].as_str();
    let lacks_volume = items(&pod["spec"]["volumes"])
        .filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
        .any(|name| pending_claims.contains(&ObjectKey::new(namespace, CLAIMS, name)));

    let status = &pod["status"];
    lacks_volume
        || items(&status["initContainerStatuses"])
            .chain(items(&status["containerStatuses"]))
            .filter_map(|container| container["state"]["waiting"]["reason"].as_str())
            .any(|reason| LASTING_REASONS.contains(&reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_ready_pods_of_the_restored_template_count() {
        let has_pods = |status: Json| {
            let live = json!({ "metadata": { "generation": 2 }, "spec": { "replicas": 1 }, "status": status });
            has_all_pods("deployments", &live)
        };
        let count = |generation: u64, all: u64| json!({ "observedGeneration": generation, "replicas": all, "updatedReplicas": 1, "readyReplicas": 1 });

        assert!(has_pods(count(2, 1)));
        assert!(!has_pods(count(1, 1)), "the controller has not seen it");
        assert!(!has_pods(count(2, 2)), "the Ready pod is the old one");
        assert!(!has_pods(json!({})));
    }

    #[test]
    fn a_rejected_pod_and_a_lost_volume_block_a_workload() {
        let key = ObjectKey::new(Some("shop"), "statefulsets", "db");
        let live = json!({ "kind": "StatefulSet", "metadata": { "uid": "1" } });
        let mut evidence = PodEvidence::default();
        assert!(!evidence.explain_lack(&key, &live, &[]).is_blocked);

        let event = json!({ "involvedObject": { "uid": "1" }, "message": "exceeded quota" });
        evidence.events.push(event);
        let lacking = evidence.explain_lack(&key, &live, &[]);
        assert!(lacking.is_blocked);
        assert_eq!(lacking.reason, "exceeded quota");

        let owner = json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "1", "controller": true });
        evidence.pods.push(json!({
            "metadata": { "namespace": "shop", "name": "db-0", "ownerReferences": [owner] },
            "spec": { "containers": [], "volumes": [{ "name": "a", "persistentVolumeClaim": { "claimName": "data" } }] },
        }));
        let lost = [ObjectKey::new(Some("shop"), CLAIMS, "data")];
        assert!(!evidence.explain_lack(&key, &live, &[]).is_blocked);
        assert!(evidence.explain_lack(&key, &live, &lost).is_blocked);
    }
}
