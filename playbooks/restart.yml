---
# kopsrun does the following after it has changed a file that a part of Kubernetes reads: a certificate, a kubeconfig, a flag. One host at a time.
# After a restore of etcd, it restarts kube-proxy in this way on all hosts at once.
#
#   tag restart  restart the parts that are services
#   kopsrun      end those that are static pods, so that the kubelet starts them again
# If a restore has given a stopped API server service the new address of etcd:
#   tag reload   make systemd read the changed unit
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Restart services
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun certs renew') }}"
  gather_facts: false
  become: true
  roles:
    - role: restart
