---
# kopsrun sets both: the version, like v1.34.2, and whether this is the first control-plane node. That node runs
# `kubeadm upgrade apply`, which also updates the cluster-wide configuration.
kube_version: ""
kubernetes_first: false
# The prefix of the package version, as the host's package manager lists it.
kubernetes_package_version: "{{ kube_version | regex_replace('^v', '') }}"
# Preflight checks of `kubeadm upgrade` whose errors are ignored.
kubeadm_ignore_preflight_errors: []
# Where control-plane manifests are saved by version, for a rollback.
kubernetes_kept: /var/lib/kopsrun/kubernetes
