---
# `kopsrun restore etcd` does the following to the etcd hosts. Each tag is done on all of them before the next one begins.
#
#   tag copy           only with --rollback: copy the snapshot while etcd still runs
#   tag stop           stop and disable etcd and the Kubernetes control plane; kopsrun checks that no process is left
#   kopsrun            put missing certificates and settings in place, from the backup set
#   tag prepare        install the user, the data directory and the binaries where they are missing
#   tag aside          move the old data aside; nothing is deleted
#   tag restore        restore the snapshot and configure the new etcd cluster
#   tag start          start etcd; this can't be undone
#   kopsrun            raise the etcd revision, and verify that all members have the same data
#   kopsrun            delete the set's bootstrap tokens, except those that were still there before the restore
#   kopsrun            if kubespray's control-plane machines are all empty: install them from the set, with the tags prepare, tools and runtime of add-node.yml
#   tag control-plane  start the Kubernetes control plane again, as static pods or as services
#   kopsrun            restart the kubelet and kube-proxy on all nodes, encrypt Secrets that came back in plain text, and take a new backup
# If the restore is rolled back before etcd starts:
#   tag back           undo aside
#   tag discard        undo copy
# Control-plane nodes without etcd get only stop and control-plane. The other commands that recover etcd use these tags too.
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Restore an etcd member
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun restore etcd SET') }}"
  gather_facts: false
  become: true
  roles:
    - role: etcd_restore
