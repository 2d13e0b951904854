//! DaemonSets.

use super::{KubeClient, KubeError, ignore_missing};
use k8s_openapi::api::apps::v1::DaemonSet;
use kube::Api;

impl KubeClient {
    /// As `kubectl rollout restart`. One that isn't there needs none.
    pub async fn restart_daemon_set(&self, namespace: &str, name: &str) -> Result<(), KubeError> {
        let api: Api<DaemonSet> = Api::namespaced(self.client.clone(), namespace);
        let what = format!("restart the DaemonSet {namespace}/{name}");
        ignore_missing(self.call(&what, || api.restart(name)).await)
    }
}
