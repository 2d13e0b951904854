//! The add-ons that kubeadm installs: kube-proxy and `CoreDNS`.

use crate::settings::items;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The name of each add-on, and the resource of its workload as it appears in a URL. Its ConfigMap
/// and its kubeadm phase have the same name.
pub const ADD_ONS: [(&str, &str); 2] = [("kube-proxy", "daemonsets"), ("coredns", "deployments")];

/// The state of an add-on, compared with what kubeadm has installed.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AddOnState {
    /// It has no ConfigMap. kubeadm itself then leaves it alone.
    Absent,
    /// It has a ConfigMap, but no workload.
    Removed,
    Unedited,
    /// Holds the field manager that has edited its pods.
    Edited(String),
}

impl AddOnState {
    /// Reads one of [`ADD_ONS`].
    pub async fn read(
        kube: &KubeClient,
        name: &str,
        resource: &str,
    ) -> Result<Self, OperationError> {
        let path = format!("/apis/apps/v1/namespaces/kube-system/{resource}/{name}");
        let (settings, workload) =
            tokio::try_join!(kube.config_map("kube-system", name), kube.object(&path))?;
        if settings.is_none() {
            return Ok(Self::Absent);
        }

        Ok(match workload.as_ref().map(find_editor) {
            None => Self::Removed,
            Some(None) => Self::Unedited,
            Some(Some(editor)) => Self::Edited(editor.to_owned()),
        })
    }
}

/// Returns the field manager that has edited the pod spec of a workload that kubeadm created, or
/// `None` if there is none. A restart or a change of the number of replicas is not an edit.
fn find_editor(workload: &Json) -> Option<&str> {
    let entries = || items(&workload["metadata"]["managedFields"]);
    entries().find(|entry| entry["manager"] == "kubeadm")?;
    let has_pod_fields =
        |entry: &&Json| !entry["fieldsV1"]["f:spec"]["f:template"]["f:spec"].is_null();
    let mut managers = entries()
        .filter(has_pod_fields)
        .filter_map(|entry| entry["manager"].as_str());
    managers.find(|manager| !["kubeadm", "kopsrun"].contains(manager))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn changed_in(part: &str) -> Json {
        let entry = |manager: &str, part: &str| json!({ "manager": manager, "fieldsV1": { "f:spec": { "f:template": { part: {} } } } });
        json!({ "metadata": { "managedFields": [entry("kubeadm", "f:spec"), entry("kubectl-edit", part)] } })
    }

    #[test]
    fn a_restart_is_no_edit() {
        assert_eq!(find_editor(&changed_in("f:spec")), Some("kubectl-edit"));
        assert_eq!(find_editor(&changed_in("f:metadata")), None);
    }
}
