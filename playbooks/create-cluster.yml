---
# `kopsrun apply` and `kopsrun rebuild` do the following to empty machines. They run one tag of this file at a time, on one host.
#
#   tag mark          mark the machine as one of an unfinished cluster; the later tags refuse a machine without that mark
#   tag prepare       install and start containerd; install kubeadm, kubelet and kubectl; Kubernetes does not start yet
#   tag preflight     run kubeadm's checks, and pull the images of the control plane
#   kopsrun           for a rebuild: write the CAs and keys of the backup set, and copy its snapshot
#   tag restore-etcd  for a rebuild: make etcd's data of that snapshot
#   tag init          run `kubeadm init` on the first machine
#   tag upload        for a rebuild: update kubeadm's objects in the restored cluster
#   tag manifest      apply one manifest of the network
# On each other machine:
#   tag wait          wait for a kubeadm that an earlier run has left behind
#   tag join          run `kubeadm join`
#   tag endpoint      point the kubelet to the API endpoint
# At the end:
#   kopsrun           set labels and taints, apply the other manifests with the tag manifest, verify the cluster
#   tag unmark        remove the mark
# The tag record notes on a machine that a stage is done, so that a later run goes on from there.
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Create a cluster with kubeadm
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun apply') }}"
  gather_facts: false
  become: true
  roles:
    - role: kubeadm_machine
      tags: prepare
    - role: kubeadm_cluster
