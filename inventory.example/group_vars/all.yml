# Variables for all hosts. Put group variables into group_vars/GROUP.yml and host variables into
# host_vars/NAME.yml; the more specific one wins. A directory group_vars/GROUP/ with several files works too.

# How to log in. The user must be root, or be allowed to become root with sudo.
ansible_user: admin
ansible_become: true
# ansible_ssh_private_key_file: ~/.ssh/cluster_ed25519
# ansible_ssh_common_args: -o ProxyJump=bastion.example.com

kube_version: 1.33.1
kube_service_addresses: 10.233.0.0/18
cluster_name: cluster.local
etcd_deployment_type: host
