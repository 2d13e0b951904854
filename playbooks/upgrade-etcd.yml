---
# `kopsrun etcd upgrade` does the following to the etcd hosts. It runs one tag of this file at a time, on one host.
#
# On all hosts at once. The running etcd is not changed yet.
#   tag pull          for a static pod: pull the image
#   tag unpack        for etcd in Docker: pull the image, and take etcdctl and etcdutl out of it
#   kopsrun           otherwise: copy the binaries, and check that they run there
# Then kopsrun takes a backup, and tries the new version on it. Then one member at a time, the leader last:
#   kopsrun           check that all other members are healthy, move the leadership away
#   tag save          keep the settings and binaries
#   kopsrun           write the new settings; the kubelet then restarts a static pod
#   tag install       for a service: put the binaries in place, and restart it
#   kopsrun           wait until the member is healthy, and compare the data
# If a member does not become healthy, or with --rollback:
#   tag back          put the kept settings back; the tag install follows with the kept binaries
# At the end kopsrun deletes what was kept.
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Upgrade an etcd member
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun etcd upgrade --to VERSION') }}"
  gather_facts: false
  become: true
  roles:
    - role: etcd_release
