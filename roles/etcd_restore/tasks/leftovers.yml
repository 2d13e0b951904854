---
# This includes attempts with another cluster token, and hidden partial copies left by a power loss.
- name: Find leftovers of earlier attempts
  find:
    paths: "{{ etcd_data_dir }}"
    patterns: ["restoring-*", ".restoring-*"]
    excludes: "{{ etcd_spared }}"
    hidden: true
    file_type: any
  register: etcd_leftovers

- name: Remove the leftovers (they contain Secrets)
  file:
    path: "{{ item.path }}"
    state: absent
  loop: "{{ etcd_leftovers.files }}"
  loop_control:
    label: "{{ item.path }}"
