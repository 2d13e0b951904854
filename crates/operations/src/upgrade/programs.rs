//! Checks that each node can get a version, as far as the controller can tell.

use super::kubernetes_change::KubernetesChange;
use kopsrun_cluster::kube::system_info;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables;
use kopsrun_steps::provisioner::NodeProvisioner;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Refuses a version that a node's directory of binaries doesn't provide.
/// `is_goal` is false for an intermediate version.
pub(super) fn check(
    site: &ClusterSite,
    change: &KubernetesChange,
    is_goal: bool,
    state: &ClusterState,
) -> PlanResult<()> {
    for target in change.targets() {
        if target.provisioner == NodeProvisioner::Binaries {
            check_binaries(site, &target.node.host, &change.version, is_goal, state)?;
        }
    }
    Ok(())
}

/// Refuses if `kubernetes_programs` has no kubelet of this version for the host's architecture.
fn check_binaries(
    site: &ClusterSite,
    host: &str,
    version: &str,
    is_goal: bool,
    state: &ClusterState,
) -> PlanResult<()> {
    let named = site.variable(host, variables::KUBERNETES_PROGRAMS)?;
    let named = named.unwrap_or_default();
    let key = [
        "kubernetes_programs",
        &format!("{named} {version} {is_goal}"),
    ];
    let wanted = version.to_owned();
    let programs = state.read_input(&key, move |_| {
        Ok(ProgramDirectory::read(named.into(), &wanted, is_goal))
    })?;

    let dir = programs.path.display();
    if !programs.has_kubelet {
        return Err(OperationError::new(format!("{host}: no kubelet binary for {version} found in '{dir}'"))
            .hint(format!("set kubernetes_programs to an absolute path on the controller that holds the new binaries (kubelet, kube-apiserver…), or one directory per version: {version}/kubelet"))
            .into());
    }

    let node = state.find_node(site, state.nodes()?, host);
    let info = node.and_then(|node| system_info(node).use_for_this_node_only());
    let own = info.map_or("unknown", |info| &info.architecture);
    if let Some(made_for) = programs.architecture.filter(|other| *other != own) {
        return Err(OperationError::new(format!(
            "{host} is {own}, but the binaries in {dir} are for {made_for}"
        ))
        .hint("set kubernetes_programs separately for the hosts of each architecture")
        .into());
    }
    Ok(())
}

/// The directory on the controller with the binaries of one version.
struct ProgramDirectory {
    path: PathBuf,
    has_kubelet: bool,
    /// The kubelet's architecture, or `None` if it is unknown.
    architecture: Option<&'static str>,
}

impl ProgramDirectory {
    /// Chooses `named` or a subdirectory, like `kubernetes_source` in the role `kubernetes_programs`.
    fn read(named: PathBuf, version: &str, is_goal: bool) -> Self {
        let own = named.entry(version);
        let path = if is_goal && !own.is_dir() { named } else { own };
        let kubelet = path.join("kubelet");
        let has_kubelet = kubelet.is_file();
        Self {
            architecture: has_kubelet.then(|| architecture(&kubelet)).flatten(),
            has_kubelet,
            path,
        }
    }
}

/// Returns the architecture of a program as Kubernetes names it, from `e_machine` in the ELF
/// header. Returns `None` if the file is unreadable, not ELF, or for another architecture.
fn architecture(program: &Path) -> Option<&'static str> {
    let mut header = [0; 20];
    std::fs::File::open(program)
        .ok()?
        .read_exact(&mut header)
        .ok()?;
    match header.strip_prefix(b"\x7fELF")?[14..] {
        [62, 0] => Some("amd64"),
        [183, 0] => Some("arm64"),
        _ => None,
    }
}
