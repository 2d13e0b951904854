---
- name: Install kubeadm
  import_tasks: install.yml
  vars:
    kubernetes_names: [kubeadm]

- name: Look for the inventory's patches
  stat:
    path: /etc/kubernetes/kopsrun-patches
  register: kubernetes_patches

# etcd is upgraded separately, and only while all members are healthy.
- name: Run kubeadm upgrade
  command:
    argv: "{{ kubernetes_without_proxy + ['kubeadm', 'upgrade'] + (['apply', '--yes', kube_version] if kubernetes_first else ['node']) + ['--etcd-upgrade=false', '--certificate-renewal=' ~ (kubernetes_renews_certificates | lower), '--ignore-preflight-errors=' ~ (kubeadm_ignore_preflight_errors | join(','))] + (['--ignore-preflight-errors=CreateJob'] if kubernetes_skips_test_job and 'all' not in kubeadm_ignore_preflight_errors | map('lower') else []) + (['--patches=' ~ kubernetes_patches.stat.path] if kubernetes_patches.stat.exists else []) + (['--skip-phases=' ~ (kubernetes_skipped_phases | join(','))] if kubernetes_skipped_phases else []) }}"
    expand_argument_vars: false
  vars:
    # The manifests of another cluster may have the machine's proxy, and need it.
    kubernetes_without_proxy: "{{ ['sh', '-c', kopsrun_without_proxy ~ '; exec \"$@\"', 'sh'] if kubernetes_prepared.stat.exists else [] }}"
  register: kubernetes_upgrade
  failed_when: false
  # Before it changes anything, kubeadm gives a pod 15 seconds. A kubelet whose API server has just restarted may need a minute to see it.
  until: "'[ERROR CreateJob]' not in (kubernetes_upgrade.stderr | default(''))"
  retries: 5
  delay: 1

# kubeadm prints its error last, after many lines of warnings.
- name: Check the result of kubeadm upgrade
  fail:
    msg: "{{ kubernetes_upgrade.stderr_lines | default([]) | reject('match', kubernetes_noise) | join(newline) or kubernetes_upgrade.msg }}"
  vars:
    kubernetes_noise: '[WIE][0-9]{4} |\s*\[WARNING |To see the stack trace|\{"level":"warn"'
    newline: "\n"
  when: kubernetes_upgrade.rc | default(1) != 0
