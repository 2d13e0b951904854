//! The paths of a kubelet's certificates, and which of them it uses.

use kopsrun_cluster::machine::layout::KUBELET_KUBECONFIG;

pub const DIRECTORY: &str = "/var/lib/kubelet/pki";
const CLIENT: &str = "/var/lib/kubelet/pki/kubelet-client-";
const SERVER: &str = "/var/lib/kubelet/pki/kubelet-server-";

/// Returns true if `place`, a file or an entry of a kubeconfig, holds the certificate with which a
/// kubelet authenticates.
pub fn is_client_certificate(place: &str) -> bool {
    let entry = place.strip_prefix(KUBELET_KUBECONFIG);
    place.starts_with(CLIENT) || matches!(entry, Some("" | "#client-certificate-data"))
}

/// Returns true if the kubelet renews this certificate itself while it is valid: its client
/// certificate, or a serving certificate that the cluster has signed.
pub fn is_rotated(place: &str) -> bool {
    is_client_certificate(place) || place.starts_with(SERVER)
}

/// Returns true for the files in the kubelet's directory that it doesn't renew itself, such as
/// `kubelet.crt`.
pub fn is_read_at_start(path: &str) -> bool {
    path.starts_with(DIRECTORY) && !is_rotated(path)
}

/// Returns true if the file is named like one that a kubelet renews itself, in any directory.
pub fn has_rotated_name(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    is_in_series(&format!("{DIRECTORY}/{name}"))
}

/// Returns true if `path` is one of the dated files in which a kubelet keeps every certificate that
/// it ever had, or the link to the current one.
pub(super) fn is_in_series(path: &str) -> bool {
    path.starts_with(CLIENT) || path.starts_with(SERVER)
}
