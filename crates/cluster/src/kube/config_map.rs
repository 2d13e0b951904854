//! Reads and writes ConfigMaps.

use super::optimistic_write::detect_conflict;
use super::{KubeClient, KubeError, WriteResult};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};

impl KubeClient {
    /// Reads a ConfigMap. Returns `None` if it doesn't exist.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn config_map(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<ConfigMap>, KubeError> {
        let api = self.config_maps(namespace);
        let what = format!("read the ConfigMap {namespace}/{name}");
        self.call(&what, || api.get_opt(name)).await
    }

    /// # Errors
    /// No API server answers, or it refuses the request. A conflict is no error: see [`WriteResult`].
    pub async fn create_config_map(
        &self,
        map: &ConfigMap,
    ) -> Result<WriteResult<ConfigMap>, KubeError> {
        let (namespace, name) = names(map);
        let api = self.config_maps(namespace);
        let params = PostParams::default();
        let what = format!("create the ConfigMap {namespace}/{name}");
        detect_conflict(self.call(&what, || api.create(&params, map)).await)
    }

    /// Replaces the ConfigMap, if it still has the `resourceVersion` that it was read with.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. A conflict is no error: see [`WriteResult`].
    pub async fn replace_config_map(
        &self,
        map: &ConfigMap,
    ) -> Result<WriteResult<ConfigMap>, KubeError> {
        let (namespace, name) = names(map);
        let api = self.config_maps(namespace);
        let params = PostParams::default();
        let what = format!("write the ConfigMap {namespace}/{name}");
        detect_conflict(self.call(&what, || api.replace(name, &params, map)).await)
    }

    fn config_maps(&self, namespace: &str) -> Api<ConfigMap> {
        Api::namespaced(self.client.clone(), namespace)
    }
}

/// Returns the namespace and the name.
fn names(map: &ConfigMap) -> (&str, &str) {
    let metadata = &map.metadata;
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    (namespace, metadata.name.as_deref().unwrap_or_default())
}
