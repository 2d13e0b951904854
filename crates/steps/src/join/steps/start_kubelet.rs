//! Registers a machine as a node that takes no pods yet. This is a separate step if the kubelet has
//! to run etcd, and otherwise the first half of the step `join`.

use super::prove_machine::PROVEN;
use crate::join::join_context::{JoinContext, NewNode, PAUSE};
use crate::maintenance_cordon::is_joining;
use crate::provisioner::NodeProvisioner;
use jiff::SignedDuration;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{Node, is_ready, is_unreachable};
use kopsrun_cluster::machine::layout::{
    KUBEADM_FLAGS, KUBEADM_INSTANCE_CONFIG, KUBEADM_KUBELET_CONFIG, KUBELET_UNIT,
};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::host::read_unit_log;
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::node::kubeconfig;
use kopsrun_facts::node::rewrite_settings::HostSubstitution;
use kopsrun_facts::template::compare_files::compare_file;
use kopsrun_facts::template::container_runtime::SOCKET_ANNOTATION;
use kopsrun_facts::template::node_files::NodeFile;
use kopsrun_facts::urls::is_local;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::host_files;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep, StepCheck};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// The lifetime of kubeadm's bootstrap token. A join takes about a minute.
const TOKEN_LIFETIME: SignedDuration = SignedDuration::from_mins(15);
/// The longest time that a kubelet may take to register its node.
const REGISTER_LIMIT: Duration = Duration::from_secs(120);
/// kubeadm's join configuration on the machine. Only root can read it, and it is removed after use.
const JOIN: &str = "/run/kopsrun-join.yaml";
const JOIN_ACCESS: &str = "/run/kopsrun-join.conf";
const PRIVATE: [&str; 3] = ["0600", "root", "root"];

pub(super) fn step(node_join: &Arc<JoinContext>, hosts: &[String]) -> SharedStep {
    let sentence = "issue its certificate and start it, so that it can run the etcd member; no other pods are scheduled yet";
    StepDefinition::new(
        "start-kubelet",
        JoinContext::check_enlisted,
        JoinContext::enlist_all,
    )
    .title(format!("Start the kubelet on {}", hosts.join(", ")))
    .sentence(sentence)
    .undo(JoinContext::undo_enlist)
    .bind_context(node_join)
}

impl JoinContext {
    async fn check_enlisted(&self) -> Result<StepCheck, OperationError> {
        for new_node in &self.new_nodes {
            let node = self.node_of(new_node).await?;
            // Labels and taints are set last. Without them the node may get pods not meant for it.
            if !node.is_some_and(|node| new_node.marks.are_on(&node)) {
                return Ok(StepCheck::Needed);
            }
        }
        Ok(StepCheck::Done("running and registered".to_owned()))
    }

    async fn enlist_all(&self) -> Result<(), OperationError> {
        let registrations = self
            .new_nodes
            .iter()
            .map(|new_node| self.register_node(new_node));
        futures::future::try_join_all(registrations).await.map(drop)
    }

    /// Registers the machine as a node that takes no pods yet, and removes its bootstrap token.
    pub(super) async fn register_node(&self, new_node: &NewNode) -> Result<(), OperationError> {
        let registered = self.register(new_node).await;
        registered.and(self.remove_token(new_node).await)
    }

    async fn register(&self, new_node: &NewNode) -> Result<(), OperationError> {
        let name = &new_node.identity.name;
        let node = self.node_of(new_node).await?;
        // A run that was killed just after the kubelet's start has set no cordon.
        let is_new = node.as_ref().is_none_or(is_joining) || self.is_proven(new_node).await?;
        match &node {
            Some(node) if is_new && self.can_continue_start(node) => {
                self.continue_start(new_node, node).await?;
            }
            Some(node) if is_ready(node) => {}
            _ => self.start_kubelet(new_node).await?,
        }
        self.wait_for_registration(new_node).await?;

        // Cordon before the node is Ready and gets pods that aren't meant for it. A node that is
        // already in service stays in service.
        if is_new {
            self.cordon(name).await?;
        }
        if is_new && self.provisioner == NodeProvisioner::Kubeadm {
            self.restore_settings(new_node).await?;
        }
        self.connect(new_node).await?.remove(PROVEN).await?;

        let kube = self.cx.kube().await?;
        for (key, value) in &self.annotations {
            kube.set_annotation(name, key, Some(value)).await?;
        }
        new_node.marks.put_on(kube, name).await?;
        // Without this annotation kubeadm doesn't upgrade the node, however it was set up.
        if let Some(socket) = &self.socket {
            kube.set_annotation(name, SOCKET_ANNOTATION, Some(socket))
                .await?;
        }
        Ok(())
    }

    /// Returns true if an earlier run may have left a working kubelet. A joining node may only wait
    /// for its network add-on, and a second `kubeadm join` fails if the node gets Ready meanwhile.
    fn can_continue_start(&self, node: &Node) -> bool {
        // kubespray installs the network add-on itself, and may not have come so far.
        !self.is_kubesprays() && (is_ready(node) || is_joining(node) && !is_unreachable(node))
    }

    /// Starts the kubelet with access to the cluster, in the way of the provisioner.
    async fn start_kubelet(&self, new_node: &NewNode) -> Result<(), OperationError> {
        match &self.provisioner {
            NodeProvisioner::Kubeadm => {
                self.join_by_kubeadm(new_node).await?;
                // kubeadm starts only the kubelet.
                let others = self.peer.services.iter().filter(|name| *name != "kubelet");
                self.start_services(new_node, others.collect()).await?;
            }
            // The operator's own step file gets the same preparation as kopsrun's.
            NodeProvisioner::Binaries | NodeProvisioner::Own(_) => {
                self.certify(new_node).await?;
                self.start_services(new_node, self.peer.services.iter().collect())
                    .await?;
            }
            NodeProvisioner::Kubespray(kubespray) => {
                let playbook = self.choose_kubespray_playbook();
                let version = self.parse_version()?;
                kubespray
                    .join_node(&self.cx, version, playbook, &new_node.host)
                    .await?;
            }
        }
        Ok(())
    }

    /// Starts what doesn't run on a registered node. A node is Ready with only its kubelet, even if
    /// a killed run has not started kube-proxy.
    async fn continue_start(&self, new_node: &NewNode, node: &Node) -> Result<(), OperationError> {
        let machine = read_machine(&self.connect(new_node).await?).await?;
        if !is_ready(node) && !machine.is_kubelet_running() {
            return self.start_kubelet(new_node).await;
        }

        let is_running = |name: &str| {
            machine
                .components
                .iter()
                .any(|component| component.kind.program() == name && component.process.is_some())
        };
        let stopped = self.peer.services.iter().filter(|name| !is_running(name));
        self.start_services(new_node, stopped.collect()).await
    }

    async fn start_services(
        &self,
        new_node: &NewNode,
        services: Vec<&String>,
    ) -> Result<(), OperationError> {
        if services.is_empty() {
            return Ok(());
        }
        let services = [("node_services", json!(services))];
        self.run_part(new_node, "start", services).await
    }

    async fn wait_for_registration(&self, new_node: &NewNode) -> Result<(), OperationError> {
        let name = &new_node.identity.name;
        let limit = REGISTER_LIMIT.min(self.patience);
        let probe = async || Ok(self.node_of(new_node).await?.map(drop).ok_or(String::new()));
        let on_timeout = |_| {
            OperationError::new(format!(
                "the kubelet on {name} was started, but has not registered after {} s",
                limit.as_secs()
            ))
            .hint(
                suggest_command("check its log", "kopsrun exec")
                    .value(&new_node.host)
                    .words("-b -m command -a")
                    .value("journalctl -u kubelet -n 50"),
            )
        };
        let waited = self
            .cx
            .wait()
            .until(
                &format!("{name} to register"),
                PAUSE,
                limit,
                probe,
                on_timeout,
            )
            .await;

        if waited.is_err()
            && !self.cx.stop.is_cancelled()
            && let Ok(remote) = self.connect(new_node).await
            && let Some(complaint) = read_last_error(&remote).await
        {
            return waited
                .map_err(|on_timeout| on_timeout.hint(format!("last kubelet error: {complaint}")));
        }
        waited
    }

    /// Gives the kubelet a client certificate and a kubeconfig. The key is generated on the machine
    /// and stays there.
    async fn certify(&self, new_node: &NewNode) -> Result<(), OperationError> {
        let remote = &self.connect(new_node).await?;
        let name = &new_node.identity.name;
        let dir = "/var/lib/kubelet/pki";
        self.run_part(new_node, "kubelet-key", [("node_kubelet_pki", json!(dir))])
            .await?;

        let key = format!("{dir}/kopsrun.key");
        let subject = format!("/O=system:nodes/CN=system:node:{name}");
        let request = remote
            .command(&["openssl", "req", "-new", "-key", &key, "-subj", &subject])
            .await?;
        let signed = self.cx.kube().await?.sign_kubelet(name, &request).await?;
        remote
            .write(&format!("{dir}/kopsrun.crt"), signed.as_bytes(), PRIVATE)
            .await?;
        self.run_part(
            new_node,
            "kubelet-certificate",
            [("node_kubelet_pki", json!(dir))],
        )
        .await?;

        let credentials = ["client-certificate", "client-key"]
            .map(|key| format!("{key}: {}", kubeconfig::CERTIFICATE));
        let text = self
            .cluster(new_node)
            .await?
            .kubeconfig("kubelet", &credentials);
        remote
            .write(&self.peer.kubeconfig_path, text.as_bytes(), PRIVATE)
            .await?;
        Ok(())
    }

    async fn join_by_kubeadm(&self, new_node: &NewNode) -> Result<(), OperationError> {
        let kube = self.cx.kube().await?;
        let mut cluster = self.cluster(new_node).await?;
        // A new control-plane node's own API server runs only once this kubelet does.
        if self.is_control_plane || is_local(&cluster.server) {
            cluster.server = self.choose_server(kube.host().as_deref())?;
        }
        let token = kube
            .create_bootstrap_token(&new_node.identity.name, TOKEN_LIFETIME)
            .await?;
        let access = cluster.kubeconfig("joining", &[format!("token: {}", token.expose())]);

        // From 1.34 on, kubeadm records the runtime's socket in a file.
        let instance = self
            .peer
            .files
            .get(KUBEADM_INSTANCE_CONFIG)
            .map(|file| String::from_utf8_lossy(file.bytes.expose()));
        let socket = instance.and_then(|text| kubeconfig::value(&text, "containerRuntimeEndpoint"));
        let configuration = kubeconfig::join_configuration(
            &self.version,
            &new_node.identity.name,
            [
                new_node.identity.address.as_str(),
                &new_node.identity.second_address,
            ]
            .join(",")
            .trim_end_matches(','),
            socket.as_deref().or(self.socket.as_deref()),
            JOIN_ACCESS,
        );

        let remote = &self.connect(new_node).await?;
        remote
            .write(JOIN_ACCESS, access.as_bytes(), PRIVATE)
            .await?;
        remote
            .write(JOIN, configuration.as_bytes(), PRIVATE)
            .await?;
        self.run_part(
            new_node,
            "join",
            [
                ("kubeadm_config", json!(JOIN)),
                ("node_is_control_plane", json!(self.is_control_plane)),
            ],
        )
        .await
    }

    /// Restores the planned kubelet settings after `kubeadm join`. kubeadm writes them from a
    /// ConfigMap, which lacks the changes that were made on the nodes.
    async fn restore_settings(&self, new_node: &NewNode) -> Result<(), OperationError> {
        let remote = &self.connect(new_node).await?;
        let written = host_files::files(remote, &[KUBEADM_FLAGS, KUBEADM_KUBELET_CONFIG]).await?;
        let names = HostSubstitution {
            from: new_node.identity.clone(),
            to: new_node.identity.clone(),
        };
        let mut files = new_node.plan.files.clone();
        files.retain(|file| written.contains_key(file.path()) || file.path().ends_with("/ca.crt"));
        let is_changed = files
            .iter()
            .any(|file| match (file, written.get(file.path())) {
                (NodeFile::File { content, .. }, Some(now)) => {
                    let contents: [&[u8]; 2] = [content.expose(), now.bytes.expose()];
                    compare_file(file.path(), contents, &names).is_some()
                }
                _ => false,
            });

        self.place_files(new_node, &files).await?;
        if is_changed {
            remote.control_unit("restart", KUBELET_UNIT).await?;
        }
        Ok(())
    }

    /// Revokes the bootstrap token and deletes its files, whether or not the join has succeeded,
    /// and whichever run has created them.
    async fn remove_token(&self, new_node: &NewNode) -> Result<(), OperationError> {
        if self.provisioner != NodeProvisioner::Kubeadm {
            return Ok(());
        }
        let kube = self.cx.kube().await?;
        let revoked = kube.revoke_bootstrap_token(&new_node.identity.name).await;
        let remote = self.connect(new_node).await?;
        for path in [JOIN_ACCESS, JOIN] {
            remote.remove(path).await?;
        }
        Ok(revoked?)
    }
}

/// Returns the kubelet's last logged error without its time and source line, or `None`.
async fn read_last_error(remote: &RemoteHost) -> Option<String> {
    let log = read_unit_log(remote, KUBELET_UNIT).await;
    let mut errors = log.iter().filter(|line| line.starts_with(['E', 'F']));
    errors.find_map(|line| Some(line.split_once("] ")?.1.to_owned()))
}
