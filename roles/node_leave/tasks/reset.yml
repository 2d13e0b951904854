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

- name: Remove the kubelet's credentials
  file:
    path: "{{ item }}"
    state: absent
  loop:
    - "{{ node_kubeconfig }}"
    - /etc/kubernetes/bootstrap-kubelet.conf

- name: Remove the record of active services
  file:
    path: "/etc/kubernetes/{{ item }}.left"
    state: absent
  loop: "{{ node_leaves }}"
