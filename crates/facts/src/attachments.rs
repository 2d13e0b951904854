//! Reads when the VolumeAttachments were made.

use crate::node;
use jiff::Timestamp;
use kopsrun_cluster::kube::{KubeClient, Node};
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

#[derive(Debug, Serialize, Deserialize)]
pub struct AttachmentAge {
    /// The name of the VolumeAttachment.
    pub name: String,
    node: Option<String>,
    created: Option<Timestamp>,
}

impl AttachmentAge {
    pub async fn read_all(kube: &KubeClient) -> Result<Vec<Self>, OperationError> {
        let path = "/apis/storage.k8s.io/v1/volumeattachments";
        let attachments = kube.objects(path).await?.use_for_display();
        let read_age = |attachment: &Json| {
            let created = attachment["metadata"]["creationTimestamp"].as_str();
            Some(Self {
                name: attachment["metadata"]["name"].as_str()?.to_owned(),
                node: attachment["spec"]["nodeName"].as_str().map(str::to_owned),
                created: created.and_then(|time| time.parse().ok()),
            })
        };
        Ok(attachments.iter().flatten().filter_map(read_age).collect())
    }

    /// Returns true if the node is gone or newer, so that the attachment is for an earlier machine.
    pub fn is_stale(&self, nodes: &[Node]) -> bool {
        let mut own = nodes
            .iter()
            .filter(|one| self.node.as_deref() == Some(node::name(one)));
        !own.any(|one| one.metadata.creation_timestamp.as_ref().map(|time| time.0) <= self.created)
    }
}
