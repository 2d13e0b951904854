---
# kopsrun sets these three. The version is like v1.35.1.
kube_version: ""
kube_image_repo: registry.k8s.io
kubelet_cgroup_driver: systemd
# kopsrun sets this if it has copied the packages of `kube_bundle` to the machine.
node_has_bundle: false

# Installed unless the machine has a containerd service. On Red Hat's systems, containerd.io of Docker's repository provides it.
container_runtime_packages: [containerd]
# [{prefix: docker.io, mirrors: [{host: "https://mirror.example.org", capabilities: [pull, resolve], skip_verify: false}]}]
containerd_registries_mirrors: []
# For machines that are containers themselves, and may not protect processes from the OOM killer.
containerd_restrict_oom_score_adj: false
# kopsrun sets this: by host, the environment variables for a proxy.
kopsrun_proxy: {}
# kopsrun sets this: the same for containerd on this host.
containerd_proxy: {}
