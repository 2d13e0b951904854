---
- name: Install kubeadm
  import_tasks: install.yml
  vars:
    kubernetes_names: [kubeadm]

# etcd is a matter of its own: its members are upgraded when all of them are well, and not by the way.
- name: Let kubeadm upgrade the node
  command:
    argv: "{{ ['kubeadm', 'upgrade'] + (['apply', '--yes', kube_version] if kubernetes_first else ['node']) + ['--etcd-upgrade=false', '--ignore-preflight-errors=' ~ (kubeadm_ignore_preflight_errors | join(','))] }}"
