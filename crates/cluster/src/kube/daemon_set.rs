//! Restarts DaemonSets.

use super::{KubeClient, KubeError, ignore_missing};
use k8s_openapi::api::apps::v1::DaemonSet;
use kube::Api;

impl KubeClient {
    /// Restarts a DaemonSet as `kubectl rollout restart` does.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. A missing DaemonSet is no error.
    pub async fn restart_daemon_set(&self, namespace: &str, name: &str) -> Result<(), KubeError> {
        let api: Api<DaemonSet> = Api::namespaced(self.client.clone(), namespace);
        let what = format!("restart the DaemonSet {namespace}/{name}");
        ignore_missing(self.call(&what, || api.restart(name)).await)
    }
}
