---
# `kopsrun apply` and `kopsrun rebuild` do the following to empty machines. They run this file on all of them at once.
#
#   kopsrun      mark the machines as those of an unfinished cluster
#   tag prepare  install and start containerd; install kubeadm, kubelet and kubectl; Kubernetes does not start yet
#   kopsrun      run kubeadm's preflight checks; for a rebuild, restore the CAs, keys and etcd data of the backup set
#   kopsrun      run `kubeadm init`, apply the network's manifests, run `kubeadm join` on the other machines
#   kopsrun      set labels and taints, apply the other manifests, verify the cluster, remove the marks
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/step-files.md).
- name: Prepare a machine for kubeadm
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun apply') }}"
  gather_facts: false
  become: true
  roles:
    - role: kubeadm_machine
      tags: prepare
