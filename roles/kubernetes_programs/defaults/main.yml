---
# kopsrun sets it, like v1.34.2.
kube_version: ""
# A directory of the controller with the new programs: kubelet, and for control planes kube-apiserver, kube-controller-manager
# and kube-scheduler. Or it has a directory of them for each version, like v1.34.2.
kubernetes_programs: ""
kubernetes_source: "{{ kubernetes_programs ~ ('/' ~ kube_version if (kubernetes_programs ~ '/' ~ kube_version) is directory else '') }}"
# Where programs lie on the machine, by version: the new ones before they are used, the old ones for the way back.
kubernetes_kept: /var/lib/kopsrun/kubernetes
# Services whose programs are replaced, where the machine has them, in the order in which they start again.
kubernetes_services: [kube-apiserver, kube-controller-manager, kube-scheduler, kube-proxy, kubelet]
