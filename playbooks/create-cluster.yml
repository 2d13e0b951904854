---
# Prepares an empty machine for kubeadm. `kopsrun apply` and `kopsrun rebuild` run this file on all machines at once, limited to one host each:
#   prepare  install and start containerd; install kubeadm, kubelet and kubectl; do not start Kubernetes yet
# kopsrun itself runs `kubeadm init` and `kubeadm join`.
- name: Prepare a machine for kubeadm
  hosts: all
  gather_facts: false
  become: true
  roles:
    - role: kubeadm_machine
      tags: prepare
