//! Finds the volumes that only a host or only the restored data knows.

use super::host_pods::MountedVolume;
use super::{NodeSandboxes, PodsByUid};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_step_engine::OperationError;
use serde_json::Value as Json;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// The fields of a PersistentVolume that are compared with the hosts.
#[derive(Debug)]
pub(super) struct VolumeRecord {
    name: String,
    /// The claim's `namespace/name`.
    claim: String,
    /// The name of the directory in which a kubelet stages a CSI volume.
    staged_name: Option<String>,
    /// True for a hostPath volume, which no kubelet mounts.
    is_host_path: bool,
}

impl VolumeRecord {
    pub(super) fn new(volume: &Json) -> Self {
        let read_text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
        let spec = &volume["spec"];
        let handle = spec["csi"]["volumeHandle"].as_str();
        Self {
            name: read_text(&volume["metadata"]["name"]),
            claim: format!(
                "{}/{}",
                read_text(&spec["claimRef"]["namespace"]),
                read_text(&spec["claimRef"]["name"])
            ),
            staged_name: handle.map(|handle| hex::encode(Sha256::digest(handle.as_bytes()))),
            is_host_path: spec["hostPath"].is_object(),
        }
    }

    fn is_mounted_as(&self, mount: &MountedVolume) -> bool {
        self.name == mount.name || self.staged_name.as_ref() == Some(&mount.name)
    }
}

#[derive(Debug, Default)]
pub struct RestoredVolumes {
    pub(super) volumes: Vec<VolumeRecord>,
    /// The names of the volumes that have a VolumeAttachment, by node.
    pub(super) attachments: BTreeMap<String, Vec<String>>,
}

impl RestoredVolumes {
    pub async fn read(kube: &KubeClient) -> Result<Self, OperationError> {
        let mut volumes = Vec::new();
        kube.for_each_object("/api/v1/persistentvolumes", |volume| {
            volumes.push(VolumeRecord::new(&volume.trust_as_admin_written()));
        })
        .await?;

        Ok(Self {
            volumes,
            attachments: kube.list_attachments().await?,
        })
    }

    /// Lists the volumes that are mounted or staged on the host, but are not in the restored data.
    pub fn list_only_on_host(&self, host: &NodeSandboxes, pods: &PodsByUid) -> BTreeSet<String> {
        let mounts = &host.found.volumes;
        let is_restored = |mount: &MountedVolume| {
            let pod = mount.pod_uid.as_ref().and_then(|uid| pods.get(uid));
            self.volumes.iter().any(|one| one.is_mounted_as(mount))
                || pod.is_some_and(|pod| pod.volumes.contains(&mount.name))
        };
        // A staged volume that a pod uses is listed once, under its readable name.
        let is_repeated = |mount: &MountedVolume| {
            let mut of_pods = mounts.iter().filter(|other| other.pod_uid.is_some());
            mount.pod_uid.is_none() && of_pods.any(|other| other.source == mount.source)
        };

        mounts
            .iter()
            .filter(|mount| !is_restored(mount) && !is_repeated(mount))
            .map(|mount| format!("{} ({})", mount.name, mount.source))
            .collect()
    }

    /// Lists the volumes that the restored data has in use on the node, but its host has not mounted.
    pub fn list_only_in_data(&self, host: &NodeSandboxes, pods: &PodsByUid) -> BTreeSet<String> {
        let claims: BTreeSet<&String> = pods
            .values()
            .filter(|pod| pod.is_running && host.is_node_of(pod))
            .flat_map(|pod| &pod.claims)
            .collect();
        let attached = host.node_name().and_then(|name| self.attachments.get(name));
        let is_in_use = |volume: &VolumeRecord| {
            claims.contains(&volume.claim)
                || attached.is_some_and(|names| names.contains(&volume.name))
        };

        let mounts = &host.found.volumes;
        self.volumes
            .iter()
            .filter(|volume| !volume.is_host_path && is_in_use(volume))
            .filter(|volume| !mounts.iter().any(|mount| volume.is_mounted_as(mount)))
            .map(|volume| format!("{} (claim {})", volume.name, volume.claim))
            .collect()
    }
}
