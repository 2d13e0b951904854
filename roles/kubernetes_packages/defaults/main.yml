---
# kopsrun sets both: the version, like v1.34.2, and whether this is the first control-plane node. That node runs
# `kubeadm upgrade apply`, which also updates the cluster-wide configuration.
kube_version: ""
kubernetes_first: false
# The prefix of the package version, as the host's package manager lists it.
kubernetes_package_version: "{{ kube_version | regex_replace('^v', '') }}"
# kopsrun turns it off while pods need the cross-certificate of a CA rotation, which kubeadm would drop.
kubernetes_renews_certificates: true
# Preflight checks of `kubeadm upgrade` whose errors are ignored.
kubeadm_ignore_preflight_errors: []
# kopsrun turns it on if only the cordoned node could run kubeadm's test Job, or if a policy rejects its pod.
kubernetes_skips_test_job: false
# kopsrun sets this: phases of `kubeadm upgrade` that would undo what the operator has done to an add-on.
kubernetes_skipped_phases: []
# kopsrun sets this: by host, the kubelet's `kubeconfig` and the `url` of the API server that it must use from now on.
kopsrun_kubelet_servers: {}
# Where control-plane manifests are saved by version, for a rollback.
kubernetes_kept: /var/lib/kopsrun/kubernetes

# Has a directory for each minor version. Without this variable in the inventory, an upgrade uses the one that the machine lists.
# If empty, the machine's own package sources must have the packages.
kube_package_repository: "https://pkgs.k8s.io/core:/stable:"
# kopsrun sets this: by host, the repository that has the new version.
kopsrun_repositories: {}
kubernetes_repository_base: "{{ kopsrun_repositories[inventory_hostname] | default(kube_package_repository) }}"
kubernetes_minor: "v{{ kubernetes_package_version.split('.')[:2] | join('.') }}"
kubernetes_repository: "{{ kubernetes_repository_base | regex_replace('/$', '') }}/{{ kubernetes_minor }}"
kubernetes_repository_name: "kopsrun-kubernetes-{{ kubernetes_minor }}"
# With `kube_bundle`, kopsrun puts the packages of a version here, with this script. They stay, for a rollback.
kubernetes_bundle_installer: "/var/lib/kopsrun/bundle/{{ kube_version }}/install"
# kopsrun sets this: by host, the environment variables for a proxy.
kopsrun_proxy: {}
