# The machines of the Vagrantfile. `vagrant up` puts the key and flannel's manifest into .vagrant/.
all:
  vars:
    ansible_user: vagrant
    ansible_become: true
    ansible_ssh_private_key_file: "{{ inventory_dir }}/.vagrant/id"
    # The first key of each machine is trusted, and kept apart from your own known hosts.
    ansible_ssh_common_args: -o StrictHostKeyChecking=accept-new -o "UserKnownHostsFile='{{ inventory_dir }}/.vagrant/known_hosts'"
    kube_version: 1.35.1
    kube_network_manifest: .vagrant/kube-flannel.yml
  hosts:
    node1: {ansible_host: 192.168.56.11}
    node2: {ansible_host: 192.168.56.12}
    node3: {ansible_host: 192.168.56.13}
    node4: {ansible_host: 192.168.56.14}
    node5: {ansible_host: 192.168.56.15}
  children:
    etcd:
      hosts: {node1: , node2: , node3: }
    kube_control_plane:
      hosts: {node1: , node2: , node3: }
    kube_node:
      hosts: {node4: , node5: }
    k8s_cluster:
      children: {kube_control_plane: , kube_node: }
