//! Kubernetes objects without the fields in which people keep secrets, so that they can go into a
//! bug report.
//!
//! Each object is built anew from the fields that are named here. A field that Kubernetes adds
//! later is therefore left out.

use super::CORDON;
use k8s_openapi::api::core::v1::{
    Container, ContainerStatus, Node, NodeStatus, PersistentVolume, PersistentVolumeSpec,
    PersistentVolumeStatus, Pod, PodCondition, PodSpec, PodStatus, Volume,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use std::ops::Deref;

/// An object that has lost its environment, arguments, images, messages and annotation values.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Redacted<T>(T);

impl<T: Redact> Redacted<T> {
    pub fn new(object: T) -> Self {
        Self(object.redact())
    }
}

impl<T: Redact> Redacted<Vec<T>> {
    pub fn push(&mut self, object: T) {
        self.0.push(object.redact());
    }
}

impl Redacted<Vec<Node>> {
    /// Replaces the note on who has cordoned a node, because it has the operator's login name.
    pub fn hide_cordon_authors(&mut self) {
        let annotations = self
            .0
            .iter_mut()
            .flat_map(|node| &mut node.metadata.annotations);
        for note in annotations.filter_map(|all| all.get_mut(CORDON)) {
            "an operator".clone_into(note);
        }
    }
}

impl<T> Deref for Redacted<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// An object that can be [`Redacted`].
pub trait Redact {
    /// Returns the object with only the fields that plans read.
    #[must_use]
    fn redact(self) -> Self;
}

impl<T: Redact> Redact for Vec<T> {
    fn redact(self) -> Self {
        self.into_iter().map(T::redact).collect()
    }
}

impl<T: Redact> Redact for Option<T> {
    fn redact(self) -> Self {
        self.map(T::redact)
    }
}

impl Redact for ObjectMeta {
    fn redact(self) -> Self {
        // `kubectl apply` keeps a copy of the whole object in an annotation.
        let mut annotations = self.annotations;
        for (key, value) in annotations.iter_mut().flatten() {
            if key != CORDON {
                *value = String::new();
            }
        }

        Self {
            name: self.name,
            namespace: self.namespace,
            uid: self.uid,
            labels: self.labels,
            annotations,
            owner_references: self.owner_references,
            finalizers: self.finalizers,
            // These name fields and their writers, but no values.
            managed_fields: self.managed_fields,
            creation_timestamp: self.creation_timestamp,
            deletion_timestamp: self.deletion_timestamp,
            ..Self::default()
        }
    }
}

impl Redact for Node {
    fn redact(self) -> Self {
        let status = self.status.map(|mut status| {
            for condition in status.conditions.iter_mut().flatten() {
                condition.message = None;
            }
            NodeStatus {
                addresses: status.addresses,
                allocatable: status.allocatable,
                conditions: status.conditions,
                node_info: status.node_info,
                ..NodeStatus::default()
            }
        });
        Self {
            metadata: self.metadata.redact(),
            spec: self.spec,
            status,
        }
    }
}

impl Redact for Pod {
    fn redact(self) -> Self {
        let spec = self.spec.map(|spec| PodSpec {
            node_name: spec.node_name,
            node_selector: spec.node_selector,
            affinity: spec.affinity,
            tolerations: spec.tolerations,
            topology_spread_constraints: spec.topology_spread_constraints,
            priority_class_name: spec.priority_class_name,
            overhead: spec.overhead,
            containers: spec.containers.redact(),
            init_containers: spec.init_containers.redact(),
            volumes: spec.volumes.redact(),
            ..PodSpec::default()
        });
        let status = self.status.map(|status| PodStatus {
            phase: status.phase,
            conditions: status.conditions.redact(),
            container_statuses: status.container_statuses.and_then(keep_crashes),
            ..PodStatus::default()
        });
        Self {
            metadata: self.metadata.redact(),
            spec,
            status,
        }
    }
}

/// Returns only how often each container that is not ready was restarted, or `None` if none was.
fn keep_crashes(statuses: Vec<ContainerStatus>) -> Option<Vec<ContainerStatus>> {
    let crashed = statuses
        .into_iter()
        .filter(|one| !one.ready && one.restart_count > 0);
    let counts: Vec<_> = crashed
        .map(|one| ContainerStatus {
            restart_count: one.restart_count,
            ..ContainerStatus::default()
        })
        .collect();
    (!counts.is_empty()).then_some(counts)
}

impl Redact for Container {
    fn redact(self) -> Self {
        Self {
            name: self.name,
            ports: self.ports,
            resources: self.resources,
            restart_policy: self.restart_policy,
            volume_mounts: self.volume_mounts,
            ..Self::default()
        }
    }
}

impl Redact for Volume {
    fn redact(self) -> Self {
        Self {
            name: self.name,
            empty_dir: self.empty_dir,
            host_path: self.host_path,
            persistent_volume_claim: self.persistent_volume_claim,
            // Of a disk, only its kind stays.
            aws_elastic_block_store: self.aws_elastic_block_store.and(Some(Default::default())),
            azure_disk: self.azure_disk.and(Some(Default::default())),
            cinder: self.cinder.and(Some(Default::default())),
            fc: self.fc.and(Some(Default::default())),
            gce_persistent_disk: self.gce_persistent_disk.and(Some(Default::default())),
            iscsi: self.iscsi.and(Some(Default::default())),
            rbd: self.rbd.and(Some(Default::default())),
            vsphere_volume: self.vsphere_volume.and(Some(Default::default())),
            ..Self::default()
        }
    }
}

impl Redact for PodCondition {
    fn redact(self) -> Self {
        Self {
            type_: self.type_,
            status: self.status,
            ..Self::default()
        }
    }
}

impl Redact for PersistentVolume {
    fn redact(self) -> Self {
        let spec = self.spec.map(|spec| PersistentVolumeSpec {
            access_modes: spec.access_modes,
            claim_ref: spec.claim_ref,
            host_path: spec.host_path,
            local: spec.local,
            node_affinity: spec.node_affinity,
            ..PersistentVolumeSpec::default()
        });
        let status = self.status.map(|status| PersistentVolumeStatus {
            phase: status.phase,
            ..PersistentVolumeStatus::default()
        });
        Self {
            metadata: self.metadata.redact(),
            spec,
            status,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    fn redact<T: Redact + Serialize + DeserializeOwned>(object: Value) -> String {
        let object: T = serde_json::from_value(object).expect("an object");
        json!(Redacted::new(object)).to_string()
    }

    #[test]
    fn the_usual_places_of_secrets_are_left_out() {
        let metadata = json!({ "name": "web", "annotations": { "last-applied": "hunter2" } });
        let container = json!({
            "name": "web",
            "image": "hunter2.example/web",
            "args": ["--password=hunter2"],
            "env": [{ "name": "PASSWORD", "value": "hunter2" }],
            "livenessProbe": { "exec": { "command": ["login", "hunter2"] } },
        });
        let driver = json!({ "driver": "smb", "volumeHandle": "1", "volumeAttributes": { "key": "hunter2" } });
        let conditions = json!([{ "type": "Ready", "status": "False", "message": "hunter2" }]);

        let pod = redact::<Pod>(json!({
            "metadata": metadata,
            "spec": { "containers": [container], "initContainers": [container], "volumes": [{ "name": "share", "csi": driver }] },
            "status": { "message": "hunter2", "conditions": conditions },
        }));
        let node =
            redact::<Node>(json!({ "metadata": metadata, "status": { "conditions": conditions } }));
        let volume =
            redact::<PersistentVolume>(json!({ "metadata": metadata, "spec": { "csi": driver } }));

        for text in [pod, node, volume] {
            assert!(text.contains("web") && !text.contains("hunter2"), "{text}");
        }
    }
}
