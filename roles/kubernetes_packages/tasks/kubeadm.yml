---
- name: Install kubeadm
  import_tasks: install.yml
  vars:
    kubernetes_names: [kubeadm]

# etcd is upgraded separately, and only while all members are healthy.
- name: Run kubeadm upgrade
  command:
    argv: "{{ ['kubeadm', 'upgrade'] + (['apply', '--yes', kube_version] if kubernetes_first else ['node']) + ['--etcd-upgrade=false', '--ignore-preflight-errors=' ~ (kubeadm_ignore_preflight_errors | join(','))] }}"
