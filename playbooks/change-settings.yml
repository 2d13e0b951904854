---
# `kopsrun apply` and `kopsrun secrets rotate` do the following to change the settings of a node. One tag of this file at a time, on one host.
#
#   tag begin     start a timer that puts the old files back unless kopsrun says each half minute that it is still there
#   kopsrun       copy the new files into the timer's directory
#   tag install   keep the old files, put the new ones in place, and restart services; the kubelet restarts a static pod by itself
#   kopsrun       check that the component works; then the same for the node's next component; wait for the soak time
#   tag commit    stop the timer, and delete the old files
# After a failure:
#   tag revert    put the old files back at once
# For an add-on whose manifest has changed, on one control-plane node:
#   tag manifest  apply it, wait for its workloads, and roll those back that don't become ready
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Change the settings of a node
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun apply') }}"
  gather_facts: false
  become: true
  roles:
    - role: node_settings
