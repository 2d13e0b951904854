---
# Provisions a new etcd member. `kopsrun replace-node` runs one tag of this file at a time, limited to one host:
#   fence    stop any old etcd on the host
#   aside    move its data aside, once its process is gone
#   prepare  install the user, directories, binary, configuration and service; do not start etcd yet
#   start    start etcd
# kopsrun itself adds, promotes and removes members, between these tags.
- name: Provision an etcd member
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun replace-node NODE') }}"
  gather_facts: false
  become: true
  roles:
    - role: etcd_member
