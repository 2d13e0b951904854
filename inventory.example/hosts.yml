# A cluster of six hosts: three control-plane nodes that also run etcd, and three worker nodes.
# hosts.ini beside this file describes the same cluster in INI format; use one of the two:
#
#   kopsrun inventory --graph -i inventory.example/hosts.yml
#
# The group names are the same as in kubespray, so a kubespray inventory works unchanged.
all:
  hosts:
    # The name on the left is the host's name in kopsrun; ansible_host is its SSH address.
    # `ip` is the address that the cluster itself uses, here the same private network.
    node1:
      ansible_host: 192.0.2.11
      ip: 10.0.0.11
      etcd_member_name: etcd1
    node2:
      ansible_host: 192.0.2.12
      ip: 10.0.0.12
      etcd_member_name: etcd2
    node3:
      ansible_host: 192.0.2.13
      ip: 10.0.0.13
      etcd_member_name: etcd3
    node4:
      ansible_host: 192.0.2.14
      ip: 10.0.0.14
    node5:
      ansible_host: 192.0.2.15
      ip: 10.0.0.15
    node6:
      ansible_host: 192.0.2.16
      ip: 10.0.0.16
      # Any variable can be set here; it overrides group variables.
      node_labels:
        disk: ssd
  children:
    kube_control_plane:
      hosts:
        node1:
        node2:
        node3:
    # Use an odd number of members: three survive the loss of one, five the loss of two.
    etcd:
      hosts:
        node1:
        node2:
        node3:
    kube_node:
      hosts:
        node4:
        node5:
        node6:
    # A group of groups: all hosts that are part of Kubernetes.
    k8s_cluster:
      children:
        kube_control_plane:
        kube_node:
# Variables for all hosts are in group_vars/all.yml beside this file.
