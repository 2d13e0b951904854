//! Waits for the pods to start again. A pod that does not start is only reported, because it may
//! need a volume or a machine that no longer exists.

use super::{RebuildContext, text};
use crate::engine::StepFailure;
use crate::engine::step::StepDefinition;
use crate::facts::settings::items;
use crate::ops::rebuild::differences;
use crate::tools::backup::record;
use crate::wording::{count_of, list_some};
use jiff::Timestamp;
use kopsrun_journal::EventSink;
use serde_json::Value as Json;
use std::time::Duration;

const ID: &str = "workloads";
const PAUSE: Duration = Duration::from_secs(2);

pub(super) fn step() -> StepDefinition<RebuildContext> {
    StepDefinition::once(ID, run)
        .title("Wait for the workloads")
        .sentence("wait until the pods are Ready on the new machines; report those that are not, and images that differ")
}

#[derive(Debug, Default, PartialEq, Eq)]
struct WorkloadProgress {
    ready: usize,
    starting: Vec<String>,
    /// The pods that cannot be scheduled. They are not waited for, because that would not help.
    unschedulable: Vec<String>,
}

fn full_name(object: &Json) -> String {
    let metadata = &object["metadata"];
    format!(
        "{}/{}",
        text(&metadata["namespace"]),
        text(&metadata["name"])
    )
}

impl WorkloadProgress {
    /// Counts a pod as ready, unschedulable or starting. The restored data still shows the pods of
    /// the old machines as Ready, so only containers that started after the backup count.
    fn count_pod(&mut self, pod: &Json, taken: Timestamp) {
        let status = &pod["status"];
        let has_ended = ["Succeeded", "Failed"].contains(&text(&status["phase"]));
        if has_ended || !pod["metadata"]["deletionTimestamp"].is_null() {
            return;
        }

        let conditions = || items(&status["conditions"]);
        let is_new = items(&status["containerStatuses"]).all(|container| {
            let started = text(&container["state"]["running"]["startedAt"]).parse::<Timestamp>();
            started.is_ok_and(|started| started > taken)
        });

        let is_ready = conditions()
            .any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        if is_new && is_ready {
            self.ready += 1;
        } else if conditions().any(|condition| condition["reason"] == "Unschedulable") {
            self.unschedulable.push(full_name(pod));
        } else {
            self.starting.push(full_name(pod));
        }
    }

    /// Counts a ReplicaSet or StatefulSet that lacks pods as starting. Pods that a webhook has
    /// rejected so far do not exist yet, so they are not in the list of pods.
    fn count_owner(&mut self, set: &Json) {
        if set["status"]["replicas"].as_u64().unwrap_or(0)
            < set["spec"]["replicas"].as_u64().unwrap_or(0)
        {
            self.starting
                .push(format!("missing pods of {}", full_name(set)));
        }
    }
}

async fn run(rebuild_context: &RebuildContext) -> Result<String, StepFailure> {
    let kube = rebuild_context.kube().await?;
    let mut wait = rebuild_context.cx.wait().begin("pods");
    let progress = loop {
        let mut progress = WorkloadProgress::default();
        let taken = rebuild_context.contents.set.manifest.taken;
        kube.for_each_object("/api/v1/pods", |pod| {
            progress.count_pod(&pod.take_to_show(), taken);
        })
        .await?;
        for path in ["/apis/apps/v1/replicasets", "/apis/apps/v1/statefulsets"] {
            kube.for_each_object(path, |set| progress.count_owner(&set.take_to_show()))
                .await?;
        }

        if progress.starting.is_empty() || wait.duration() > rebuild_context.workload_timeout {
            break progress;
        }
        let reason = format!(
            "{} Ready, not yet: {}",
            count_of(progress.ready, "pod"),
            list_some(&progress.starting)
        );
        wait.pause(PAUSE, &reason).await?;
    };

    for (pods, state) in [
        (&progress.starting, "not Ready yet"),
        (&progress.unschedulable, "no node has room or fits"),
    ] {
        if !pods.is_empty() {
            rebuild_context
                .cx
                .warn(None, format!("{state}: {}", list_some(pods)));
        }
    }
    for difference in differences::compare_images(
        &rebuild_context.contents.images,
        &record::read_images(&kube).await?,
    ) {
        rebuild_context.cx.warn(None, difference);
    }

    let ready = format!("{} Ready", count_of(progress.ready, "pod"));
    let summary = match progress.starting.len() + progress.unschedulable.len() {
        0 => ready,
        others => format!("{ready}, {others} NOT Ready"),
    };
    Ok(rebuild_context.workloads.get_or_init(|| summary).clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_that_was_ready_before_the_backup_is_not_ready_now() {
        let pod = |name: &str, started: &str| {
            json!({
                "metadata": { "namespace": "shop", "name": name },
                "status": {
                    "conditions": [{ "type": "Ready", "status": "True" }],
                    "containerStatuses": [{ "state": { "running": { "startedAt": started } } }],
                },
            })
        };

        let pods = [
            pod("old", "2026-01-01T00:00:00Z"),
            pod("new", "2026-01-03T00:00:00Z"),
            json!({ "status": { "phase": "Succeeded" } }),
        ];
        let set = json!({ "metadata": { "namespace": "shop", "name": "web" }, "spec": { "replicas": 1 } });

        let mut progress = WorkloadProgress::default();
        for pod in &pods {
            progress.count_pod(pod, "2026-01-02T00:00:00Z".parse().expect("a time"));
        }
        progress.count_owner(&set);
        assert_eq!(progress.ready, 1);
        assert_eq!(progress.starting, ["shop/old", "missing pods of shop/web"]);
    }
}
