//! The state and helpers shared by the steps that turn machines into nodes.

use super::endpoint_access::HostEntries;
use super::machine_plan::MachinePlan;
use crate::bundle_supply::BundleSupply;
use crate::kubespray;
use crate::labels_taints::NodeMarks;
use crate::maintenance_cordon;
use crate::provisioner::NodeProvisioner;
use kopsrun_cluster::kube::{Node, is_on, is_ready};
use kopsrun_cluster::{ReleaseVersion, RemoteHost};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::new_machine::NewMachineInspection;
use kopsrun_facts::node::kubeconfig::{self, KubeconfigCluster};
use kopsrun_facts::node::rewrite_settings::{HostSubstitution, NodeNames};
use kopsrun_facts::template::container_runtime;
use kopsrun_facts::template::template_node::TemplateNode;
use kopsrun_facts::urls::{is_local, url_host};
use kopsrun_facts::{node, proxy};
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::groups;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, RunContext};
use serde_json::Value as Json;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

pub const STEP_FILE: &str = "add-node.yml";
pub(super) const PAUSE: Duration = Duration::from_millis(300);

/// A machine that is becoming a node.
pub(super) struct NewNode {
    pub(super) host: String,
    /// The name and address of the node in Kubernetes.
    pub(super) identity: NodeNames,
    pub(super) inspection: NewMachineInspection,
    pub(super) marks: NodeMarks,
    pub(super) plan: MachinePlan,
    /// The entries to add to the machine's `/etc/hosts`.
    pub(super) host_entries: HostEntries,
    /// True once this run has prepared the machine and tried its kubelet.
    pub(super) is_prepared: AtomicBool,
}

pub(super) struct JoinContext {
    pub(super) cx: RunContext,
    /// The port at which the API servers listen. A load balancer may have another.
    pub(super) api_port: u16,
    pub(super) peer: TemplateNode,
    /// The node that is most similar to the template.
    pub(super) witness: Option<TemplateNode>,
    /// The version of the new kubelets. Only with kubespray can it differ from the template's.
    pub(super) version: String,
    /// The socket of the template's container runtime, as kubeadm has recorded it.
    pub(super) socket: Option<String>,
    pub(super) provisioner: NodeProvisioner,
    /// True if the new nodes are control-plane nodes.
    pub(super) is_control_plane: bool,
    pub(super) new_nodes: Vec<NewNode>,
    /// The annotations that the new node inherits from the node that it replaces.
    pub(super) annotations: std::collections::BTreeMap<String, String>,
    pub(super) bundles: BundleSupply,
    /// Held while images are fetched to the controller, so that each is fetched only once.
    pub(super) bringing: tokio::sync::Mutex<()>,
    /// The time that a node may take to become healthy.
    pub(super) patience: Duration,
    /// True if the operator's tasks run before the join, and may write files on the machine.
    pub(super) has_hook: bool,
}

impl JoinContext {
    /// Returns the step file that has the tags `prepare`, `join` and `start`.
    fn main_step_file(&self) -> &str {
        match &self.provisioner {
            NodeProvisioner::Own(path) => path,
            _ => STEP_FILE,
        }
    }

    pub(super) async fn connect(&self, new_node: &NewNode) -> Result<RemoteHost, OperationError> {
        Ok(self.cx.site.host(&new_node.host).await?)
    }

    pub(super) async fn connect_template(&self) -> Result<RemoteHost, OperationError> {
        Ok(self.cx.site.host(&self.peer.host).await?)
    }

    pub(super) fn is_kubesprays(&self) -> bool {
        matches!(self.provisioner, NodeProvisioner::Kubespray(_))
    }

    pub(super) fn choose_kubespray_playbook(&self) -> kubespray::KubesprayPlaybook {
        if self.is_control_plane {
            kubespray::CONTROL_PLANE
        } else {
            kubespray::WORKERS
        }
    }

    pub(super) fn parse_version(&self) -> Result<ReleaseVersion, OperationError> {
        parse_template_version(&self.version)
    }

    /// Checks the step file for faults before anything is changed.
    pub(super) fn check_step_file(&self, state: &ClusterState) -> PlanResult<()> {
        if let NodeProvisioner::Kubespray(checkout) = &self.provisioner {
            let version = self.parse_version()?;
            for new_node in &self.new_nodes {
                checkout.require_version(&self.cx.site, &new_node.host, version, state)?;
            }
            return checkout.check(self.choose_kubespray_playbook(), version, state);
        }
        let last = match self.provisioner {
            NodeProvisioner::Kubeadm => "join",
            _ => "start",
        };
        let file = self.main_step_file();
        let checks = self
            .new_nodes
            .iter()
            .map(|new_node| state.check_step_file(file, &new_node.host, &["prepare", last]));
        collect_all(checks).map(drop)
    }

    /// Returns the substitution of the template's names and addresses by those of the new node.
    pub(super) fn adoption(&self, new_node: &NewNode) -> HostSubstitution {
        HostSubstitution {
            from: self.peer.identity.clone(),
            to: new_node.identity.clone(),
        }
    }

    /// Runs the tasks with the tag `part` on the new machine.
    pub(super) async fn run_part<const N: usize>(
        &self,
        new_node: &NewNode,
        part: &str,
        variables: [(&str, Json); N],
    ) -> Result<(), OperationError> {
        let file = match part {
            "prepare" | "join" | "start" => self.main_step_file(),
            // The operator's own playbook has only the three tags above.
            _ => STEP_FILE,
        };
        let proxy = proxy::step_variable(&self.cx.site, [&*new_node.host])?;
        self.cx
            .step_file(file)
            .run(
                &new_node.host,
                part,
                vars(variables.into_iter().chain([proxy])),
            )
            .await
    }

    /// Returns the node with the machine's name, or `None` if none runs on this very machine.
    pub(super) async fn node_of(&self, new_node: &NewNode) -> Result<Option<Node>, OperationError> {
        let node = self.cx.kube().await?.node(&new_node.identity.name).await?;
        Ok(node.filter(|node| is_on(node, &new_node.inspection.id)))
    }

    /// Returns true if this very machine is a Ready node.
    pub(super) async fn is_node(&self, new_node: &NewNode) -> Result<bool, OperationError> {
        Ok(self.node_of(new_node).await?.as_ref().is_some_and(is_ready))
    }

    pub(super) async fn cordon(&self, name: &str) -> Result<(), OperationError> {
        let mark = maintenance_cordon::join_mark(&self.cx.run);
        maintenance_cordon::cordon_for_run(self.cx.kube().await?, name, &mark).await
    }

    /// Returns the API server and CA for the new kubelet, derived from the template's kubeconfig.
    pub(super) async fn cluster(
        &self,
        new_node: &NewNode,
    ) -> Result<KubeconfigCluster, OperationError> {
        let api_host = self.cx.kube().await?.host();
        self.derive_cluster(new_node, api_host.as_deref())
    }

    /// Does the work of [`Self::cluster`]. `api_host` is as for [`Self::choose_server`].
    pub(super) fn derive_cluster(
        &self,
        new_node: &NewNode,
        api_host: Option<&str>,
    ) -> Result<KubeconfigCluster, OperationError> {
        let text = self.adoption(new_node).settings(&self.peer.kubeconfig);
        // If this kubelet will run etcd, the node's own API server doesn't exist yet.
        let has_own = self.is_control_plane && !self.peer.etcd_pod;
        let text = if has_own {
            text.as_str()
        } else {
            kubeconfig::of_worker(&self.peer.kubeconfig, &text, &new_node.identity.address)
        };

        let read = |path: &str| {
            let file = self.peer.files.get(path)?;
            Some(file.bytes.expose().clone())
        };
        let mut cluster = KubeconfigCluster::read(text, read).ok_or_else(|| {
            OperationError::new(format!(
                "{}: {} has no server or no CA certificate",
                self.peer.host, self.peer.kubeconfig_path
            ))
        })?;

        // A local address is the API server itself on the template, but would be the load balancer
        // on a worker.
        if self.peer.is_on_control_plane() && !has_own && is_local(&cluster.server) {
            cluster.server = self.choose_server(api_host)?;
        }
        Ok(cluster)
    }

    /// Returns the URL of one API server, preferably that of `api_host`, to which kopsrun is
    /// connected.
    pub(super) fn choose_server(&self, api_host: Option<&str>) -> Result<String, OperationError> {
        let control_plane_hosts = groups::control_plane_hosts(&self.cx.site);
        let host = api_host.or(control_plane_hosts.first().map(String::as_str));
        let address = host.and_then(|host| node::address(&self.cx.site, host));
        let address = address.ok_or_else(|| {
            OperationError::new("the IP address of the control-plane node is unknown")
                .hint("set `ip` for the control-plane hosts in the inventory")
        })?;
        Ok(format!("https://{}:{}", url_host(&address), self.api_port))
    }
}

pub(super) fn parse_template_version(version: &str) -> Result<ReleaseVersion, OperationError> {
    ReleaseVersion::parse(version).ok_or_else(|| {
        OperationError::new(format!(
            "the template node reports the invalid kubelet version '{version}'"
        ))
    })
}

/// Returns the socket of the container runtime, as kubeadm has annotated it on the template's Node.
/// The kubelet can write that annotation, so this returns `None` unless the socket is a usual one
/// or appears in the template's settings, which are compared with another node's.
pub(super) fn find_socket(
    node: &Node,
    template: &TemplateNode,
    state: &ClusterState,
) -> PlanResult<Option<String>> {
    let Some(socket) = state.runtime_socket(node)? else {
        return Ok(None);
    };

    let is_usual = container_runtime::is_usual_socket(socket);
    let is_configured = template.files.values().any(|file| {
        let text = String::from_utf8_lossy(file.bytes.expose());
        text.lines()
            .any(|line| !line.trim_start().starts_with('#') && line.contains(socket))
    });
    Ok((is_usual || is_configured).then(|| socket.to_owned()))
}
