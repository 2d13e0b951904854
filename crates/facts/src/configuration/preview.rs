//! A dry run of what `kubeadm upgrade` writes on one node: the control-plane manifests and the
//! kubelet's configuration, from kubeadm's ConfigMaps.

use super::changes::SettingChange;
use super::documents::SettingDocuments;
use super::installed::InstalledSettings;
use super::kubeadm;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// The differences between the files of one node and those that kubeadm would write.
#[derive(Default, Serialize, Deserialize)]
pub struct KubeadmPreview {
    /// The manual edits that kubeadm would undo.
    #[serde(serialize_with = "record_edits")]
    pub edits: Vec<SettingChange>,
    /// The names of the kubelet settings that kubeadm would add.
    pub added: Vec<String>,
    /// The manifests and the kubelet's configuration, for a trial start. They are not recorded,
    /// because they may have passwords.
    #[serde(skip)]
    pub manifests: BTreeMap<ComponentKind, Json>,
    /// A sentence that says why the node's kubeadm can't render the manifests, if it can't.
    #[serde(serialize_with = "record_unknown")]
    pub unknown: Option<String>,
}

const NOT_RENDERED: &str = "unknown edits, because its kubeadm can't render the manifests";

/// Records which settings are edited, but not their values.
fn record_edits<S: Serializer>(edits: &[SettingChange], serializer: S) -> Result<S::Ok, S::Error> {
    let mut edits = edits.to_vec();
    for edit in &mut edits {
        for value in [&mut edit.setting.from, &mut edit.setting.to] {
            *value = match value {
                Json::Null => Json::Null,
                Json::Array(_) => json!(["***"]),
                _ => json!("***"),
            };
        }
    }
    edits.serialize(serializer)
}

/// Leaves out kubeadm's error, which may quote a setting.
fn record_unknown<S: Serializer>(why: &Option<String>, serializer: S) -> Result<S::Ok, S::Error> {
    why.as_ref().map(|_| NOT_RENDERED).serialize(serializer)
}

impl KubeadmPreview {
    pub async fn read(
        site: &ClusterSite,
        remote: &RemoteHost,
        is_control_plane: bool,
        documents: &SettingDocuments,
    ) -> Result<Self, OperationError> {
        let installed = InstalledSettings::read(remote, is_control_plane, &[]).await?;
        let patches = installed.list_patches();
        let SettingDocuments {
            cluster, kubelet, ..
        } = documents;

        let mut preview = Self::default();
        let mut compared = Vec::new();
        if is_control_plane && !cluster.is_null() {
            let api_server = installed.document(ComponentKind::ApiServer);
            match kubeadm::render(site, remote, cluster, api_server, &patches).await {
                Ok(new) => compared = installed.compare_manifests(&new, &new, cluster),
                Err(why) => preview.unknown = Some(format!("{NOT_RENDERED}: {why}")),
            }
        }
        compared.extend(installed.compare_kubelet(kubelet, kubelet, &patches));

        for component in compared {
            for change in component.changes {
                if change.is_edit {
                    preview.edits.push(change);
                } else if component.kind == ComponentKind::Kubelet {
                    preview.added.push(change.setting.name());
                }
            }
            preview.manifests.insert(component.kind, component.desired);
        }
        Ok(preview)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::pod::FLAG;
    use crate::settings::SettingDifference;

    #[test]
    fn record_names_the_edits_without_their_values() {
        let edit = SettingChange {
            kind: ComponentKind::ApiServer,
            setting: SettingDifference {
                path: vec![FLAG.to_owned(), "token".to_owned()],
                from: json!(["hunter2"]),
                to: Json::Null,
            },
            is_edit: true,
        };
        let preview = KubeadmPreview {
            edits: vec![edit],
            added: Vec::new(),
            manifests: [(ComponentKind::ApiServer, json!("hunter2"))].into(),
            unknown: Some("hunter2".to_owned()),
        };

        let text = json!(preview).to_string();
        let read: KubeadmPreview = serde_json::from_str(&text).expect("a preview");

        assert!(!text.contains("hunter2"), "{text}");
        assert_eq!(read.edits[0].describe(), "kube-apiserver has --token=***");
        assert!(read.unknown.is_some());
    }
}
