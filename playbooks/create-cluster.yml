---
# Prepares an empty machine for kubeadm. `kopsrun apply` and `kopsrun rebuild` run this file on all machines at once, limited to one host each:
#   prepare  install and start containerd; install kubeadm, kubelet and kubectl; do not start Kubernetes yet
# kopsrun itself runs `kubeadm init` and `kubeadm join`.
- name: Prepare a machine for kubeadm
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun apply') }}"
  gather_facts: false
  become: true
  roles:
    - role: kubeadm_machine
      tags: prepare
