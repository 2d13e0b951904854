---
# `kopsrun patch` does the following to your machines. It runs one tag of this file at a time, on one host.
#
#   kopsrun       refresh the package lists, and find the updates; --plan does that too
#   tag download  on all hosts at once: download the updates; nothing is installed yet
# Then the control-plane nodes one by one, and the worker nodes in waves:
#   kopsrun       check that the cluster can spare the node, cordon and drain it, move the leadership of etcd away
#   tag install   install the updates; packages that were held stay held
#   tag reboot    if the system asks for it, or with --reboot always; a virtual IP and the API server stop some seconds earlier
#   tag restart   otherwise: restart the services that still use a replaced program or library, if they are known to bear it
#   kopsrun       wait until the node is healthy, and uncordon it
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Patch the operating system
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun patch') }}"
  gather_facts: false
  become: true
  roles:
    - role: os_packages
