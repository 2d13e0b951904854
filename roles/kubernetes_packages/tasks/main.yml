---
- name: Detect the package manager
  setup:
    filter: [ansible_pkg_mgr]
  tags: [stage, swap, stage-back, back, follow]

- name: Format the version for the package manager
  set_fact:
    kubernetes_of: "{{ ('=' if ansible_pkg_mgr == 'apt' else '-') ~ kubernetes_package_version ~ ('-*' if ansible_pkg_mgr == 'apt' else '') }}"
  tags: [stage, swap, stage-back, back, follow]

# A package source that is broken matters only if the packages can't be had.
- name: Download the packages without installing
  shell: |
    case {{ ansible_pkg_mgr }} in
      apt) apt-get -q update; apt-get -qy install --download-only --allow-downgrades --allow-change-held-packages {{ packages }} ;;
      *) {{ ansible_pkg_mgr }} -y install --downloadonly --disableexcludes=all {{ packages }} ;;
    esac
  vars:
    packages: "'kubeadm{{ kubernetes_of }}' 'kubelet{{ kubernetes_of }}' 'kubectl{{ kubernetes_of }}'"
  environment:
    DEBIAN_FRONTEND: noninteractive
  changed_when: false
  tags: [stage, stage-back]

- name: Upgrade the node
  import_tasks: swap.yml
  tags: swap

- name: Upgrade with kubeadm only, keep the kubelet
  import_tasks: kubeadm.yml
  tags: follow

- name: Roll back to an earlier version
  import_tasks: back.yml
  tags: back

- name: Restart the kubelet
  systemd:
    name: kubelet.service
    daemon_reload: true
    enabled: true
    state: restarted
  tags: [swap, back]
