//! Where installers put things.

/// The kubelet's `staticPodPath`, with kubeadm and kubespray.
pub const MANIFESTS: &str = "/etc/kubernetes/manifests";
/// Manifests that are taken from a kubelet while etcd has to stand still.
pub const MANIFESTS_ASIDE: &str = "/etc/kubernetes/kopsrun-restore";
pub const KUBELET_KUBECONFIG: &str = "/etc/kubernetes/kubelet.conf";

pub const ETCD_UNIT: &str = "etcd.service";
pub const ETCD_DATA: &str = "/var/lib/etcd";
/// A backup set from before sets listed etcd's files has these, and maybe the unit.
pub const ETCD_ENVIRONMENT_FILES: [&str; 3] =
    ["/etc/etcd.env", "/etc/etcd/etcd.env", "/etc/default/etcd"];
pub const UNIT_DIRECTORY: &str = "/etc/systemd/system";

/// What the directories of temporary etcds begin with.
pub const TEMPORARY_ETCD: &str = "/var/lib/kopsrun-etcd.";

/// Only root writes these.
pub const PROGRAM_DIRECTORIES: [&str; 3] = ["/usr/local/bin", "/usr/bin", "/opt/bin"];
