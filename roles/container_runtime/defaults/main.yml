---
# The container runtime: containerd, cri-o, or empty for none. kopsrun sets it to match the other nodes.
container_runtime: containerd
# To pin a version, use the package manager's syntax: containerd=1.7.24~ds1-6
container_runtime_packages: ["{{ container_runtime }}"]
container_runtime_service: "{{ 'crio' if container_runtime == 'cri-o' else container_runtime }}"
