//! Whether each node can get a version, as far as the controller can tell.

use super::kubernetes_change::KubernetesChange;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::variables;
use crate::facts::node;
use crate::steps::provisioner::NodeProvisioner;
use kopsrun_cluster::kube::Node;
use kopsrun_safe_types::foreign::JoinName;
use std::io::Read;
use std::path::{Path, PathBuf};

/// `is_goal`: it is no version on the way.
pub(super) fn check(
    site: &ClusterSite,
    nodes: &[Node],
    change: &KubernetesChange,
    is_goal: bool,
) -> Result<(), StepFailure> {
    let version = &change.version;
    for target in change.targets() {
        let host = &target.node.host;
        match target.provisioner {
            NodeProvisioner::Kubespray(_) if !is_goal => {
                return Err(StepFailure::new(format!(
                    "{host}: one kubespray checkout can't upgrade across several minor versions"
                ))
                .hint(format!(
                    "upgrade one minor version at a time, each with its matching checkout; start with --to {version}"
                )));
            }
            NodeProvisioner::Binaries => {}
            _ => continue,
        }
        let dir = directory(site, host, version, is_goal)?;
        let info =
            node::find(site, nodes, host).and_then(|node| node.status.as_ref()?.node_info.as_ref());
        let own = info.map_or("unknown", |info| &info.architecture);
        if let Some(made_for) = architecture(&dir.join("kubelet")).filter(|other| *other != own) {
            return Err(StepFailure::new(format!(
                "{host} is {own}, but the binaries in {} are for {made_for}",
                dir.display()
            ))
            .hint("set kubernetes_programs separately for the hosts of each architecture"));
        }
    }
    Ok(())
}

/// As `kubernetes_source` of the role kubernetes_programs chooses it.
fn directory(
    site: &ClusterSite,
    host: &str,
    version: &str,
    is_goal: bool,
) -> Result<PathBuf, StepFailure> {
    let named = PathBuf::from(
        site.variable(host, variables::KUBERNETES_PROGRAMS)?
            .unwrap_or_default(),
    );
    let own = named.entry(version);
    let dir = if is_goal && !own.is_dir() { named } else { own };
    if dir.join("kubelet").is_file() {
        return Ok(dir);
    }
    Err(StepFailure::new(format!("{host}: no kubelet binary for {version} found in '{}'", dir.display()))
        .hint(format!("set kubernetes_programs to an absolute path on the controller that holds the new binaries (kubelet, kube-apiserver…), or one directory per version: {version}/kubelet")))
}

/// As Kubernetes calls it, by `e_machine` in the ELF header.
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
