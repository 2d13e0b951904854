---
# `kopsrun upgrade` does the following to the nodes of a kubeadm cluster. It runs one tag of this file at a time.
#
#   tag stage   on all nodes at once: add the package source of the new version, and download the packages without installing them
# Then the control-plane nodes one by one, and the worker nodes in waves:
#   kopsrun     check that the cluster can spare the node, cordon and drain it
#   tag swap    run `kubeadm upgrade` and install the new kubelet; etcd is not upgraded
#   kopsrun     wait until the node is healthy, and uncordon it
# Worker nodes that skip this version are not drained:
#   tag follow  install and run only kubeadm; the kubelet keeps running
# A cluster's only node runs the tag follow before its drain, so that its pods stay while the control plane is upgraded.
# A rollback runs other tags in the places of stage and swap:
#   tag stage-back  download the packages of the earlier version, and check that its manifests were saved
#   tag back        roll back packages and manifests
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Upgrade the Kubernetes packages
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun upgrade --to VERSION') }}"
  gather_facts: false
  become: true
  roles:
    - role: kubernetes_packages
