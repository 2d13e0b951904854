//! The paths of a kubelet's certificates, and which of them it uses.

use kopsrun_cluster::machine::layout::KUBELET_KUBECONFIG;
use std::collections::BTreeMap;

pub(crate) const DIRECTORY: &str = "/var/lib/kubelet/pki";
const CLIENT: &str = "/var/lib/kubelet/pki/kubelet-client-";
const SERVER: &str = "/var/lib/kubelet/pki/kubelet-server-";

/// Returns true if `place`, a file or an entry of a kubeconfig, holds the certificate with which a
/// kubelet authenticates.
pub(crate) fn is_client_certificate(place: &str) -> bool {
    let entry = place.strip_prefix(KUBELET_KUBECONFIG);
    place.starts_with(CLIENT) || matches!(entry, Some("" | "#client-certificate-data"))
}

/// Returns true if the kubelet renews this certificate itself while it is valid: its client
/// certificate, or a serving certificate that the cluster has signed.
pub(crate) fn is_rotated(place: &str) -> bool {
    is_client_certificate(place) || place.starts_with(SERVER)
}

/// Returns true if `path` is an old certificate of the kubelet. A kubelet keeps every certificate
/// that it ever had, and a link to the current one.
pub(crate) fn is_superseded(path: &str, links: &BTreeMap<String, String>) -> bool {
    [CLIENT, SERVER].iter().any(|prefix| {
        let current = format!("{prefix}current.pem");
        path.starts_with(prefix) && path != links.get(&current).unwrap_or(&current)
    })
}
