---
- name: Save the current manifests
  shell: |
    set -eu
    kept={{ kubernetes_kept }}/$(kubelet --version | sed 's/.* //')/manifests
    [ ! -d /etc/kubernetes/manifests ] || [ -e "$kept" ] || {
      mkdir -p -m 700 "$kept.new"; cp -a /etc/kubernetes/manifests/. "$kept.new"; mv -T "$kept.new" "$kept"; }
  changed_when: false

- name: Run the new kubeadm
  import_tasks: kubeadm.yml

- name: Install kubelet and kubectl
  import_tasks: install.yml
  vars:
    kubernetes_names: [kubelet, kubectl]
