---
# Provisions a new node. `kopsrun add-node` and `kopsrun replace-node` run one tag of this file at a time, limited to one host:
#   prepare  install packages and system settings; kopsrun copies programs and their settings, and starts the runtime
#   tools    install commands that pods may need, such as mount.nfs (always from this file)
#   join     run `kubeadm join` (if `provisioner` is kubeadm)
#   start    enable and start the node's services (all other provisioners)
# To use your own playbook instead, give it the same tags and set `provisioner: /path/of/it.yml`.
- name: Provision a node
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun add-node NODE') }}"
  gather_facts: false
  become: true
  roles:
    - role: kubernetes_node
