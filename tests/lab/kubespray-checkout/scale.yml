# A stand-in for kubespray's scale.yml: it depends on what the real one does, and unpacks the old node's files instead of making them.
- hosts: all
  gather_facts: false
  tasks:
    - name: The first hosts have the keys, and facts of all are known
      assert:
        that:
          - not force_etcd_cert_refresh
          - not etcd_cluster_setup
          - kube_version == '1.34.3'
          - hostvars.node5.ansible_default_ipv4.address is defined
          - ansible_play_hosts_all | length == 1
          - inventory_hostname not in [groups.kube_control_plane[0], groups.etcd[0]]
          - hostvars[groups.etcd[0]].ansible_facts.hostname == groups.etcd[0]

    - name: The first control-plane node reaches an API server
      command: /usr/local/bin/kubeadm token list --kubeconfig /etc/kubernetes/admin.conf
      delegate_to: "{{ groups.kube_control_plane[0] }}"

    - name: Bring the files
      copy: {src: "{{ saved_node }}", dest: /root/node.tar}

    - name: Start the node
      shell: |
        set -e
        id kube || useradd -r kube
        tar -C / -xf /root/node.tar
        systemctl daemon-reload
        systemctl restart systemd-sysctl
        systemctl enable --now containerd kubelet
