---
# A run that was killed during the drain has saved nothing yet.
- name: Save the current manifests
  import_tasks: save.yml
  vars:
    kubernetes_save_only: "{{ kube_version }}"
  tags: stage-back

- name: Check for saved manifests of that version
  stat:
    path: "{{ kubernetes_kept }}/{{ kube_version }}/manifests"
  register: kubernetes_manifests
  tags: stage-back

- name: Fail if the node never ran that version
  fail:
    msg: "{{ kubernetes_kept }}/{{ kube_version }}/manifests is missing: this node didn't run {{ kube_version }} before"
  when: not kubernetes_manifests.stat.exists
  tags: stage-back

- name: Install the packages of that version
  import_tasks: install.yml
  vars:
    kubernetes_names: [kubeadm, kubelet, kubectl]

- name: Restore the control-plane manifests
  shell: |
    set -eu
    {{ kopsrun_copy_whole }}
    cd {{ kubernetes_kept }}/{{ kube_version }}/manifests
    for manifest in kube-*.yaml; do
      [ ! -e "$manifest" ] || cmp -s "$manifest" "/etc/kubernetes/manifests/$manifest" || {
        copy_whole "$manifest" "/etc/kubernetes/manifests/$manifest"; echo "$manifest"; }
    done
  register: kubernetes_back
  changed_when: kubernetes_back.stdout | length > 0
