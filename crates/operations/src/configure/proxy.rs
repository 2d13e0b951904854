//! Changes the settings of kube-proxy, which reads its ConfigMap only when it starts.
//!
//! kube-proxy has no readiness probe, so the DaemonSet's rolling update would spread a crashing pod
//! to all nodes. This module therefore replaces the pods itself, one at a time.

use super::ConfigureContext;
use super::config_maps::{self, NAMESPACE};
use http::Method;
use kopsrun_cluster::kube::{ConfigMap, KubeClient, Pod, is_ready, node_of, pod_is_ready};
use kopsrun_facts::configuration::PREVIOUS_PROXY_CONFIGURATION as PREVIOUS;
use kopsrun_facts::configuration::documents::DocumentKind;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::node;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::{count_of, describe_last_error};
use kopsrun_step_engine::{OperationError, SharedStep, WaitControl};
use kopsrun_steps::probe_pod::PodProbe;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};

const KIND: DocumentKind = DocumentKind::Proxy;
const SELECTOR: &str = "k8s-app=kube-proxy";
const PAUSE: Duration = Duration::from_millis(500);
/// A kube-proxy that has run for this long has accepted its settings and its machine.
const MIN_UPTIME: Duration = Duration::from_secs(3);
const START_LIMIT: Duration = Duration::from_secs(120);

pub(super) fn step(context: &Arc<ConfigureContext>) -> Option<SharedStep> {
    let step = StepDefinition::once("configure-kube-proxy", run)
        .title("Configure kube-proxy")
        .sentence("update its ConfigMap and replace its pods one at a time; if one fails, all get the old settings back");
    context
        .drift
        .uploads
        .contains(&KIND)
        .then(|| step.bind_context(context))
}

fn path_of(pod: &Pod) -> String {
    format!(
        "/api/v1/namespaces/{NAMESPACE}/pods/{}",
        pod.metadata.name.as_deref().unwrap_or_default()
    )
}

async fn run(context: &ConfigureContext) -> Result<String, OperationError> {
    let kube = context.cx.kube().await?;
    let (name, key) = KIND.config_map();
    let nodes = kube.nodes().await?;
    let wait = context.cx.wait();

    let pods = kube.system_pods(SELECTOR).await?;
    // Pods that are not Ready go first, because the change may repair them. A node that is down is
    // skipped: it can't stop its pod, and reads the ConfigMap at its next start.
    let mut pods: Vec<_> = pods
        .iter()
        .filter(|pod| pod.metadata.namespace.as_deref() == Some(NAMESPACE))
        .collect();
    pods.sort_by_key(|pod| pod_is_ready(pod));
    let is_up = |name: &&str| {
        nodes
            .iter()
            .any(|one| node::name(one) == *name && is_ready(one))
    };
    let mut names: Vec<_> = pods.into_iter().filter_map(node_of).filter(is_up).collect();
    names.dedup();

    let probe = PodProbe {
        site: &context.cx.site,
        kube,
        wait,
    };
    let worked = probe.works_on_other_nodes().await;

    let write = |map: &mut ConfigMap| {
        let old = context.set_document(KIND, map)?;
        let annotations = map.metadata.annotations.get_or_insert_default();
        annotations.entry(PREVIOUS.to_owned()).or_insert(old);
        Ok(())
    };
    config_maps::edit(kube, name, write).await?;

    let finish = |map: &mut ConfigMap| {
        map.metadata
            .annotations
            .get_or_insert_default()
            .remove(PREVIOUS);
        Ok(())
    };
    for (index, node) in names.iter().enumerate() {
        let replace = async {
            let watch = if index == 0 {
                context.options.soak.max(MIN_UPTIME)
            } else {
                MIN_UPTIME
            };
            replace_pod(context, node, watch, wait).await?;
            match node::host(&context.cx.site, &nodes, node) {
                Some(host) if index == 0 => {
                    probe.verify_node(&host, START_LIMIT, Some(worked)).await
                }
                _ => Ok(()),
            }
        };
        let Err(why) = replace.await else { continue };

        let put_back = |map: &mut ConfigMap| {
            let old = map
                .metadata
                .annotations
                .as_ref()
                .and_then(|all| all.get(PREVIOUS));
            map.data
                .get_or_insert_default()
                .extend(old.map(|old| (key.to_owned(), old.clone())));
            Ok(())
        };
        let roll_back = async {
            config_maps::edit(kube, name, put_back).await?;
            // An earlier run may have replaced more pods than this one.
            for node in if context.drift.is_proxy_begun {
                &names
            } else {
                &names[..=index]
            } {
                replace_pod(context, node, MIN_UPTIME, wait.uninterruptible()).await?;
            }
            config_maps::edit(kube, name, finish).await
        };
        return Err(why.hint(match roll_back.await {
            Ok(()) => "kube-proxy has its old settings back".to_owned(),
            Err(second) => {
                format!("kube-proxy doesn't work with its old settings either: {second}")
            }
        }));
    }

    context.record_document(KIND).await?;
    config_maps::edit(kube, name, finish).await?;
    Ok(format!(
        "{} with the new settings",
        count_of(names.len(), "pod")
    ))
}

/// Lists the node's kube-proxy pods, only in `kube-system`: a tenant can give pods the same label.
async fn list_proxy_pods(kube: &KubeClient, node: &str) -> Result<Vec<Pod>, OperationError> {
    Ok(kube
        .pods_on(node, SELECTOR)
        .await?
        .keep_namespaces(&[NAMESPACE]))
}

/// Deletes the node's kube-proxy pod, and waits until the new one has run for `watch` without a
/// restart.
async fn replace_pod(
    context: &ConfigureContext,
    node: &str,
    watch: Duration,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    let kube = context.cx.kube().await?;
    let old = list_proxy_pods(kube, node).await?;
    for pod in &old {
        match kube
            .send(
                "delete a pod of kube-proxy",
                Method::DELETE,
                &path_of(pod),
                &json!({}),
            )
            .await
        {
            Err(why) if why.code() != 404 => return Err(why.into()),
            _ => {}
        }
    }

    let mut wait = wait.begin(&format!("kube-proxy on {node}"));
    let mut since = None;
    while since.is_none_or(|since: Instant| since.elapsed() < watch) {
        if since.is_none() && wait.duration() > START_LIMIT {
            return Err(OperationError::new(format!(
                "kube-proxy on {node} isn't ready after {} s",
                START_LIMIT.as_secs()
            )));
        }
        wait.pause(PAUSE, "").await?;
        let pods = list_proxy_pods(kube, node).await?;
        let new = pods.iter().find(|pod| {
            old.iter()
                .all(|deleted| deleted.metadata.uid != pod.metadata.uid)
        });
        since = if new.is_some_and(pod_is_ready) {
            since.or(Some(Instant::now()))
        } else {
            None
        };

        let mut containers = new
            .and_then(|pod| pod.status.as_ref()?.container_statuses.as_ref())
            .into_iter()
            .flatten();
        if let Some(pod) = new
            && containers.any(|container| container.restart_count > 0)
        {
            let log = kube
                .text(&format!("{}/log?tailLines=1000", path_of(pod)))
                .await;
            let why = describe_last_error(&log.unwrap_or_default());
            return Err(OperationError::new(format!(
                "kube-proxy on {node} ends after its start: {why}"
            )));
        }
    }
    Ok(())
}
