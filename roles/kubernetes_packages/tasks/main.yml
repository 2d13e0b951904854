---
- name: Look for the package manager
  setup:
    filter: [ansible_pkg_mgr]
  tags: [stage, swap, back, follow]

- name: Say the version as it does
  set_fact:
    kubernetes_of: "{{ ('=' if ansible_pkg_mgr == 'apt' else '-') ~ kubernetes_package_version ~ ('-*' if ansible_pkg_mgr == 'apt' else '') }}"
  tags: [stage, swap, back, follow]

- name: Fetch the packages, and install nothing
  shell: |
    case {{ ansible_pkg_mgr }} in
      apt) apt-get -q update && apt-get -qy install --download-only --allow-downgrades --allow-change-held-packages {{ packages }} ;;
      *) {{ ansible_pkg_mgr }} -y install --downloadonly --disableexcludes=all {{ packages }} ;;
    esac
  vars:
    packages: "'kubeadm{{ kubernetes_of }}' 'kubelet{{ kubernetes_of }}' 'kubectl{{ kubernetes_of }}'"
  environment:
    DEBIAN_FRONTEND: noninteractive
  changed_when: false
  tags: stage

- name: Upgrade the node
  import_tasks: swap.yml
  tags: swap

- name: Let kubeadm follow the cluster
  import_tasks: kubeadm.yml
  tags: follow

- name: Go back to an earlier version
  import_tasks: back.yml
  tags: back

- name: Start the kubelet anew
  systemd:
    name: kubelet.service
    daemon_reload: true
    enabled: true
    state: restarted
  tags: [swap, back]
