//! Stages, installs and rolls back the Kubernetes software of a node, through its provisioner.

use indexmap::IndexMap;
use kopsrun_cluster::machine::layout::KUBEADM_FLAGS;
use kopsrun_facts::proxy;
use kopsrun_language::value::Value;
use kopsrun_state::{ClusterHost, ClusterState, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::variables;
use kopsrun_step_engine::{OperationError, RunContext};
use kopsrun_steps::create::prepare::has_own_packages;
use kopsrun_steps::kubespray::KubesprayCheckout;
use kopsrun_steps::provisioner::NodeProvisioner;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;

const CHOICES: &str = "set the inventory variable provisioner to binaries (with kubernetes_programs), kubeadm, kubespray (with kubespray_dir), or the absolute path of your own playbook";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UpgradePart {
    /// Copies the new software to the machine, without changing what runs.
    Stage,
    /// Puts the new software in place and starts it.
    Swap,
    /// Makes the previous software available again, without changing what runs.
    StageBack,
    /// Puts the previous software back in place and starts it.
    Back,
    /// Upgrades only kubeadm, which rewrites the kubelet's settings. The kubelet keeps its version.
    Follow,
}

impl UpgradePart {
    fn tag(self) -> &'static str {
        match self {
            Self::Stage => "stage",
            Self::Swap => "swap",
            Self::StageBack => "stage-back",
            Self::Back => "back",
            Self::Follow => "follow",
        }
    }
}

/// The version to install, and the settings for installing it.
#[derive(Clone, Copy)]
pub(super) struct SoftwareTarget<'a> {
    pub(super) cx: &'a RunContext,
    /// The version to install, such as `v1.21.0`.
    pub(super) version: &'a str,
    /// True for the first control-plane node, on which kubeadm updates the cluster's configuration.
    pub(super) first: bool,
    /// True if kubeadm's test Job can't run: the only suitable node is cordoned, or a policy rejects its pod.
    pub(super) skips_test_job: bool,
    /// True if kubeadm must not renew the certificates.
    pub(super) keeps_certificates: bool,
    pub(super) packages: Option<&'a PackageChoices>,
}

/// The plan's decisions for the nodes that have kubeadm's packages.
#[derive(Default)]
pub(super) struct PackageChoices {
    /// By host, the repository whose directory for the new version is added to its sources.
    pub(super) repositories: BTreeMap<String, String>,
    /// The phases of `kubeadm upgrade` to skip, such as `addon/kube-proxy`.
    pub(super) skipped_phases: Vec<String>,
    /// By host, the API server that its kubelet uses from this version on.
    pub(super) kubelet_servers: BTreeMap<String, KubeletServer>,
}

/// Another server for a kubelet's kubeconfig.
#[derive(Clone, Serialize)]
pub(super) struct KubeletServer {
    /// The path on the host.
    pub(super) kubeconfig: String,
    pub(super) url: String,
}

/// Returns true if kubeadm set up the kubelet, and both were installed as packages.
fn is_from_packages(host: ClusterHost<'_>) -> PlanResult<bool> {
    let has_flags = host.has_path(KUBEADM_FLAGS);
    let packages = host.package_versions(&["kubeadm", "kubelet"])?;
    Ok(has_flags? && packages.len() == 2)
}

pub(super) fn kubespray_rollback_refusal() -> OperationError {
    OperationError::new("kubespray can't roll back to an older version").hint(suggest_command(
        "replace the node instead",
        "kopsrun replace-node NODE",
    ))
}

/// Returns the provisioner that the inventory names, or else the one that installed the node.
pub(super) fn choose_provisioner(
    site: &ClusterSite,
    host: &str,
    state: &ClusterState,
) -> PlanResult<NodeProvisioner> {
    if let Some(named) = NodeProvisioner::for_host(site, host, CHOICES, state)? {
        return Ok(named);
    }
    if let Some(checkout) = KubesprayCheckout::find(site, host, state)? {
        return Ok(NodeProvisioner::Kubespray(checkout));
    }
    if has_own_packages(site)? || is_from_packages(state.host(host))? {
        return Ok(NodeProvisioner::Kubeadm);
    }
    if site
        .variable(host, variables::KUBERNETES_PROGRAMS)?
        .is_some()
    {
        return Ok(NodeProvisioner::Binaries);
    }

    Err(OperationError::new(format!("{host} has no packages of kubeadm, and the inventory doesn't say where its new programs come from"))
        .hint("if kubespray has installed it, set `kubespray_dir` to the checkout for the new version")
        .hint("otherwise set `kubernetes_programs` to a directory with the new programs, or `provisioner` to your own playbook")
        .into())
}

/// Runs one part of a step file on `hosts`, a list such as `node1,node2`.
pub(super) async fn run_part(
    provisioner: &NodeProvisioner,
    part: UpgradePart,
    hosts: &str,
    software: SoftwareTarget<'_>,
) -> Result<(), OperationError> {
    let parts = software.cx.step_file(select_step_file(provisioner));
    parts.run(hosts, part.tag(), software.vars(hosts)?).await
}

/// Checks the step file, so that a mistake is found before anything is changed.
pub(super) fn check_parts(
    provisioner: &NodeProvisioner,
    host: &str,
    software: SoftwareTarget<'_>,
    state: &ClusterState,
) -> PlanResult<()> {
    let key = [
        "upgrade_step_file",
        select_step_file(provisioner),
        host,
        software.version,
    ];
    let file = select_step_file(provisioner).to_owned();
    let variables = software.vars(host)?;
    let host = host.to_owned();
    let checked = state.read_input(&key, move |reader| {
        let parts = reader.require_run()?.step_file(&file);
        [UpgradePart::Stage, UpgradePart::Swap, UpgradePart::Back]
            .into_iter()
            .try_for_each(|part| parts.check(&host, part.tag(), variables.clone()))
    });
    checked.copied()
}

fn select_step_file(provisioner: &NodeProvisioner) -> &str {
    match provisioner {
        NodeProvisioner::Own(path) => path,
        NodeProvisioner::Kubeadm => "upgrade-kubeadm.yml",
        _ => "upgrade-binaries.yml",
    }
}

impl SoftwareTarget<'_> {
    fn vars(self, hosts: &str) -> Result<IndexMap<String, Value>, OperationError> {
        let none = PackageChoices::default();
        let packages = self.packages.unwrap_or(&none);
        let repositories: BTreeMap<_, _> = hosts
            .split(',')
            .filter_map(|host| packages.repositories.get_key_value(host))
            .collect();
        Ok(vars([
            ("kopsrun_repositories", json!(repositories)),
            ("kubernetes_skipped_phases", json!(packages.skipped_phases)),
            ("kopsrun_kubelet_servers", json!(packages.kubelet_servers)),
            proxy::step_variable(&self.cx.site, hosts.split(','))?,
            ("kube_version", json!(self.version)),
            ("kubernetes_skips_test_job", json!(self.skips_test_job)),
            ("kubernetes_first", json!(self.first)),
            (
                "kubernetes_renews_certificates",
                json!(!self.keeps_certificates),
            ),
        ]))
    }
}
