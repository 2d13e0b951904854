---
- name: Check for kubeadm
  shell: command -v kubeadm
  register: node_kubeadm
  changed_when: false
  failed_when: false

# This also stops the containers. Firewall and network plugin rules remain until the next reboot.
# The skipped phase would empty etcd's data directory, also of data that a restore has moved aside there.
# kopsrun itself removes the member, and deletes only that member's data.
- name: Run kubeadm reset
  command:
    argv: ["{{ node_kubeadm.stdout }}", reset, --force, --skip-phases=remove-etcd-member]
  when: node_kubeadm.rc == 0

- name: Remove the record of active services
  file:
    path: "/etc/kubernetes/{{ item }}.left"
    state: absent
  loop: "{{ node_leaves }}"

# The kubeconfig is last: without it, a later run takes this step for done.
- name: Remove the kubelet's credentials
  file:
    path: "{{ item }}"
    state: absent
  loop:
    - /etc/kubernetes/bootstrap-kubelet.conf
    - "{{ node_kubeconfig }}"
