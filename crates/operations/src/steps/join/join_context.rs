//! What is done to a machine until it is a node that takes pods.

use super::endpoint_access::HostEntries;
use super::machine_plan::MachinePlan;
use crate::engine::groups;
use crate::engine::tagged_playbook::{StepFileRun, vars};
use crate::engine::{RunContext, StepFailure};
use crate::facts::node::kubeconfig::{self, KubeconfigCluster};
use crate::facts::node::rewrite_settings::{HostSubstitution, NodeNames};
use crate::facts::template::container_runtime;
use crate::facts::template::template_node::TemplateNode;
use crate::facts::urls::{is_local, url_host};
use crate::facts::{node, proxy};
use crate::steps::inspect_machine::NewMachineInspection;
use crate::steps::kubespray;
use crate::steps::labels_taints::NodeMarks;
use crate::steps::maintenance_cordon;
use crate::steps::provisioner::NodeProvisioner;
use crate::tools::bundle::supply::BundleSupply;
use indexmap::IndexMap;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{KubeClient, Node, annotations, is_on, is_ready};
use serde_json::Value as Json;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

pub(super) const STEP_FILE: &str = "add-node.yml";
pub(super) const PAUSE: Duration = Duration::from_millis(300);
pub(super) const SOCKET: &str = "kubeadm.alpha.kubernetes.io/cri-socket";

/// A machine on its way to be a node.
pub(super) struct NewNode {
    pub(super) host: String,
    /// Name and address in Kubernetes.
    pub(super) who: NodeNames,
    pub(super) remote: RemoteHost,
    pub(super) inspection: NewMachineInspection,
    pub(super) marks: NodeMarks,
    pub(super) plan: MachinePlan,
    /// What its `/etc/hosts` gets.
    pub(super) host_entries: HostEntries,
    /// This run has proven it.
    pub(super) is_prepared: AtomicBool,
}

pub(super) struct JoinContext {
    pub(super) cx: RunContext,
    pub(super) kube: KubeClient,
    /// The port at which the API servers listen. A load balancer may have another.
    pub(super) api_port: u16,
    pub(super) peer: TemplateNode,
    /// The node that is most like the template.
    pub(super) witness: Option<TemplateNode>,
    /// The version of the peer's kubelet, and the socket of its container runtime as kubeadm noted it.
    pub(super) version: String,
    pub(super) socket: Option<String>,
    pub(super) provisioner: NodeProvisioner,
    /// They are of the control plane.
    pub(super) plane: bool,
    pub(super) new_nodes: Vec<NewNode>,
    /// Those that the new node inherits from the one that it replaces.
    pub(super) annotations: std::collections::BTreeMap<String, String>,
    pub(super) bundles: BundleSupply,
    /// Images are brought here once, whoever needs them.
    pub(super) bringing: tokio::sync::Mutex<()>,
    /// How long a node may take until it is fit for work.
    pub(super) patience: Duration,
}

impl JoinContext {
    fn parts(&self) -> StepFileRun<'_> {
        self.cx.step_file(match &self.provisioner {
            NodeProvisioner::Own(path) => path,
            _ => STEP_FILE,
        })
    }

    pub(super) fn is_kubesprays(&self) -> bool {
        matches!(self.provisioner, NodeProvisioner::Kubespray(_))
    }

    pub(super) fn choose_kubespray_playbook(&self) -> &'static [&'static str] {
        if self.plane {
            kubespray::PLANES
        } else {
            kubespray::WORKERS
        }
    }

    /// Find what is wrong with the step file while nothing has been changed yet.
    pub(super) fn check_step_file(&self) -> Result<(), StepFailure> {
        if let NodeProvisioner::Kubespray(checkout) = &self.provisioner {
            return checkout.check(&self.cx.site, self.choose_kubespray_playbook());
        }
        let last = match self.provisioner {
            NodeProvisioner::Kubeadm => "join",
            _ => "start",
        };
        for new_node in &self.new_nodes {
            for part in ["prepare", last] {
                self.parts().check(&new_node.host, part, IndexMap::new())?;
            }
        }
        Ok(())
    }

    pub(super) fn adoption(&self, new_node: &NewNode) -> HostSubstitution {
        HostSubstitution {
            from: self.peer.who.clone(),
            to: new_node.who.clone(),
        }
    }

    pub(super) async fn run_part<const N: usize>(
        &self,
        new_node: &NewNode,
        part: &str,
        variables: [(&str, Json); N],
    ) -> Result<(), StepFailure> {
        let file = match part {
            "prepare" | "join" | "start" => self.parts(),
            // A provisioner of the operator's has no other tags.
            _ => self.cx.step_file(STEP_FILE),
        };
        let proxy = proxy::step_variable(&self.cx.site, [&*new_node.host])?;
        file.run(
            &new_node.host,
            part,
            vars(variables.into_iter().chain([proxy])),
        )
        .await
    }

    /// The node of its name, if that is on this very machine.
    pub(super) async fn node_of(&self, new_node: &NewNode) -> Result<Option<Node>, StepFailure> {
        let node = self.kube.node(&new_node.who.name).await?;
        Ok(node.filter(|node| is_on(node, &new_node.inspection.id)))
    }

    /// This very machine is a node that is ready.
    pub(super) async fn is_node(&self, new_node: &NewNode) -> Result<bool, StepFailure> {
        Ok(self.node_of(new_node).await?.as_ref().is_some_and(is_ready))
    }

    pub(super) async fn cordon(&self, name: &str) -> Result<(), StepFailure> {
        let mark = maintenance_cordon::join_mark(&self.cx.run);
        maintenance_cordon::cordon_for_run(&self.kube, name, &mark).await
    }

    /// The way into the cluster that the peer's kubelet has.
    pub(super) fn cluster(&self, new_node: &NewNode) -> Result<KubeconfigCluster, StepFailure> {
        let text = self.adoption(new_node).settings(&self.peer.kubeconfig);
        // An API server whose etcd this kubelet will run isn't there yet.
        let has_own = self.plane && !self.peer.etcd_pod;
        let text = if has_own {
            text.as_str()
        } else {
            kubeconfig::of_worker(&self.peer.kubeconfig, &text, &new_node.who.address)
        };
        let read = |path: &str| {
            let file = self.peer.files.get(path)?;
            Some(file.bytes.expose().clone())
        };
        let mut cluster = KubeconfigCluster::read(text, read).ok_or_else(|| {
            StepFailure::new(format!(
                "{}: {} has no server or no CA certificate",
                self.peer.remote.name, self.peer.kubeconfig_path
            ))
        })?;
        // On a worker that is its balancer, on a control plane its own API server.
        if self.peer.is_on_control_plane() && !has_own && is_local(&cluster.server) {
            cluster.server = self.any_server()?;
        }
        Ok(cluster)
    }

    /// The address of a control plane.
    pub(super) fn any_server(&self) -> Result<String, StepFailure> {
        let control_plane_hosts = groups::control_plane_hosts(&self.cx.site);
        let live = self.kube.host();
        let plane = live.as_ref().or(control_plane_hosts.first());
        let address = plane.and_then(|host| node::address(&self.cx.site, host));
        let address = address.ok_or_else(|| {
            StepFailure::new("the IP address of the control-plane node is unknown")
                .hint("set `ip` for the control-plane hosts in the inventory")
        })?;
        Ok(format!("https://{}:{}", url_host(&address), self.api_port))
    }
}

/// The socket of the container runtime, as kubeadm noted it on the template's Node. Its kubelet can write that note. So the socket has
/// to be a usual one, or stand in the template's settings, which are compared with another node's.
pub(super) fn socket(node: &Node, template: &TemplateNode) -> Option<String> {
    let socket = annotations(node).take_to_confirm().get(SOCKET)?;
    let is_usual = container_runtime::is_usual_socket(socket);
    let is_configured = template.files.values().any(|file| {
        let text = String::from_utf8_lossy(file.bytes.expose());
        text.lines()
            .any(|line| !line.trim_start().starts_with('#') && line.contains(socket.as_str()))
    });
    (kubeconfig::is_plain(socket) && (is_usual || is_configured)).then(|| socket.clone())
}
