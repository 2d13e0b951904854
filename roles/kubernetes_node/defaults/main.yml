---
# Packages that provide kubelet and kubeadm, in the package manager's syntax: ["kubelet=1.34.2-1.1", "kubeadm=1.34.2-1.1"].
# If empty, the node gets what a healthy node has.
kubernetes_packages: []
# `container_runtime_packages` does the same for the container runtime.
# Preflight checks of `kubeadm join` whose errors are ignored.
kubeadm_ignore_preflight_errors: []

# kopsrun sets this if it has installed the packages from `kube_bundle`.
node_has_bundle: false

# kopsrun sets these from a healthy node.
# Packages as NAME=VERSION: exactly that version, and those of the distribution, where another version does too.
node_packages: []
node_system_packages: []
# Names of packages.
node_held_packages: []
node_tools: []
node_modules: []
node_sysctls:
  net.ipv4.ip_forward: 1
  net.bridge.bridge-nf-call-iptables: 1
  net.bridge.bridge-nf-call-ip6tables: 1
node_is_control_plane: false
node_has_permissive_selinux: false
# Symbolic links: {path, to}
node_links: []
# Users and groups that must exist because they own files.
node_users: []
node_groups: []
# Directories that other users must not enter: path, mode, owner, group.
node_directories: []
# By name, the addresses of API endpoints that a healthy node has in /etc/hosts.
node_host_entries: {}
# Services, in start order.
node_services: [kubelet]
# The configuration file for `kubeadm join`. Only root can read it.
kubeadm_config: /run/kopsrun-join.yaml
# The installer of the bundle on the machine, and its arguments.
node_bundle_command: []
# One unit of the container runtime, and which runtime it is: containerd, docker or other.
node_runtime_unit: containerd.service
node_runtime: containerd
node_sandbox_image: registry.k8s.io/pause:3.10
# Programs that the runtime calls only for the first pod, such as runc.
node_runtime_helpers: []
# The kubelet's program and flags.
node_kubelet_command: [kubelet]
node_kubelet_pki: /var/lib/kubelet/pki
node_kubeconfig: /etc/kubernetes/kubelet.conf
node_api_server: https://127.0.0.1:6443
# kopsrun sets this: by host, the environment variables for a proxy.
kopsrun_proxy: {}
