//! A rotation of CAs that is in progress. Each control-plane and etcd host has a record of it, which
//! says only which key replaces which. Its progress is read from the hosts' certificates.

use super::credential_file::PemBlock;
use super::host_credentials::CredentialFiles;
use crate::settings::items;
use crate::workloads::has_finished;
use constcat::concat;
use jiff::Timestamp;
use kopsrun_cluster::kube::{KubeClient, Pod, controller};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::first_answers::collect_answers;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::{OperationError, groups};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The directory with the record and the old and new private keys. It is in no backup set, because
/// a restored host must not bring back a rotation that has ended.
pub const DIRECTORY: &str = "/var/lib/kopsrun-rotation";
pub const RECORD: &str = concat!(DIRECTORY, "/rotation.json");
pub const UNDER_WAY: &str = "a rotation of CAs or of the service account key is under way";
/// The time to wait for each further host after one has answered.
const NEXT_HOST_LIMIT: Duration = Duration::from_millis(500);

/// Returns the hint for a command that finds a rotation under way.
pub fn advise_finishing() -> OperatorHint {
    suggest_command(
        "see what is left to do",
        "kopsrun certs rotate --commit --plan",
    )
}

/// The purpose for which a key signs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyPurpose {
    Kubernetes,
    Etcd,
    FrontProxy,
    ServiceAccount,
}

impl KeyPurpose {
    pub fn describe(self) -> &'static str {
        match self {
            Self::Kubernetes => "the Kubernetes CA",
            Self::Etcd => "the etcd CA",
            Self::FrontProxy => "the front proxy CA",
            Self::ServiceAccount => "the service account key",
        }
    }
}

/// A CA, or the public service account key, and its successor.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RotatedKey {
    /// The purposes of the key. There are several if one CA signs for all of them.
    pub purposes: BTreeSet<KeyPurpose>,
    pub old: PemBlock,
    /// The successor. Equal to `old` until it is created.
    pub new: PemBlock,
    /// The new CA, signed by the old one.
    pub cross: Option<PemBlock>,
    /// The trusted CAs above the old one. As long as they are trusted, its certificates are valid.
    pub ancestors: Vec<PemBlock>,
    /// The files through which etcd and the API servers trust this key.
    pub trust_paths: BTreeSet<String>,
    /// A client's common name that the ports of etcd or the API servers accept.
    pub client_name: String,
}

impl RotatedKey {
    pub fn describe(&self) -> String {
        let name = self
            .purposes
            .first()
            .map_or("the key", |purpose| purpose.describe());
        match &self.old.certificate {
            Some(old) => format!("{name} '{}'", old.subject),
            None => name.to_owned(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RotationRecord {
    pub began: Timestamp,
    pub keys: Vec<RotatedKey>,
}

impl RotationRecord {
    /// Parses the record among a host's files. Returns `None` if the host has none.
    pub fn from_files(files: &CredentialFiles) -> serde_json::Result<Option<Self>> {
        let content = files.get(RECORD).map(|file| file.found.bytes.expose());
        content.map(|json| serde_json::from_slice(json)).transpose()
    }

    pub fn find_key(&self, purpose: KeyPurpose) -> Option<&RotatedKey> {
        self.keys.iter().find(|key| key.purposes.contains(&purpose))
    }
}

/// Returns true if a control-plane or etcd host that answers has a rotation record.
pub async fn is_under_way(site: &ClusterSite) -> bool {
    let ask = |host: String| {
        let site = site.clone();
        async move {
            Some(
                site.host(&host)
                    .await
                    .ok()?
                    .stat(RECORD)
                    .await
                    .ok()?
                    .is_some(),
            )
        }
    };
    let questions: Vec<_> = groups::servers(site).into_iter().map(ask).collect();
    collect_answers(questions, NEXT_HOST_LIMIT)
        .await
        .contains(&true)
}

/// Returns the time of the last change to the CA bundle that pods get.
pub async fn read_root_change(kube: &KubeClient) -> Result<Timestamp, OperationError> {
    let map = kube
        .object("/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt")
        .await?
        .unwrap_or_default();
    let times = items(&map["metadata"]["managedFields"])
        .filter_map(|entry| entry["time"].as_str()?.parse().ok());
    Ok(times.max().unwrap_or_default())
}

/// Returns true if the pod may have read the CA bundle before `change`. A static pod does not get
/// that bundle.
pub fn is_older_pod(pod: &Pod, change: Timestamp) -> bool {
    let is_static = controller(pod).is_some_and(|(kind, _)| kind == "Node");
    !is_static
        && !has_finished(pod)
        && pod
            .metadata
            .creation_timestamp
            .as_ref()
            .is_some_and(|created| created.0 <= change)
}
