//! A new node gets its packages and images without the internet: from a bundle, or else from healthy nodes.

use super::join_context::{JoinContext, NewNode};
use crate::cluster::bundle::image_name::ImageName;
use crate::cluster::bundle::peer_images::PeerImages;
use crate::engine::StepFailure;
use crate::node::{self, probe_pod};
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use std::collections::BTreeSet;

impl JoinContext {
    /// What the bundle can't give is copied from the template afterwards.
    pub(super) async fn install_from_bundle(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        let Some(bundle) = self.bundles.for_host(&new_node.host) else {
            return Ok(());
        };
        let mut names = Vec::new();
        let runtime = new_node.remote.script("systemctl cat containerd.service");
        if self.has_containerd() && runtime.await.is_err() {
            names.push("containerd");
        }
        // Where the other nodes' kubelets are not from packages, the packages' unit would start the wrong one.
        let is_packaged = self
            .peer
            .programs
            .iter()
            .any(|program| &*program.path == "/usr/bin/kubelet");
        if is_packaged && bundle.has_version(&self.version) {
            names.extend(["kubeadm", "kubelet", "kubectl"]);
        }
        if !names.is_empty() {
            bundle.copy_packages().await?;
            bundle.install_packages(&names).await?;
        }
        Ok(())
    }

    fn has_containerd(&self) -> bool {
        self.peer.runtime == Some(super::template_node::ContainerRuntime::Containerd)
    }

    /// containerd runs with its final settings, and the kubelet has not started yet.
    pub(super) async fn provide_images(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        if !self.has_containerd() {
            return Ok(());
        }
        let bundle = self.bundles.for_host(&new_node.host);
        if let Some(bundle) = bundle.filter(|bundle| bundle.has_version(&self.version)) {
            bundle.import_images().await?;
        }
        // Most nodes can pull: they must join even if this fails.
        if let Err(why) = self.copy_peer_images(new_node).await {
            self.run.emit(RunEvent::Note {
                level: MessageLevel::Warning,
                text: format!("images can't be copied from other nodes: {why}"),
                host: Some(new_node.host.clone()),
            });
        }
        Ok(())
    }

    async fn copy_peer_images(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        let nodes = self.kube.nodes().await?;
        let template = node::require_node(&self.site, &nodes, &self.peer.remote.name)?;
        let info = template
            .status
            .as_ref()
            .and_then(|status| status.node_info.as_ref());
        let peers = PeerImages {
            site: &self.site,
            run: &self.run,
            nodes: &nodes,
            architecture: info.map_or("", |info| &info.architecture),
            exporting: &self.bringing,
        };
        let wanted = self
            .list_system_images(new_node, node::name(template))
            .await?;
        peers.copy_missing(&new_node.remote, &wanted).await
    }

    /// Of the sandbox, of the template's static pods and `DaemonSet` pods, and of the cluster's DNS.
    async fn list_system_images(
        &self,
        new_node: &NewNode,
        template: &str,
    ) -> Result<BTreeSet<ImageName>, StepFailure> {
        let has_same_role = node::planes(&self.site).contains(&self.peer.remote.name) == self.plane;
        let mut pods = self.kube.pods_on(template, "").await?;
        pods.retain(|pod| {
            let mut owners = pod.metadata.owner_references.iter().flatten();
            owners.any(|owner| owner.kind == "DaemonSet" || owner.kind == "Node" && has_same_role)
        });
        pods.extend(self.kube.pods_with("k8s-app=kube-dns").await?);
        let sandbox = new_node.remote.script(probe_pod::SANDBOX_IMAGE).await?;
        let specs = pods.iter().filter_map(|pod| pod.spec.as_ref());
        let containers = specs.flat_map(|spec| {
            spec.init_containers
                .iter()
                .flatten()
                .chain(&spec.containers)
        });
        let names = containers.filter_map(|container| container.image.as_deref());
        Ok(names
            .chain([sandbox.trim()])
            .filter_map(ImageName::parse)
            .collect())
    }
}
