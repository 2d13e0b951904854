//! Gives a new node its packages and images without the internet: from a bundle, or else from
//! healthy nodes.

use super::join_context::{JoinContext, NewNode};
use crate::probe_pod;
use kopsrun_cluster::kube::system_info;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::node;
use kopsrun_facts::template::container_runtime::ContainerRuntime;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::OperationError;
use kopsrun_tools::bundle::image_name::ImageName;
use kopsrun_tools::bundle::peer_images::PeerImages;
use serde_json::json;
use std::collections::BTreeSet;

impl JoinContext {
    /// Installs the packages of the host's bundle, if it has one. Anything that the bundle lacks is
    /// copied from the template afterwards.
    pub(super) async fn install_from_bundle(
        &self,
        new_node: &NewNode,
    ) -> Result<(), OperationError> {
        let Some(bundle) = self.bundles.for_host(&new_node.host) else {
            return Ok(());
        };

        let mut names = Vec::new();
        let remote = self.connect(new_node).await?;
        let runtime = remote.command(&["systemctl", "cat", "containerd.service"]);
        let is_copied = self.peer.system.programs.iter().any(|program| {
            program.path.ends_with("/containerd") && self.peer.system.owner(&program.path).is_none()
        });
        if self.has_containerd() && !is_copied && runtime.await.is_err() {
            names.push("containerd");
        }

        // If the other nodes' kubelets are not from packages, the package's unit would start the
        // wrong one.
        let is_packaged = self
            .peer
            .system
            .programs
            .iter()
            .any(|program| &*program.path == "/usr/bin/kubelet");
        if is_packaged && bundle.has_version(&self.version) {
            names.extend(["kubeadm", "kubelet", "kubectl"]);
        }

        if !names.is_empty() {
            bundle.copy_packages(&self.cx.site).await?;
            let installer = bundle.installer();
            let command = json!([&["sh", &installer][..], &names].concat());
            self.run_part(new_node, "bundle", [("node_bundle_command", command)])
                .await?;
        }
        Ok(())
    }

    fn has_containerd(&self) -> bool {
        self.peer.runtime == Some(ContainerRuntime::Containerd)
    }

    /// Gives the machine its images. Call it when the runtime runs with its final settings, and
    /// before the kubelet starts.
    ///
    /// # Errors
    /// The machine can't get the sandbox image, without which no pod starts.
    pub(super) async fn provide_images(&self, new_node: &NewNode) -> Result<(), OperationError> {
        // With dockershim, the kubelet's flags name the sandbox image, and kubeadm writes those later.
        if self.peer.has_dockershim {
            return Ok(());
        }

        let host = &new_node.host;
        let remote = self.connect(new_node).await?;
        let sandbox = ImageName::parse(&probe_pod::read_sandbox_image(&remote).await?);
        let sandbox = sandbox.ok_or_else(|| {
            OperationError::new(format!(
                "{host}: the runtime's settings have no valid sandbox image"
            ))
        })?;

        let runtime = match self.peer.runtime {
            Some(ContainerRuntime::Containerd) => {
                self.import_images(new_node, &sandbox).await?;
                "containerd"
            }
            Some(ContainerRuntime::Docker) => "docker",
            _ => "other",
        };
        let variables = [
            ("node_runtime", json!(runtime)),
            ("node_sandbox_image", json!(sandbox.to_string())),
        ];
        self.run_part(new_node, "sandbox-image", variables).await.map_err(|why| {
            OperationError::new(format!("{host} lacks the sandbox image {sandbox}, and the pull failed: {why}"))
                .hint("let the machine reach the registry, or import the image there; then run this command again")
        })
    }

    async fn import_images(
        &self,
        new_node: &NewNode,
        sandbox: &ImageName,
    ) -> Result<(), OperationError> {
        let bundle = self.bundles.for_host(&new_node.host);
        if let Some(bundle) = bundle.filter(|bundle| bundle.has_version(&self.version)) {
            bundle.import_images(&self.cx.site).await?;
        }
        // Most nodes can pull images themselves, so they must join even if the copy fails.
        if let Err(why) = self.copy_peer_images(new_node, sandbox).await {
            self.cx.warn(
                Some(&new_node.host),
                format!("images can't be copied from other nodes: {why}"),
            );
        }
        Ok(())
    }

    async fn copy_peer_images(
        &self,
        new_node: &NewNode,
        sandbox: &ImageName,
    ) -> Result<(), OperationError> {
        let nodes = self.cx.kube().await?.nodes().await?;
        let template = node::require_node(&self.cx.site, &nodes, &self.peer.host)?;
        let info = system_info(template).use_with_cross_check();
        let peers = PeerImages {
            cx: &self.cx,
            nodes: &nodes,
            architecture: info.map_or("", |info| &info.architecture),
            exporting: &self.bringing,
        };
        let mut wanted = self.list_system_images(node::name(template)).await?;
        wanted.insert(sandbox.clone());
        peers
            .copy_missing(&self.connect(new_node).await?, &wanted)
            .await
    }

    /// Returns the images of the template's static pods and DaemonSet pods, and of the cluster's DNS.
    async fn list_system_images(
        &self,
        template: &str,
    ) -> Result<BTreeSet<ImageName>, OperationError> {
        let has_same_role = self.peer.has_same_role;
        let kube = self.cx.kube().await?;
        let mut pods = kube.pods_on(template, "").await?.use_for_this_object_only();
        pods.retain(|pod| {
            let mut owners = pod.metadata.owner_references.iter().flatten();
            owners.any(|owner| owner.kind == "DaemonSet" || owner.kind == "Node" && has_same_role)
        });
        pods.extend(kube.system_pods("k8s-app=kube-dns").await?);

        let specs = pods.iter().filter_map(|pod| pod.spec.as_ref());
        let containers = specs.flat_map(|spec| {
            spec.init_containers
                .iter()
                .flatten()
                .chain(&spec.containers)
        });
        let names = containers.filter_map(|container| container.image.as_deref());
        Ok(names.filter_map(ImageName::parse).collect())
    }
}
