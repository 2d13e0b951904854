//! Checks that each node can get a version, as far as the controller can tell.

use super::kubernetes_change::KubernetesChange;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::variables;
use crate::facts::node;
use crate::steps::kubespray::KubesprayCheckout;
use crate::steps::provisioner::NodeProvisioner;
use crate::wording::list_some;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{Node, system_info};
use kopsrun_safe_types::foreign::JoinName;
use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Refuses a version that a node's kubespray checkout or directory of binaries doesn't provide.
/// `is_goal` is false for an intermediate version.
pub(super) fn check(
    site: &ClusterSite,
    nodes: &[Node],
    change: &KubernetesChange,
    is_goal: bool,
) -> Result<(), StepFailure> {
    let version = &change.version;
    let mut checked = BTreeSet::new();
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
            NodeProvisioner::Kubespray(ref checkout) => {
                // The list of checksums is long, so each checkout is read only once.
                if checked.insert(checkout) {
                    check_checkout(site, host, checkout, version)?;
                }
                continue;
            }
            NodeProvisioner::Binaries => {}
            _ => continue,
        }

        let dir = directory(site, host, version, is_goal)?;
        let info =
            node::find(site, nodes, host).and_then(|node| system_info(node).take_for_own_node());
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

/// Refuses a version for which the checkout has no checksums. kubespray would fail only at the
/// download, when the node is already drained.
fn check_checkout(
    site: &ClusterSite,
    host: &str,
    checkout: &KubesprayCheckout,
    version: &str,
) -> Result<(), StepFailure> {
    let (Some(known), Some(wanted)) = (checkout.list_versions(), ReleaseVersion::parse(version))
    else {
        return Ok(());
    };

    // A value that can't be rendered here counts as set: it may need kubespray's defaults.
    let has_own_checksum = [
        variables::KUBELET_BINARY_CHECKSUM,
        variables::KUBELET_CHECKSUMS,
    ]
    .into_iter()
    .any(|name| site.variable(host, name) != Ok(None));
    if known.contains(&wanted) || has_own_checksum {
        return Ok(());
    }

    let newest = known.iter().rev().map(|one| format!("v{one}"));
    Err(StepFailure::new(format!(
        "{host}: the checkout in `kubespray_dir` has no checksums of Kubernetes {version}"
    ))
    .hint(format!(
        "choose a version that it has: {}",
        list_some(newest)
    ))
    .hint("or set `kubespray_dir` to a release of kubespray that has this one"))
}

/// Returns the directory with the binaries of `version`, chosen like `kubernetes_source` in the
/// role `kubernetes_programs`.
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
