---
# `kopsrun upgrade` does the following to nodes whose Kubernetes binaries run as systemd services. It runs one tag of this file at a time.
#
#   tag stage   on all nodes at once: copy the new binaries to the host; running services are not affected
# Then the control-plane nodes one by one, and the worker nodes in waves:
#   kopsrun     check that the cluster can spare the node, cordon and drain it
#   tag swap    restart the services with the new binaries; keep the old ones
#   kopsrun     wait until the node is healthy, and uncordon it
# A rollback runs other tags in their places:
#   tag stage-back  check that the binaries of the earlier version were kept
#   tag back        restart the services with them
#
# `provisioner: /path/of/it.yml` runs the same tags of that playbook instead; stage-back is optional there.
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Upgrade the Kubernetes binaries
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun upgrade --to VERSION') }}"
  gather_facts: false
  become: true
  roles:
    - role: kubernetes_programs
