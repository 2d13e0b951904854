---
# `kopsrun replace-node` does the following to your machines. It runs one tag of this file at a time, on one host.
# `kopsrun add-node` adds an etcd member in the same way, without B.
#
# First kopsrun takes the cluster lock and reads the cluster. It refuses if a step would lose quorum. Then it shows the plan, and asks.
#
# A. Prepare the new member's machine. The other members notice nothing.
#   tag stop-old stop and disable any old etcd on it
#   kopsrun      wait until that process is gone; stop it if the kubelet does not
#   tag aside    move the old data aside; nothing is deleted
#   tag prepare  install the user, directories, binaries, settings and service of a healthy member; etcd does not start yet
#   kopsrun      install certificates: those on the machine, those of a backup set, or new ones
# B. Remove the old member. This can't be undone.
#   kopsrun      move the leadership away from it, and remove it from the member list
# C. Join the new member.
#   kopsrun      add it as a learner
#   tag start    start etcd
#   kopsrun      wait until it has caught up, and promote it to a voter
#
# The order depends on the old member:
#   it is dead or gone             A, B, C
#   it is healthy, with --with     A, C, B
#   it is healthy, with --in-place B, A, C
# With --with, the tags stop-old and aside follow on the old machine, if that is reachable. At the end kopsrun deletes that data.
# Then kopsrun verifies that all members are healthy and have the same data. A separate etcd for events follows in the same way.
# If a step fails after the learner was added and before its promotion, the learner is removed, and the tags stop-old and aside run again.
#
# If the host is a Kubernetes node, the old node leaves as in remove-node.yml, and the new one is prepared and joins as in add-node.yml:
#   on the same machine                       etcd, leave, prepare, join
#   on another machine                        prepare, etcd, leave, join
#   on another machine, etcd as a static pod  prepare, leave, start the kubelet, etcd, join
# A worker node has no etcd steps. kopsrun also updates what names the old address: the API servers' list of etcd members, kubeconfigs
# and local load balancers.
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Provision an etcd member
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun replace-node NODE') }}"
  gather_facts: false
  become: true
  roles:
    - role: etcd_member
