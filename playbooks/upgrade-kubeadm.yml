---
# Kubernetes as packages, with a control plane of static pods that kubeadm has made. `kopsrun upgrade` runs one tag at a time:
#   stage  the packages are on the machine, not installed (all machines at once)
#   swap   kubeadm has upgraded the node, and its kubelet is the new one; etcd stays as it is (one node)
#   back   packages and manifests are those of an earlier version (one node)
#   follow kubeadm alone has that version and has run; the kubelet goes on (all workers that leave the version out, not drained)
# Nodes are drained before, and looked at after, by kopsrun itself.
- name: Packages of a Kubernetes node
  hosts: all
  gather_facts: false
  become: true
  roles:
    - role: kubernetes_packages
