//! The paths and unit names that installers and kopsrun use on a host.

pub const KUBE_DIR: &str = "/etc/kubernetes";
/// The kubelet's `staticPodPath`, with kubeadm and kubespray.
pub const MANIFESTS: &str = "/etc/kubernetes/manifests";
pub const API_SERVER_MANIFEST: &str = "/etc/kubernetes/manifests/kube-apiserver.yaml";
/// The directory to which manifests are moved while etcd has to be stopped.
pub const MANIFESTS_ASIDE: &str = "/etc/kubernetes/kopsrun-restore";
pub const API_SERVER_MANIFEST_ASIDE: &str = "/etc/kubernetes/kopsrun-restore/kube-apiserver.yaml";

pub const KUBEADM_PKI: &str = "/etc/kubernetes/pki";
pub const KUBEADM_ETCD_PKI: &str = "/etc/kubernetes/pki/etcd";
/// kubespray's certificate directory. kubespray makes [`KUBEADM_PKI`] a link to it.
pub const KUBESPRAY_PKI: &str = "/etc/kubernetes/ssl";
pub const KUBESPRAY_ETCD_DIR: &str = "/etc/ssl/etcd";
pub const KUBESPRAY_ETCD_PKI: &str = "/etc/ssl/etcd/ssl";
pub const KUBESPRAY_ETCD_CA: &str = "/etc/ssl/etcd/ssl/ca.pem";

pub const ADMIN_KUBECONFIG: &str = "/etc/kubernetes/admin.conf";
pub const SUPER_ADMIN_KUBECONFIG: &str = "/etc/kubernetes/super-admin.conf";
pub const CONTROLLER_MANAGER_KUBECONFIG: &str = "/etc/kubernetes/controller-manager.conf";
pub const SCHEDULER_KUBECONFIG: &str = "/etc/kubernetes/scheduler.conf";
/// Installers copy [`ADMIN_KUBECONFIG`] here, and kubespray's later runs need it.
pub const ROOT_KUBECONFIG: &str = "/root/.kube/config";
pub const KUBELET_KUBECONFIG: &str = "/etc/kubernetes/kubelet.conf";
pub const BOOTSTRAP_KUBECONFIG: &str = "/etc/kubernetes/bootstrap-kubelet.conf";

/// The directory in which container runtimes look for the settings of the pods' network.
pub const CNI_SETTINGS: &str = "/etc/cni/net.d";
/// The directories with the credentials of a network add-on that keeps its data in etcd.
pub const ETCD_CLIENTS: [&str; 2] = ["/etc/calico/certs", "/etc/cilium/certs"];
/// The directories in which network add-ons keep their credentials.
pub const NETWORK_DIRECTORIES: [&str; 3] = [CNI_SETTINGS, ETCD_CLIENTS[0], ETCD_CLIENTS[1]];

/// The default of the kubelet's `--root-dir`.
pub const KUBELET_DIR: &str = "/var/lib/kubelet";
/// The kubelet's flags. kubeadm writes this file and the next two.
pub const KUBEADM_FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";
pub const KUBEADM_KUBELET_CONFIG: &str = "/var/lib/kubelet/config.yaml";
pub const KUBEADM_INSTANCE_CONFIG: &str = "/var/lib/kubelet/instance-config.yaml";
/// The kubelet's `resolvConf` that kubeadm sets by itself on a machine with systemd-resolved. It belongs
/// to the machine, and is no setting of the operator.
pub const DETECTED_RESOLVER: &str = "/run/systemd/resolve/resolv.conf";
/// The directory of the inventory's patches, which must be passed to each `kubeadm upgrade`.
pub const KUBEADM_PATCHES: &str = "/etc/kubernetes/kopsrun-patches";
/// The directory of the encryption configuration that kopsrun writes, and of the keys that a
/// rotation has retired.
pub const ENCRYPTION_DIR: &str = "/etc/kubernetes/encryption";
/// The configuration file that kubespray passes to kubeadm.
pub const KUBEADM_CONFIG: &str = "/etc/kubernetes/kubeadm-config.yaml";

/// kubespray's wrapper that gives etcdctl the host's certificates.
pub const ETCDCTL_SCRIPT: &str = "/usr/local/bin/etcdctl.sh";
pub const KEEPALIVED_CONFIG: &str = "/etc/keepalived/keepalived.conf";

pub const KUBELET_UNIT: &str = "kubelet.service";
pub const ETCD_UNIT: &str = "etcd.service";
pub const ETCD_DATA: &str = "/var/lib/etcd";
/// The usual environment files of etcd. An older backup set has no list of etcd's files, but has
/// these, and maybe the unit.
pub const ETCD_ENVIRONMENT_FILES: [&str; 3] =
    ["/etc/etcd.env", "/etc/etcd/etcd.env", "/etc/default/etcd"];
pub const UNIT_DIRECTORY: &str = "/etc/systemd/system";

/// The prefix of the directories of temporary etcds.
pub const TEMPORARY_ETCD: &str = "/var/lib/kopsrun-etcd.";

/// The program directories to which only root can write.
pub const PROGRAM_DIRECTORIES: [&str; 3] = ["/usr/local/bin", "/usr/bin", "/opt/bin"];

/// The paths that a complete backup set has of control-plane nodes and etcd members, besides the
/// certificates: settings of etcd and its service, kubeconfigs, and the usual paths of the
/// encryption configuration. The files that an API server or etcd names are added.
pub const CONTROL_PLANE_SETTINGS: &[&str] = &[
    "/etc/etcd.env",
    "/etc/etcd/etcd.env",
    "/etc/default/etcd",
    "/etc/systemd/system/etcd.service",
    MANIFESTS_ASIDE,
    KUBEADM_CONFIG,
    ADMIN_KUBECONFIG,
    SUPER_ADMIN_KUBECONFIG,
    CONTROLLER_MANAGER_KUBECONFIG,
    SCHEDULER_KUBECONFIG,
    ENCRYPTION_DIR,
    "/etc/kubernetes/enc",
    "/etc/kubernetes/encryption-config.yaml",
    "/etc/kubernetes/encryption-provider-config.yaml",
    "/etc/kubernetes/secrets_encryption.yaml",
];

/// The files of a kubespray control-plane node that no package brings, and that no flag of the API
/// server names. A complete backup set has them, because all such nodes may be lost at once.
pub const KUBESPRAY_SETTINGS: &[&str] = &[
    "/etc/systemd/system/containerd.service",
    "/etc/systemd/system/kubelet.service",
    "/etc/systemd/system/k8s-certs-renew.service",
    "/etc/systemd/system/k8s-certs-renew.timer",
    "/usr/local/bin/k8s-certs-renew.sh",
    ETCDCTL_SCRIPT,
    "/etc/containerd/certs.d",
    "/etc/crictl.yaml",
    "/etc/kubernetes/kubescheduler-config.yaml",
    "/etc/kubernetes/cloud_config",
    "/etc/kubernetes/patches",
];

/// The files that a complete backup set has of every node. Only these and [`MACHINE_SETTINGS`] are
/// read from a worker node.
pub const NODE_SETTINGS: &[&str] = &[
    "/etc/kubernetes/kubeadm-client.conf",
    KUBELET_KUBECONFIG,
    "/var/lib/kubelet/pki",
];

/// Settings in which one node may differ from the others on purpose. The node that replaces it gets
/// them from a backup set.
pub const MACHINE_SETTINGS: &[&str] = &[
    MANIFESTS,
    KUBEADM_FLAGS,
    KUBEADM_KUBELET_CONFIG,
    "/etc/kubernetes/kubelet.env",
    "/etc/kubernetes/kubelet-config.yaml",
    "/etc/default/kubelet",
    "/etc/sysconfig/kubelet",
    "/etc/containerd/config.toml",
    "/etc/containerd/conf.d",
    "/etc/containerd/cri-base.json",
    "/etc/crio/crio.conf",
    "/etc/crio/crio.conf.d",
    "/etc/docker/daemon.json",
    "/etc/systemd/system/kubelet.service.d",
    "/etc/systemd/system/containerd.service.d",
    "/etc/systemd/system/crio.service.d",
    "/etc/systemd/system/docker.service.d",
];
