---
- name: Detect the package manager
  setup:
    filter: [ansible_pkg_mgr]

- name: Install the packages
  import_tasks: packages.yml
  environment: "{{ kopsrun_proxy[inventory_hostname] | default({}) }}"

- name: Configure the kernel
  import_role:
    name: kubernetes_node
    tasks_from: prepare.yml

- name: Configure containerd
  import_tasks: containerd.yml

# kubeadm starts it, when it has a configuration.
- name: Enable the kubelet at boot
  systemd:
    name: kubelet.service
    enabled: true
