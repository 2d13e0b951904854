---
# Upgrades Kubernetes binaries that run as systemd services. `kopsrun upgrade` runs one tag of this file at a time:
#   stage  copy the new binaries to the host; running services are not affected (all hosts at once)
#   swap   restart the services with the new binaries; keep the old ones (one node)
#   stage-back  check that the binaries of an earlier version were kept (all hosts at once; optional)
#   back   roll back to the kept binaries of an earlier version (one node)
# kopsrun itself drains each node before and checks it afterwards. To use your own playbook instead, give it the same tags and set
# `provisioner: /path/of/it.yml`.
- name: Upgrade the Kubernetes binaries
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun upgrade --to VERSION') }}"
  gather_facts: false
  become: true
  roles:
    - role: kubernetes_programs
