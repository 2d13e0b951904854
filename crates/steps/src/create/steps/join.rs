//! Joins the other machines: control-plane nodes one at a time, as etcd requires, and worker nodes
//! meanwhile.

use crate::create::create_context::{CreateContext, PlannedNode};
use base64::Engine as _;
use futures::{StreamExt, stream};
use jiff::SignedDuration;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::kube::{KubeClient, is_ready};
use kopsrun_cluster::machine::layout::{KUBEADM_ETCD_PKI, KUBEADM_PKI};
use kopsrun_facts::api_route;
use kopsrun_facts::creation::{CreationState, DIR};
use kopsrun_facts::etcd::status;
use kopsrun_facts::node::kubeconfig::KubeconfigCluster;
use kopsrun_facts::urls::host_and_port;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::host_files;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, SharedStep, StepCheck};
use std::collections::BTreeMap;
use std::sync::Arc;

const STEP: &str = "join-nodes";
/// The number of worker nodes that join at a time. A single API server answers them all.
const WORKERS_AT_ONCE: usize = 20;
const TOKEN_LIFE: SignedDuration = SignedDuration::from_mins(15);
/// The files below [`KUBEADM_PKI`] that all control-plane nodes share. They are copied over SSH,
/// because `--upload-certs` would store them in etcd.
const SHARED: [&str; 8] = [
    "ca.crt",
    "ca.key",
    "sa.key",
    "sa.pub",
    "front-proxy-ca.crt",
    "front-proxy-ca.key",
    "etcd/ca.crt",
    "etcd/ca.key",
];

pub(super) fn step(creation: &Arc<CreateContext>) -> Option<SharedStep> {
    let others = creation.nodes.len() - 1;
    let step = StepDefinition::new(STEP, check_joined, join_all_nodes)
        .title(format!("Join {}", count_of(others, "more node")))
        .sentence("run kubeadm join with a temporary token: on control-plane nodes one at a time, on worker nodes meanwhile");
    (others > 0).then(|| step.bind_context(creation))
}

async fn check_joined(creation: &CreateContext) -> Result<StepCheck, OperationError> {
    let states = creation
        .read_states(creation.nodes.iter().collect())
        .await?;
    Ok(StepCheck::done_if(
        states.iter().all(CreationState::has_joined),
        "all have joined",
    ))
}

struct NodeJoins<'a> {
    creation: &'a CreateContext,
    kube: KubeClient,
    shared: BTreeMap<String, HostFile>,
}

async fn join_all_nodes(creation: &CreateContext) -> Result<(), OperationError> {
    let mut paths = SHARED.map(|name| format!("{KUBEADM_PKI}/{name}")).to_vec();
    // The files for an external etcd have come with the seed.
    if creation.mark.keeps_etcd {
        paths.retain(|path| !path.starts_with(KUBEADM_ETCD_PKI));
    }
    let names: Vec<&str> = paths.iter().map(String::as_str).collect();
    let first = creation.connect_node(creation.init_node()).await?;
    let mut shared = host_files::files(&first, &names).await?;
    shared.retain(|path, _| paths.contains(path));
    if let Some(missing) = paths.iter().find(|path| !shared.contains_key(*path)) {
        return Err(OperationError::new(format!(
            "{}: {missing} is missing",
            creation.init_node().host
        )));
    }

    let joins = NodeJoins {
        creation,
        kube: creation.open_kube().await?,
        shared,
    };
    let workers = creation
        .nodes
        .iter()
        .filter(|node| !node.registration.is_control_plane);
    let workers: Vec<_> = workers.map(|node| joins.join_node(node)).collect();
    let workers = stream::iter(workers).buffer_unordered(WORKERS_AT_ONCE);
    let (control_plane_hosts, workers) =
        tokio::join!(joins.join_control_planes(), workers.collect::<Vec<_>>());
    control_plane_hosts.and(workers.into_iter().collect())
}

impl NodeJoins<'_> {
    /// Joins the control-plane nodes one at a time.
    async fn join_control_planes(&self) -> Result<(), OperationError> {
        let mut control_plane_hosts: Vec<&PlannedNode> =
            self.creation.control_plane_hosts().collect();
        if !self.creation.mark.keeps_etcd {
            self.put_learner_first(&mut control_plane_hosts).await?;
        }

        for node in control_plane_hosts {
            self.join_node(node).await?;
        }
        Ok(())
    }

    /// Moves the node with the learner of an earlier attempt to the front, because etcd accepts only
    /// one learner. Removes a learner whose host has left the inventory.
    async fn put_learner_first(
        &self,
        control_plane_hosts: &mut [&PlannedNode],
    ) -> Result<(), OperationError> {
        let first = self
            .creation
            .connect_node(self.creation.init_node())
            .await?;
        let etcd = status::open_through(&[first]).await?;
        for learner in etcd.members().await?.iter().filter(|member| member.learner) {
            let is_learner = |node: &PlannedNode| {
                let mut hosts = learner
                    .peer_urls
                    .iter()
                    .filter_map(|url| host_and_port(url));
                hosts.any(|(host, _)| host == node.registration.address)
            };
            if control_plane_hosts.iter().any(|node| is_learner(node)) {
                control_plane_hosts.sort_by_key(|node| !is_learner(node));
            } else {
                etcd.remove(learner.id).await?;
            }
        }
        Ok(())
    }

    async fn join_node(&self, node: &PlannedNode) -> Result<(), OperationError> {
        let creation = self.creation;
        let name = &node.registration.name;
        creation.cx.check_cancelled()?;
        creation.run_tag(node, "wait").await?;
        let state = creation.read_state(node).await?;
        if state.has_joined() {
            return Ok(());
        }

        if state.stage("certified").is_none() {
            self.wait_for_free_name(name).await?;
        }
        let joined = self.run_join(node).await;
        let revoked = self.revoke_token(name).await;
        joined.and(revoked).map_err(|why| {
            why.hint(format!(
                "on {}, read {DIR}/kubeadm.log and: journalctl -u kubelet",
                node.host
            ))
        })?;

        self.switch_to_endpoint(node).await?;
        creation.cx.progress(format!("{} has joined", node.host));
        Ok(())
    }

    /// Waits until no Ready node has this name. The node of an earlier machine stays Ready for a
    /// minute, and kubeadm refuses to join during that time.
    async fn wait_for_free_name(&self, name: &str) -> Result<(), OperationError> {
        let probe = async || {
            Ok(match self.kube.node(name).await {
                Ok(Some(node)) if is_ready(&node) => {
                    Err("another kubelet reports under that name".to_owned())
                }
                Ok(_) => Ok(()),
                Err(error) => Err(error.to_string()),
            })
        };
        self.creation
            .wait_until(&format!("the node name {name}"), probe)
            .await
    }

    /// Revokes the node's bootstrap token. Retries, because etcd may pause while it adds a member.
    async fn revoke_token(&self, name: &str) -> Result<(), OperationError> {
        let revoke = async || {
            Ok(self
                .kube
                .revoke_bootstrap_token(name)
                .await
                .map_err(|error| error.to_string()))
        };
        self.creation.wait_until("the API server", revoke).await
    }

    async fn run_join(&self, node: &PlannedNode) -> Result<(), OperationError> {
        let creation = self.creation;
        let registration = &node.registration;
        if registration.is_control_plane {
            let remote = creation.connect_node(node).await?;
            remote.make_directories(&[KUBEADM_ETCD_PKI], "755").await?;
            for (path, file) in &self.shared {
                let mode = if path.ends_with(".crt") {
                    "0644"
                } else {
                    "0600"
                };
                remote
                    .write(path, file.bytes.expose(), [mode, "root", "root"])
                    .await?;
            }
        }

        let authority = self.shared[&format!("{KUBEADM_PKI}/ca.crt")].bytes.expose();
        let cluster = KubeconfigCluster {
            server: creation.init_server(),
            authority: base64::engine::general_purpose::STANDARD.encode(authority),
        };
        let create = async || {
            let token = self
                .kube
                .create_bootstrap_token(&registration.name, TOKEN_LIFE)
                .await;
            Ok(token.map_err(|error| error.to_string()))
        };
        let token = creation.wait_until("the API server", create).await?;

        let access = cluster.kubeconfig("joining", &[format!("token: {}", token.expose())]);
        let access = creation.write_file(node, "join.conf", &access).await?;
        creation
            .write_file(node, "join.yaml", &registration.join_text(&access))
            .await?;
        creation.run_tag(node, "join").await
    }

    /// Points the kubelet at the cluster's endpoint, so that it doesn't depend on the one API
    /// server through which it has joined.
    async fn switch_to_endpoint(&self, node: &PlannedNode) -> Result<(), OperationError> {
        let creation = self.creation;
        let endpoint = creation.endpoint_url();
        if !node.registration.is_control_plane
            && let Some((host, port)) = host_and_port(&endpoint)
        {
            let remote = creation.connect_node(node).await?;
            let probe = async || {
                let answers = api_route::is_ready(&remote, &host, port).await;
                Ok(answers
                    .then_some(())
                    .ok_or_else(|| format!("no API server answers at {endpoint}")))
            };
            creation
                .wait_until(&format!("the API endpoint of {}", node.host), probe)
                .await?;
        }
        creation.run_tag(node, "endpoint").await
    }
}
