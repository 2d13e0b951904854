---
# Shuts down Kubernetes on a node that is being removed. `kopsrun remove-node` runs one tag of this file at a time, limited to one host:
#   stop-pods  take the manifests of the control plane and etcd from the kubelet
#   stop       stop and disable the services: the kubelet, the control plane and etcd
#   start      undo both, if the removal is rolled back before the node is deleted
#   reset      remove the kubelet's credentials, so that it cannot rejoin the cluster
# kopsrun itself drains the node, ends its remaining pods and deletes it, between these tags.
- name: Decommission a node
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun remove-node NODE') }}"
  gather_facts: false
  become: true
  roles:
    - role: node_leave
