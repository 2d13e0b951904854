---
# Restores etcd from a backup set. `kopsrun restore etcd` runs one tag of this file at a time,
# limited to one host:
#   stop           stop and disable etcd and the Kubernetes control plane
#   prepare        install the user, the data directory and the binaries
#   aside          move the old data aside; nothing is deleted
#   restore        restore the snapshot and configure the new etcd cluster
#   start          start etcd
#   control-plane  start the Kubernetes control plane again, as static pods or as services
#   back           undo aside, if the restore is rolled back before etcd starts
- name: Restore an etcd member
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun restore etcd SET') }}"
  gather_facts: false
  become: true
  roles:
    - role: etcd_restore
