# A stand-in for kubespray's upgrade-cluster.yml. It installs no other version, but needs and breaks what the real one does.
- hosts: k8s_cluster:etcd
  gather_facts: false
  roles: [kubespray_defaults]
  tasks:
    - name: Download from the inventory's mirror
      copy: {content: "{{ files_repo }}", dest: /tmp/stand-in-download, mode: "0600"}
      when: not skip_downloads
      tags: download

    - name: Issue etcd's certificates, with a script that only the original first host has
      command: /usr/local/bin/etcd-scripts/make-ssl-etcd.sh
      delegate_to: "{{ groups.etcd[0] }}"
      when: cert_management == 'script' and 'etcd' in group_names
      tags: etcd

    - name: Refuse to upgrade etcd
      fail: {msg: only the real kubespray can upgrade etcd}
      when: etcd_cluster_setup and 'etcd' in group_names
      tags: etcd

    - name: Refuse to drain
      fail: {msg: kubespray would uncordon the node before kopsrun has checked it}
      when: drain_nodes or upgrade_node_always_cordon

    - name: Read the CA on the first control-plane node
      slurp: {src: /etc/kubernetes/ssl/ca.crt}
      delegate_to: "{{ first_kube_control_plane }}"
      register: authority

    - name: Note the CA's hash, as kubeadm's configuration for a join has it
      copy:
        content: "{{ (authority.content | b64decode | community.crypto.x509_certificate_info).public_key_fingerprints.sha256 }}"
        dest: /tmp/stand-in-hash
        mode: "0600"

    - name: Refuse another version
      shell: /usr/local/bin/kubelet --version | grep -Fx 'Kubernetes v{{ kube_version }}'

    - name: Let kubeadm point the kube-proxy of all nodes at one control-plane node
      command: /usr/local/bin/kubeadm upgrade node phase addon kube-proxy
      when: "'kube_control_plane' in group_names"
