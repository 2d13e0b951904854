---
# Packages that provide kubelet and kubeadm, in the package manager's syntax: ["kubelet=1.34.2-1.1", "kubeadm=1.34.2-1.1"].
# If empty, kopsrun copies the binaries of a healthy node.
kubernetes_packages: []
# Preflight checks of `kubeadm join` whose errors are ignored.
kubeadm_ignore_preflight_errors: []

# kopsrun sets this if it has installed the packages from `kube_bundle`.
node_has_bundle: false

# kopsrun sets these from a healthy node.
# Binaries to copy from the controller to the host: {src, dest}
node_programs: []
# Symbolic links: {path, to}
node_links: []
# Users and groups that must exist because they own files.
node_users: []
node_groups: []
# Services, in start order.
node_services: [kubelet]
# The configuration file for `kubeadm join`. Only root can read it.
kubeadm_config: /run/kopsrun-join.yaml
