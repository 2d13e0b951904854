//! The version skew rules, as tables with their sources, and the checks that apply them. No I/O.

use super::plan::ObservedNode;
use crate::upgrade_etcd::releases::LEAVES;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command, suggest_options};

/// Kubernetes' version skew policy, the source of all rules about its minor versions in this file.
const POLICY: &str = "https://kubernetes.io/releases/version-skew-policy/";
/// Rows of (the kubelet's minor version from which the row applies, the number of minor versions
/// that the kubelet may be behind its API servers).
const BEHIND: [(u32, u32); 2] = [(0, 2), (25, 3)];
/// The minor version from which `kubeadm upgrade apply` follows that policy. Earlier ones accept
/// only kubelets of the previous minor version: <https://github.com/kubernetes/kubeadm/issues/2924>.
pub(super) const KUBEADM_FOLLOWS_POLICY: u32 = 29;
/// The number of minor versions by which API servers may differ, or one may change at once.
const MAX_MINOR_SKEW: u32 = 1;

/// Rows of (the Kubernetes minor version from which the row applies, the oldest etcd that works,
/// the minor version of etcd that Kubernetes comes with). From MinExternalEtcdVersion and
/// DefaultEtcdVersion in kubeadm's constants; 1.31 needs the /livez of etcd 3.5.11.
const ETCD: [(u32, [u32; 3], u32); 6] = [
    (0, [3, 2, 18], 4),
    (22, [3, 2, 18], 5),
    (31, [3, 5, 11], 5),
    (34, [3, 5, 11], 6),
    (35, [3, 5, 24], 6),
    (37, [3, 5, 24], 7),
];

fn rule_for_minor<T: Copy>(table: &[(u32, T)], minor: u32) -> T {
    let row = table.iter().rev().find(|(from, _)| *from <= minor);
    row.unwrap_or(&table[0]).1
}

pub(super) fn is_too_old(kubelet: ReleaseVersion, server: ReleaseVersion) -> bool {
    kubelet.minor + rule_for_minor(&BEHIND, kubelet.minor) < server.minor
}

pub(super) fn is_too_old_for_kubeadm(kubelet: ReleaseVersion, to: ReleaseVersion) -> bool {
    to.minor < KUBEADM_FOLLOWS_POLICY && kubelet.minor + 1 < to.minor
}

/// Returns true if the kubelet may use the API server: it is not newer, and not too much older.
pub fn is_supported_skew(kubelet: ReleaseVersion, server: ReleaseVersion) -> bool {
    kubelet.minor <= server.minor && !is_too_old(kubelet, server)
}

fn skew_refusal(why: String) -> OperationError {
    OperationError::new(why).hint(format!("Kubernetes version skew policy: {POLICY}"))
}

/// Returns the refusal of a version `to` that is older than what `finding` says a node runs.
pub(super) fn refuse_downgrade(finding: &str, to: &str) -> OperationError {
    skew_refusal(format!("{finding}, which is newer than {to}")).hint(suggest_options(
        "you can only roll back to the version that a node had before",
        "--rollback",
    ))
}

/// Checks that the selected nodes may change to `to` while the others keep their versions. `back`
/// is true for a rollback to the programs that the nodes had before.
pub(super) fn check_skew(
    to: ReleaseVersion,
    nodes: &[ObservedNode],
    back: bool,
) -> Result<(), OperationError> {
    let chosen = || nodes.iter().filter(|node| node.chosen);
    for node in chosen() {
        for (what, now) in [
            ("the API server", node.server),
            ("the kubelet", Some(node.kubelet)),
        ] {
            let Some(now) = now else { continue };
            let finding = format!("{what} on {} runs v{now}", node.name);
            if now.major != to.major {
                return Err(skew_refusal(format!(
                    "{finding}: a change of the major version to v{to} is not supported"
                )));
            }
            if !back && now > to {
                return Err(refuse_downgrade(&finding, &format!("v{to}")));
            }
            if back && now < to {
                return Err(OperationError::new(format!(
                    "{finding}: --rollback needs an older version, but v{to} is newer"
                )));
            }
        }
    }

    if chosen().any(|node| node.is_control_plane) {
        servers(to, nodes)?;
    }
    workers(to, nodes)
}

/// Checks that the API servers may change to `to`, one after the other.
fn servers(to: ReleaseVersion, nodes: &[ObservedNode]) -> Result<(), OperationError> {
    for (node, now) in nodes.iter().filter_map(|n| Some((n, n.server?))) {
        if now.minor.abs_diff(to.minor) > MAX_MINOR_SKEW {
            let next = now.minor.min(to.minor) + 1;
            return Err(skew_refusal(format!(
                "the API server on {} runs v{now}: API servers must change one minor version at a time and stay within one of each other",
                node.name
            ))
            .hint(format!(
                "go to v{0}.{next} first (N is its newest patch release): --to v{0}.{next}.N",
                to.major
            )));
        }
    }

    // The API servers are upgraded first, so they must work with all kubelets as these are now.
    for node in nodes {
        if is_too_old(node.kubelet, to) {
            return Err(skew_refusal(format!(
                "the kubelet on {} runs v{}, which is too old for a v{to} API server",
                node.name, node.kubelet
            ))
            .hint(suggest_catching_up(node, nodes)));
        }
        if !node.chosen && !node.is_control_plane && node.kubelet.minor > to.minor {
            return Err(skew_refusal(format!(
                "the kubelet on {} runs v{}, which is too new for a v{to} API server",
                node.name, node.kubelet
            )));
        }
    }
    Ok(())
}

/// Checks that kubeadm will upgrade the control plane to `to` with the kubelets as they are.
pub(super) fn check_kubeadm_skew(
    to: ReleaseVersion,
    nodes: &[ObservedNode],
) -> Result<(), OperationError> {
    let is_behind = |node: &&ObservedNode| is_too_old_for_kubeadm(node.kubelet, to);
    let Some(node) = nodes.iter().find(is_behind) else {
        return Ok(());
    };

    Err(OperationError::new(format!(
        "the kubelet on {} runs v{}, and kubeadm v{to} accepts no kubelet that is more than one minor version older",
        node.name, node.kubelet
    ))
    .hint(suggest_catching_up(node, nodes)))
}

/// Returns the command that upgrades a node to the version of the oldest API server.
fn suggest_catching_up(node: &ObservedNode, nodes: &[ObservedNode]) -> OperatorHint {
    let oldest = nodes.iter().filter_map(|node| node.server).min();
    suggest_command("upgrade it first", "kopsrun upgrade --to")
        .value(&format!("v{}", oldest.unwrap_or(node.kubelet)))
        .words("--limit")
        .value(&node.name)
}

/// Checks that a kubelet of version `to` is neither too new nor too old for unselected API servers.
fn workers(to: ReleaseVersion, nodes: &[ObservedNode]) -> Result<(), OperationError> {
    let Some(worker) = nodes
        .iter()
        .find(|node| node.chosen && !node.is_control_plane)
    else {
        return Ok(());
    };
    let stay = nodes.iter().filter(|node| !node.chosen);
    let mut servers = stay.filter_map(|node| Some((node, node.server?)));
    if let Some((control_plane, server)) =
        servers.clone().find(|(_, server)| is_too_old(to, *server))
    {
        return Err(skew_refusal(format!(
            "the API server on {} runs v{server}, for which a v{to} kubelet is too old",
            control_plane.name
        )));
    }

    match servers.find(|(_, server)| server.minor < to.minor) {
        None => Ok(()),
        Some((control_plane, server)) => Err(skew_refusal(format!(
            "the API server on {} runs v{server}, and the kubelet on {} must not be newer",
            control_plane.name, worker.name
        ))
        .hint("upgrade all control-plane nodes first; a dead one must be repaired or replaced for that")),
    }
}

/// Checks the running etcd version `now` against Kubernetes `to`. Returns a note if Kubernetes
/// comes with a newer etcd, and an error if the new API servers can't work with `now`.
pub(super) fn etcd(
    to: ReleaseVersion,
    now: ReleaseVersion,
) -> Result<Option<String>, OperationError> {
    let (_, least, comes_with) = ETCD
        .iter()
        .rev()
        .find(|row| row.0 <= to.minor)
        .unwrap_or(&ETCD[0]);
    let [major, minor, patch] = *least;
    let least = ReleaseVersion {
        major,
        minor,
        patch,
    };

    if now < least {
        return Err(OperationError::new(format!(
            "Kubernetes v{to} needs etcd {least} or newer, but the cluster runs {now}"
        ))
        .hint(format!("upgrade etcd to {}", etcd_upgrade_path(now, least)))
        .hint("to upgrade etcd first in this run, give each release: --etcd-programs DIR (with etcd, etcdctl and etcdutl), or for static pods --etcd-image registry.k8s.io/etcd:VERSION-0"));
    }

    if now.minor >= *comes_with {
        return Ok(None);
    }
    let wanted = ReleaseVersion {
        major: 3,
        minor: *comes_with,
        patch: 0,
    };
    Ok(Some(format!(
        "Kubernetes v{to} comes with etcd 3.{comes_with}, but {now} works too; `kopsrun etcd upgrade` can go to {} later",
        etcd_upgrade_path(now, wanted)
    )))
}

/// Returns the etcd versions from `now` to `wanted`, as text: "3.5.32, then 3.6.0 or newer".
fn etcd_upgrade_path(now: ReleaseVersion, wanted: ReleaseVersion) -> String {
    let mut stations = Vec::new();
    for minor in now.minor..=wanted.minor {
        let leaves = rule_for_minor(&LEAVES, minor);
        let least = if minor == wanted.minor {
            wanted.patch
        } else {
            leaves
        };
        let is_reached = minor == now.minor && now.patch >= least;
        if !is_reached {
            stations.push(format!("3.{minor}.{least}"));
        }
    }
    stations.join(", then ") + " or newer"
}

#[cfg(test)]
#[path = "version_skew_tests.rs"]
mod tests;
