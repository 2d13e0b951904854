//! Changes the settings of kube-proxy, which reads its ConfigMap only when it starts.
//!
//! kube-proxy has no readiness probe, so the DaemonSet's rolling update would spread a crashing pod
//! to all nodes. This module therefore replaces the pods itself, one at a time.

use super::ConfigureContext;
use super::config_maps::{self, NAMESPACE};
use kopsrun_cluster::kube::{ConfigMap, is_ready, node_of, pod_is_ready};
use kopsrun_facts::configuration::PREVIOUS_PROXY_CONFIGURATION as PREVIOUS;
use kopsrun_facts::configuration::documents::DocumentKind;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::node;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, SharedStep};
use kopsrun_steps::kube_proxy::{MIN_UPTIME, SELECTOR, START_LIMIT, replace_pod};
use kopsrun_steps::probe_pod::PodProbe;
use std::sync::Arc;

const KIND: DocumentKind = DocumentKind::Proxy;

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
        cx: &context.cx,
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
            replace_pod(kube, node, watch, wait).await?;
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
                replace_pod(kube, node, MIN_UPTIME, wait.uninterruptible()).await?;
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
