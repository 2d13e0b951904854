---
- name: Save the current manifests
  import_tasks: save.yml

- name: Run the new kubeadm
  import_tasks: kubeadm.yml

- name: Install kubelet and kubectl
  import_tasks: install.yml
  vars:
    kubernetes_names: [kubelet, kubectl]
