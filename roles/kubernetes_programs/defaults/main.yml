---
# kopsrun sets it, like v1.34.2.
kube_version: ""
# A directory on the controller with the new binaries: kubelet, and for control-plane nodes kube-apiserver, kube-controller-manager
# and kube-scheduler. It may instead have one subdirectory for each version, like v1.34.2.
kubernetes_programs: ""
kubernetes_source: "{{ kubernetes_programs ~ ('/' ~ kube_version if (kubernetes_programs ~ '/' ~ kube_version) is directory else '') }}"
# Where binaries are kept on the host, by version: the new ones until they are installed, the old ones for a rollback.
kubernetes_kept: /var/lib/kopsrun/kubernetes
# Services whose binaries are replaced if the host has them, in restart order.
kubernetes_services: [kube-apiserver, kube-controller-manager, kube-scheduler, kube-proxy, kubelet]
