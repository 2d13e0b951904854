//! Writes the endpoint to the ConfigMaps that kube-proxy, new nodes and kubeadm read.

use super::nodes::replace_servers;
use super::{EndpointContext, format_address};
use crate::configure::config_maps::{NAMESPACE, edit, edit_in};
use http::Method;
use kopsrun_cluster::kube::ConfigMap;
use kopsrun_facts::api_route::declared_endpoint::ENDPOINTS_IN_USE;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::settings::{self, CLUSTER_CONFIGURATION, items, to_text};
use kopsrun_step_engine::OperationError;
use kopsrun_steps::daemon_sets::describe_rollout;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

const KUBE_PROXY: &str = "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy";

impl EndpointContext {
    /// Annotates kubeadm's ConfigMap with all endpoints that nodes may use during the change.
    pub(super) async fn note_endpoints(&self) -> Result<String, OperationError> {
        let all = self
            .former
            .iter()
            .chain([&self.new])
            .map(format_address)
            .collect::<Vec<_>>()
            .join(" ");
        let annotate = |map: &mut ConfigMap| {
            map.metadata
                .annotations
                .get_or_insert_default()
                .insert(ENDPOINTS_IN_USE.to_owned(), all);
            Ok(())
        };
        edit(self.cx.kube().await?, CLUSTER_CONFIGURATION.0, annotate)
            .await
            .map(|()| String::new())
    }

    /// Writes the new endpoint to `cluster-info` and kube-proxy's ConfigMap, and restarts
    /// kube-proxy.
    pub(super) async fn update_clients(&self) -> Result<String, OperationError> {
        let kube = self.cx.kube().await?;
        let replace = |map: &mut ConfigMap| {
            for (_, text) in map.data.iter_mut().flatten() {
                *text = replace_servers(text, |_| Some(self.new.clone()));
            }
            Ok(())
        };
        edit_in(kube, "kube-public", "cluster-info", replace).await?;
        edit_in(kube, NAMESPACE, "kube-proxy", replace).await?;

        if kube.object(KUBE_PROXY).await?.is_none() {
            return Ok("there is no DaemonSet kube-proxy".to_owned());
        }
        // The annotation's value is the endpoint, so a repeated run doesn't restart the pods again.
        let metadata =
            json!({ "annotations": { "kopsrun.io/api-endpoint": format_address(&self.new) } });
        let patch = json!({ "spec": { "template": { "metadata": metadata } } });
        kube.send("restart kube-proxy", Method::PATCH, KUBE_PROXY, &patch)
            .await?;

        let probe = async || {
            let set = kube.object(KUBE_PROXY).await?.unwrap_or_default();
            Ok(describe_rollout(&set, 0).map_or(Ok(String::new()), Err))
        };
        let on_timeout = |why| {
            OperationError::new(format!("kube-proxy has not restarted: {why}"))
                .hint("check its pods: kubectl -n kube-system describe daemonset kube-proxy")
        };
        let limit = Duration::from_secs(300 + 30 * self.nodes.len() as u64);
        self.cx
            .wait()
            .until(
                "kube-proxy",
                Duration::from_secs(1),
                limit,
                probe,
                on_timeout,
            )
            .await
    }

    pub(super) async fn update_kubeadm(&self) -> Result<String, OperationError> {
        let (name, key) = CLUSTER_CONFIGURATION;
        let write = |map: &mut ConfigMap| {
            map.metadata
                .annotations
                .get_or_insert_default()
                .remove(ENDPOINTS_IN_USE);
            let text = map
                .data
                .get_or_insert_default()
                .entry(key.to_owned())
                .or_default();
            let mut cluster = settings::require_document(text.as_bytes(), name)?;
            let names: BTreeSet<_> = items(&cluster["apiServer"]["certSANs"])
                .map(to_text)
                .chain(self.list_names())
                .collect();
            let new = json!({ "controlPlaneEndpoint": format_address(&self.new), "apiServer": { "certSANs": names } });
            settings::merge_over(&mut cluster, &new);
            *text = settings::format_document(&cluster);
            Ok(())
        };
        let kube = self.cx.kube().await?;
        edit(kube, name, write).await.map(|()| String::new())
    }
}
