---
# `kopsrun remove-node` does the following to a node. It runs one tag of this file at a time, on that host.
#
#   kopsrun        for a control-plane node: move kubeconfigs, local load balancers and the virtual IP away from it
#   kopsrun        cordon and drain the node, wait until its volumes are detached, remove its etcd member
#   tag stop-pods  take the manifests of the control plane and etcd from the kubelet; kopsrun waits until their processes are gone
#   tag stop       stop and disable the services: the kubelet, kube-proxy, the control plane and etcd
#   kopsrun        end the remaining pods, and delete the node; this can't be undone
#   tag save-keys  copy the keys that no other host has, because the next tag would delete them
#   tag reset      remove the kubelet's credentials, so that it cannot rejoin the cluster
#   kopsrun        take its etcd member out of the API servers' settings
#   kopsrun        check that the other etcd members have a quorum and equal data, and delete the data of its member
#   tag remove-keys
#                  delete the cluster's private keys; kopsrun leaves out the last copy of a CA's key
# If the removal is rolled back before the node is deleted:
#   tag start      undo stop-pods and stop
# No tag runs on a machine that is powered off (--fenced).
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Decommission a node
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun remove-node NODE') }}"
  gather_facts: false
  become: true
  roles:
    - role: node_leave
