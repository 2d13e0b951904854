---
# Shuts down Kubernetes on a node that is being removed. `kopsrun remove-node` runs one tag of this file at a time, limited to one host:
#   stop    stop and disable the kubelet, the control plane and etcd
#   start   undo stop, if the removal is rolled back before the node is deleted
#   end     stop all remaining pod containers
#   reset   remove the kubelet's credentials, so that it cannot rejoin the cluster
# kopsrun itself drains and deletes the node, between these tags.
- name: Decommission a node
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun remove-node NODE') }}"
  gather_facts: false
  become: true
  roles:
    - role: node_leave
