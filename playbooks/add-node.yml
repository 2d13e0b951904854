---
# Provisions a new node. `kopsrun add-node` and `kopsrun replace-node` run one tag of this file at a time, limited to one host:
#   prepare  install system settings, the container runtime and the binaries; do not start Kubernetes yet
#   join     run `kubeadm join` (if `provisioner` is kubeadm)
#   start    enable and start the node's services (all other provisioners)
# To use your own playbook instead, give it the same tags and set `provisioner: /path/of/it.yml`.
- name: Provision a node
  hosts: all
  gather_facts: false
  become: true
  roles:
    - role: container_runtime
    - role: kubernetes_node
