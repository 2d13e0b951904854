---
# When a control-plane node leaves or comes, kopsrun changes how the other nodes reach the API server. One tag at a time, on one host.
#
# On the node that leaves:
#   tag stop-vip     stop keepalived or kube-vip; kopsrun waits until another node has the virtual IP
#   tag start-vip    undo that, if the removal is rolled back
# On each node that names its address:
#   kopsrun          write another server into the kubeconfigs, as in certificates.yml; their readers restart as in restart.yml
#   tag balancer     take over the new settings of the local nginx or haproxy; kopsrun makes it read them, and checks that it answers
#   tag keepalived   reload keepalived, after kopsrun has changed its list of peers
# On a new control-plane node, last:
#   tag start-keepalived  enable and start keepalived, if the others run it
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Change the way to the API server
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun remove-node NODE') }}"
  gather_facts: false
  become: true
  roles:
    - role: api_route
