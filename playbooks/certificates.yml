---
# kopsrun does the following to certificates. It runs one tag of this file at a time, on one host.
#
# For each certificate of a new node or etcd member:
#   tag key          make a private key, beside its final place
#   kopsrun          sign a certificate for it, on a host that has the key of the CA
#   tag install-key  give the key its owner, its mode and its place; kopsrun then writes the certificate
# `kopsrun certs renew`, one host at a time:
#   tag save         keep the old files beside the new ones
#   kopsrun          write the new certificates, restart what reads them as in restart.yml, and check etcd and the control plane
# If they do not work:
#   tag back         put the old files back
# Each phase of `kopsrun certs rotate`, and a new API endpoint:
#   tag new-keys     make private keys, in a directory of their own
#   kopsrun          write the new files beside the old ones
#   tag replace      put them all in place
#   tag trust        update the system's bundle of CAs, if one of them is in it
#   kopsrun          restart what reads them
# When a control-plane node or an etcd member comes or leaves:
#   tag replace      put new kubeconfigs, the file with --etcd-servers, or keepalived's peers in place
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Install certificates
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun certs renew') }}"
  gather_facts: false
  become: true
  roles:
    - role: certificates
