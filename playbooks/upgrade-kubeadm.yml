---
# Upgrades a kubeadm cluster (packages, and a control plane in static pods). `kopsrun upgrade` runs one tag at a time:
#   stage  download the packages without installing them (all hosts at once)
#   swap   run `kubeadm upgrade` and install the new kubelet; etcd is not upgraded (one node)
#   stage-back  download the packages of an earlier version, and check that its manifests were saved (all hosts at once)
#   back   roll back packages and manifests to an earlier version (one node)
#   follow install and run only kubeadm; the kubelet keeps running (all worker nodes that skip this version, not drained)
# kopsrun itself drains each node before and checks it afterwards.
- name: Upgrade the Kubernetes packages
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun upgrade --to VERSION') }}"
  gather_facts: false
  become: true
  roles:
    - role: kubernetes_packages
