---
# `kopsrun add-node` and `kopsrun replace-node` do the following to a new node. They run one tag of this file at a time, on one host.
#
# Prepare all new machines at once. The cluster notices nothing.
#   tag bundle         install packages from `kube_bundle`, if there is one
#   tag prepare        install packages, kernel modules, sysctls, users and directories, as on a healthy node
#   tag tools          beside what follows: install commands that pods may need, such as mount.nfs; a failure is only a warning
#   kopsrun            copy programs and settings from that node; certificates are made as in certificates.yml
#   tag runtime        enable and restart the container runtime
#   kopsrun            copy the images that the machine can't pull
#   tag sandbox-image  pull the pause image, unless it is there
#   tag try-kubelet    start the kubelet for a moment, without the cluster
# Join one node, and then the others. An etcd member is added before its node joins, as in replace-node.yml.
#   with kubeadm:
#     kopsrun          write kubeadm's configuration, with a temporary token
#     tag join         run `kubeadm join`
#   otherwise:
#     tag kubelet-key          make the kubelet's private key; kopsrun has the cluster sign a certificate for it
#     tag kubelet-certificate  put both where the kubelet renews them; kopsrun writes the kubeconfig
#     tag start                enable and start the node's services
#   tag server         point the kubelet to its final API server, if it has joined through another
#   kopsrun            set labels and taints, wait until the node is healthy, let it take pods
# If a new node does not become healthy, it is removed again, with the tags stop-pods and stop of remove-node.yml.
#
# `provisioner: /path/of/it.yml` runs the tags prepare and start of that playbook instead. With `provisioner: kubespray`, kubespray does the work.
#
# "kopsrun" marks the work that is not in step files. That work and the order can't be edited. --plan shows the steps for your cluster.
# To edit the rest: kopsrun util eject DIR, then --steps DIR (docs/playbooks.md).
- name: Provision a node
  # Played by hand, its tags would run all at once, on all hosts, and without any check.
  hosts: "{{ kopsrun_step_hosts | mandatory('this file is only one part of an operation, so nothing was changed; run: kopsrun add-node NODE') }}"
  gather_facts: false
  become: true
  roles:
    - role: kubernetes_node
