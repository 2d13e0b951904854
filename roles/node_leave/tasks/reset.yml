---
- name: Check for kubeadm
  shell: command -v kubeadm
  register: node_kubeadm
  changed_when: false
  failed_when: false

# This also stops the containers. Firewall and network plugin rules remain until the next reboot.
- name: Run kubeadm reset
  command:
    argv: ["{{ node_kubeadm.stdout }}", reset, --force]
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
