//! Node annotations that several programs may write concurrently.

use super::node::MANAGER;
use super::optimistic_write::detect_conflict;
use super::{KubeClient, KubeError, WriteResult};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

impl KubeClient {
    /// Sets an annotation, or removes it if `value` is `None`, provided that the node is unchanged
    /// since it was read.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. A conflict is no error: see [`WriteResult`].
    pub async fn annotate(
        &self,
        node: &Node,
        key: &str,
        value: Option<&str>,
    ) -> Result<WriteResult<Node>, KubeError> {
        let api: Api<Node> = Api::all(self.client.clone());
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let params = PatchParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PatchParams::default()
        };
        // A new node with the same name also has another `resourceVersion`.
        let patch = Patch::Merge(json!({ "metadata": {
            "resourceVersion": node.metadata.resource_version,
            "annotations": { key: value },
        } }));
        let what = format!("annotate {name}");
        detect_conflict(self.call(&what, || api.patch(name, &params, &patch)).await)
    }
}
