//! A rotation of CAs that is under way. Each control-plane and etcd host has its record, which says only which key replaces which.
//! How far it has come is read from the hosts' certificates.

use super::credential_file::PemBlock;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::first_answers::collect_answers;
use crate::engine::{StepFailure, groups, host_files};
use crate::facts::settings::items;
use crate::facts::workloads::has_finished;
use constcat::concat;
use jiff::Timestamp;
use kopsrun_backup::fingerprint::history_path;
use kopsrun_backup::manifest::NodeArchive;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{KubeClient, Pod, controller};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::time::Duration;

/// Also has the old and the new private keys. It is in no backup set: a restored host must not bring back a rotation that has ended.
pub(crate) const DIRECTORY: &str = "/var/lib/kopsrun-rotation";
pub(crate) const RECORD: &str = concat!(DIRECTORY, "/rotation.json");
pub(crate) const UNDER_WAY: &str = "a rotation of CAs or of the service account key is under way";
pub(crate) const FINISH_HINT: &str = "see what is left to do: kopsrun certs rotate --commit --plan";
/// How long the other hosts are waited for once one has answered.
const STRAGGLERS: Duration = Duration::from_millis(500);

/// What a key signs for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyPurpose {
    Kubernetes,
    Etcd,
    FrontProxy,
    ServiceAccount,
}

impl KeyPurpose {
    pub(crate) fn describe(self) -> &'static str {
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
pub(crate) struct RotatedKey {
    /// Several, where one CA signs for all.
    pub(crate) purposes: BTreeSet<KeyPurpose>,
    pub(crate) old: PemBlock,
    /// The same as `old` until it is made.
    pub(crate) new: PemBlock,
    /// The new CA, signed by the old one.
    pub(crate) cross: Option<PemBlock>,
    /// The trusted CAs above the old one. While they stay, its certificates are valid.
    pub(crate) ancestors: Vec<PemBlock>,
    /// The files by which etcd and the API servers trust it.
    pub(crate) trust_paths: BTreeSet<String>,
    /// A common name that their ports accept.
    pub(crate) client_name: String,
}

impl RotatedKey {
    pub(crate) fn describe(&self) -> String {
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
pub(crate) struct RotationRecord {
    pub(crate) began: Timestamp,
    pub(crate) keys: Vec<RotatedKey>,
}

impl RotationRecord {
    pub(crate) fn find_key(&self, purpose: KeyPurpose) -> Option<&RotatedKey> {
        self.keys.iter().find(|key| key.purposes.contains(&purpose))
    }
}

/// By the control-plane and etcd hosts that answer.
pub(crate) async fn is_under_way(site: &ClusterSite) -> bool {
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
    let questions = Vec::from_iter(groups::servers(site).into_iter().map(ask));
    collect_answers(questions, STRAGGLERS).await.contains(&true)
}

/// For operations in which kubeadm writes manifests or kubeconfigs.
pub(crate) async fn refuse_under_way(site: &ClusterSite) -> Result<(), StepFailure> {
    if is_under_way(site).await {
        return Err(
            StepFailure::new(format!("{UNDER_WAY}, and kubeadm would undo a part of it"))
                .hint(FINISH_HINT),
        );
    }
    Ok(())
}

/// # Errors
/// One of the archive's CAs was rotated, and the live host has another file now. The archive's would lack the new CA, or bring the old one back.
pub(crate) async fn refuse_outdated_archive(
    live: &RemoteHost,
    archive: &NodeArchive,
) -> Result<(), StepFailure> {
    let paths = Vec::from_iter(
        archive
            .authorities()
            .into_keys()
            .map(|path| (path, history_path(path))),
    );
    let files = host_files::files(
        live,
        &Vec::from_iter(paths.iter().flat_map(|(path, history)| [*path, history])),
    )
    .await?;
    for (path, _) in paths
        .iter()
        .filter(|(_, history)| files.contains_key(history))
    {
        let now = files
            .get(*path)
            .map(|file| hex::encode(Sha256::digest(file.bytes.expose())));
        if now.as_ref() != archive.file(path).map(|file| &file.sha256) {
            return Err(StepFailure::new(format!(
                "a rotation has changed the CA {path} since the backup of {}",
                archive.node
            ))
            .hint("find a newer set: kopsrun backup list"));
        }
    }
    Ok(())
}

/// When the CAs that pods get were changed last.
pub(crate) async fn read_root_change(kube: &KubeClient) -> Result<Timestamp, StepFailure> {
    let map = kube
        .object("/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt")
        .await?
        .unwrap_or_default();
    let times = items(&map["metadata"]["managedFields"])
        .filter_map(|entry| entry["time"].as_str()?.parse().ok());
    Ok(times.max().unwrap_or_default())
}

/// The pod may have read the CAs before `change`. A static pod gets none.
pub(crate) fn is_older_pod(pod: &Pod, change: Timestamp) -> bool {
    let is_static = controller(pod).is_some_and(|(kind, _)| kind == "Node");
    !is_static
        && !has_finished(pod)
        && pod
            .metadata
            .creation_timestamp
            .as_ref()
            .is_some_and(|made| made.0 <= change)
}
