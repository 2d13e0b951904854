---
- name: Save the current manifests
  import_tasks: save.yml

- name: Run the new kubeadm
  import_tasks: kubeadm.yml

# A kubelet of 1.31 starts no pod with an API server of 1.30, and the other control-plane nodes may still have that.
# From 1.33 on, kubeadm makes this change itself. https://github.com/kubernetes/kubernetes/issues/127316
- name: Connect the kubelet to the node's own API server
  shell: |
    set -eu
    manifest=/etc/kubernetes/manifests/kube-apiserver.yaml
    [ -e $manifest ] && kubelet --version | grep -qF ' v1.30.' || exit 0
    own=$(sed -n 's/.*kube-apiserver.advertise-address.endpoint: *//p' $manifest | tr -d "\"'")
    sed -i --follow-symlinks "s|^\( *server: \).*|\1https://${own:?the manifest has no address}|" /etc/kubernetes/kubelet.conf
    sync /etc/kubernetes/kubelet.conf
    echo "$own"
  register: kubernetes_own_server
  changed_when: kubernetes_own_server.stdout | length > 0
  when: kubernetes_minor == 'v1.31'

- name: Install kubelet and kubectl
  import_tasks: install.yml
  vars:
    kubernetes_names: [kubelet, kubectl]
