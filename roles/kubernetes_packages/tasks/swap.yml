---
- name: Save the current manifests
  import_tasks: save.yml
  tags: follow

- name: Run the new kubeadm
  import_tasks: kubeadm.yml

# A kubelet of 1.31 starts no pod with an API server of 1.30, and the other control-plane nodes may still have that.
- name: Connect the kubelet to the node's own API server
  shell: |
    set -eu
    sed -i --follow-symlinks "s|^\( *server: \).*|\1$url|" "$kubeconfig"
    sync "$kubeconfig"
  environment:
    kubeconfig: "{{ kopsrun_kubelet_servers[inventory_hostname].kubeconfig }}"
    url: "{{ kopsrun_kubelet_servers[inventory_hostname].url }}"
  when: inventory_hostname in kopsrun_kubelet_servers

- name: Install kubelet and kubectl
  import_tasks: install.yml
  vars:
    kubernetes_names: [kubelet, kubectl]
