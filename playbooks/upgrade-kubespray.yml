---
# `kopsrun upgrade` does the following to hosts that kubespray upgrades. It runs one tag of this file at a time.
#
#   kubespray    on all hosts at once: gather facts, check the settings, download files and images
# Then the etcd members one by one, the control-plane nodes one by one, and the worker nodes in waves:
#   kopsrun      check that the cluster can spare the host; cordon and drain a node
#   tag prepare  on a control-plane node: let kubeadm find its etcd client certificate, and put the new kubelet in place
#   kubespray    upgrade the member or the node
#   tag restart  restart the services that still run a replaced program
#   kopsrun      point kube-proxy at the local load balancers again, wait until all is healthy, and uncordon the node
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Complete an upgrade by kubespray
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun upgrade --to VERSION') }}"
  gather_facts: false
  become: true
  roles:
    - role: kubespray_upgrade
