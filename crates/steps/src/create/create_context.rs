//! The context that all steps of a cluster's creation share.

use super::STEP_FILE;
use super::kubeadm_config::{KubeadmDocuments, NodeRegistration};
use super::{ClusterSeed, SeedFile};
use crate::labels_taints::NodeMarks;
use futures::future::{join_all, try_join_all};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{KubeClient, NodeTaint, PORT};
use kopsrun_facts::configuration::declared::DeclaredNodeFiles;
use kopsrun_facts::creation::{CreationMark, CreationState, DIR, ETCD_TRACES};
use kopsrun_facts::node::{self, api};
use kopsrun_facts::spec::{ApiEndpoint, ClusterSpec};
use kopsrun_facts::urls::url_host;
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::variables;
use kopsrun_step_engine::{OperationError, RunContext};
use serde_json::json;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(500);

/// A machine that will become a node of the new cluster.
pub(super) struct PlannedNode {
    pub(super) host: String,
    pub(super) registration: NodeRegistration,
    pub(super) marks: NodeMarks,
    pub(super) files: DeclaredNodeFiles,
    pub(super) kubelet_files: Vec<SeedFile>,
}

pub(super) struct CreateContext {
    pub(super) cx: RunContext,
    pub(super) spec: ClusterSpec,
    /// The time limit for anything that has to start, including the time to pull its image.
    pub(super) patience: Duration,
    pub(super) version: ReleaseVersion,
    pub(super) mark: CreationMark,
    pub(super) documents: KubeadmDocuments,
    pub(super) seed_files: Vec<SeedFile>,
    /// The number of workers that belong to the cluster already. They are not in `spec` or `nodes`.
    pub(super) kept_count: usize,
    /// All machines, beginning with the one on which `kubeadm init` runs.
    pub(super) nodes: Vec<PlannedNode>,
}

impl PlannedNode {
    fn new(
        site: &ClusterSite,
        spec: &ClusterSpec,
        host: &str,
        seed: &ClusterSeed,
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let address = node::address(site, host).ok_or_else(|| {
            OperationError::new(format!("the IP address of {host} is unknown"))
                .hint("set `ip` for it in the inventory")
        })?;

        let mut marks = NodeMarks::default();
        // As in kubespray, a host that is not in `kube_node` takes no pods.
        if !spec.workers.iter().any(|worker| worker == host) {
            marks.taints.push(NodeTaint {
                key: "node-role.kubernetes.io/control-plane".to_owned(),
                value: String::new(),
                effect: "NoSchedule".to_owned(),
            });
        }
        let marks = marks.with_inventory(site, host)?;

        let ignored = site.variable(host, variables::KUBEADM_IGNORE_PREFLIGHT_ERRORS)?;
        let ignored = ignored
            .map(serde_json::from_value)
            .transpose()
            .map_err(|_| {
                OperationError::new(format!(
                    "{host}: `kubeadm_ignore_preflight_errors` must be a list such as [NumCPU]"
                ))
            })?;

        let files = state.host(host).declared_files(spec)?.clone();
        Ok(Self {
            host: host.to_owned(),
            registration: NodeRegistration {
                name: host.to_lowercase(),
                address,
                is_control_plane: spec.is_control_plane(host),
                taints: marks.taints.clone(),
                ignored_errors: ignored.unwrap_or_default(),
                has_patches: !files.patches.is_empty(),
                kubelet_flags: seed.kubelet_flags.get(host).cloned().unwrap_or_default(),
                kubelet_edits: seed.kubelet_edits.get(host).cloned(),
            },
            marks,
            files,
            kubelet_files: seed.kubelet_files.get(host).cloned().unwrap_or_default(),
        })
    }
}

impl CreateContext {
    pub(super) fn new(
        cx: &RunContext,
        spec: &ClusterSpec,
        seed: Option<ClusterSeed>,
        init_host: &str,
        patience: Duration,
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let version = spec.require_version()?;
        if !spec.is_control_plane(init_host) {
            let why = format!("{init_host} is not a control-plane host of the inventory");
            return Err(OperationError::new(why).into());
        }
        let init_machine = state.host(init_host).creation_state()?;

        let mut hosts = spec.hosts();
        hosts.sort_by_key(|host| host != init_host);
        let origin = seed.as_ref().map(|seed| seed.origin.clone());
        let seed = seed.unwrap_or_default();
        let nodes = hosts
            .iter()
            .map(|host| PlannedNode::new(&cx.site, spec, host, &seed, state));
        Ok(Self {
            nodes: collect_all(nodes)?,
            cx: cx.clone(),
            spec: spec.clone(),
            patience,
            version,
            mark: CreationMark {
                init_host: init_host.to_owned(),
                init_machine: init_machine.machine_id().to_owned(),
                origin,
                keeps_etcd: seed.keeps_etcd,
            },
            documents: KubeadmDocuments::new(spec, version, &seed),
            kept_count: seed.kept_workers.len(),
            seed_files: seed.files,
        })
    }

    pub(super) fn has_seed(&self) -> bool {
        self.mark.origin.is_some()
    }

    pub(super) fn init_node(&self) -> &PlannedNode {
        &self.nodes[0]
    }

    pub(super) fn control_plane_hosts(&self) -> impl Iterator<Item = &PlannedNode> {
        self.nodes
            .iter()
            .filter(|node| node.registration.is_control_plane)
    }

    /// Returns the URL of the first API server. Nodes join through it, because the endpoint may
    /// lead to an API server that doesn't exist yet.
    pub(super) fn init_server(&self) -> String {
        format!(
            "https://{}:{PORT}",
            url_host(&self.init_node().registration.address)
        )
    }

    pub(super) fn endpoint_url(&self) -> String {
        format!("https://{}", self.spec.endpoint.host_and_port())
    }

    /// Returns the server URL for `admin.conf`. kopsrun takes the port of the API servers from that
    /// file, so a load balancer with another port is not used.
    pub(super) fn admin_server(&self) -> String {
        match self.spec.endpoint {
            ApiEndpoint::External { port: PORT, .. } => self.endpoint_url(),
            _ => format!("https://127.0.0.1:{PORT}"),
        }
    }

    pub(super) fn describe_endpoint(&self) -> String {
        match self.spec.endpoint {
            ApiEndpoint::External { .. } => self.spec.endpoint.host_and_port(),
            ApiEndpoint::LocalBalancer { .. } => "nginx on each worker node".to_owned(),
        }
    }

    /// Returns the pods' range, the services' range and the DNS domain, as kubeadm gets them.
    pub(super) fn networking(&self) -> [&str; 3] {
        let networking = &self.documents.cluster["networking"];
        ["podSubnet", "serviceSubnet", "dnsDomain"]
            .map(|key| networking[key].as_str().unwrap_or_default())
    }

    /// Describes the settings that can't change once `kubeadm init` has finished. The stage
    /// `joined` records this text.
    pub(super) fn describe_fixed_settings(&self) -> String {
        let [pods, services, domain] = self.networking().map(str::escape_debug);
        format!(
            "version {}, endpoint {}, pods {pods}, services {services}, domain {domain}",
            self.version,
            self.spec.endpoint.host_and_port()
        )
    }

    pub(super) async fn connect_node(
        &self,
        node: &PlannedNode,
    ) -> Result<RemoteHost, OperationError> {
        Ok(self.cx.site.host(&node.host).await?)
    }

    pub(super) async fn read_state(
        &self,
        node: &PlannedNode,
    ) -> Result<CreationState, OperationError> {
        CreationState::read(&self.connect_node(node).await?).await
    }

    pub(super) async fn read_states(
        &self,
        nodes: Vec<&PlannedNode>,
    ) -> Result<Vec<CreationState>, OperationError> {
        try_join_all(nodes.into_iter().map(|node| self.read_state(node))).await
    }

    /// Writes a file into the directory of the mark, so that it is deleted with the mark. Returns
    /// the path.
    pub(super) async fn write_file(
        &self,
        node: &PlannedNode,
        name: &str,
        text: &str,
    ) -> Result<String, OperationError> {
        let path = format!("{DIR}/{name}");
        let rights = ["0600", "root", "root"];
        let remote = self.connect_node(node).await?;
        remote.write(&path, text.as_bytes(), rights).await?;
        Ok(path)
    }

    pub(super) async fn open_kube(&self) -> Result<KubeClient, OperationError> {
        let probe = async || {
            Ok(
                api::connect_control_plane(&self.cx.site, &self.init_node().host)
                    .await
                    .map_err(|why| why.message),
            )
        };
        self.wait_until("the API server", probe).await
    }

    pub(super) async fn run_tag(
        &self,
        node: &PlannedNode,
        tag: &str,
    ) -> Result<(), OperationError> {
        self.run_stage(node, tag, "", "").await
    }

    /// Records on the machine of `kubeadm init` that a stage is done.
    pub(super) async fn record_stage(&self, stage: &str, note: &str) -> Result<(), OperationError> {
        self.run_stage(self.init_node(), "record", stage, note)
            .await
    }

    pub(super) async fn run_stage(
        &self,
        node: &PlannedNode,
        tag: &str,
        stage: &str,
        note: &str,
    ) -> Result<(), OperationError> {
        let variables = vars([
            (
                "cluster_mark",
                json!(serde_json::to_string(&self.mark).unwrap_or_default()),
            ),
            ("cluster_init_server", json!(self.init_server())),
            ("cluster_endpoint", json!(self.endpoint_url())),
            ("cluster_admin_server", json!(self.admin_server())),
            (
                "cluster_is_control_plane",
                json!(node.registration.is_control_plane),
            ),
            ("cluster_is_restored", json!(self.has_seed())),
            ("cluster_keeps_etcd", json!(self.mark.keeps_etcd)),
            ("cluster_etcd_traces", json!(ETCD_TRACES)),
            ("cluster_stage", json!(stage)),
            ("cluster_stage_note", json!(note)),
        ]);
        self.cx
            .step_file(STEP_FILE)
            .run(&node.host, tag, variables)
            .await
    }

    /// Waits until `probe` returns a value. Its inner error says why `what` is not ready yet.
    pub(super) async fn wait_until<T, F>(
        &self,
        what: &str,
        probe: impl Fn() -> F,
    ) -> Result<T, OperationError>
    where
        F: Future<Output = Result<Result<T, String>, OperationError>>,
    {
        let on_timeout = |why| {
            OperationError::new(format!(
                "{what} isn't ready after {} s: {why}",
                self.patience.as_secs()
            ))
            .hint("check the log on the machine: journalctl -u kubelet")
        };
        self.cx
            .wait()
            .until(what, PAUSE, self.patience, probe, on_timeout)
            .await
    }
}

/// Runs all futures concurrently and returns the first error. A failure doesn't cancel the others.
pub(super) async fn finish_all<F>(
    futures: impl IntoIterator<Item = F>,
) -> Result<(), OperationError>
where
    F: Future<Output = Result<(), OperationError>>,
{
    join_all(futures).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    fn refuse_node(variables: &str) -> String {
        let inventory = format!("[kube_control_plane]\nnode1 {variables}\n");
        let cluster = TestCluster::with_inventory(&inventory);
        let site = &cluster.cx.site;
        let spec = ClusterSpec::read(site).expect("a spec");
        PlantedState::new(&cluster.cx).refusal(|state| {
            PlannedNode::new(site, &spec, "node1", &ClusterSeed::default(), state).map(drop)
        })
    }

    #[test]
    fn a_dns_name_is_no_address_for_a_node() {
        let text = refuse_node("ansible_host=node1.corp");
        assert!(
            text.contains("the IP address of node1 is unknown"),
            "{text}"
        );
    }

    #[test]
    fn ignored_preflight_errors_must_be_a_list() {
        let text = refuse_node("ip=10.0.0.1 kubeadm_ignore_preflight_errors=NumCPU");
        assert!(text.contains("must be a list such as [NumCPU]"), "{text}");
    }
}
