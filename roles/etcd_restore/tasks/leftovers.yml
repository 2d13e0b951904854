---
# Also those of a try with another token, and a copy that a power cut has left half-written under its hidden name.
- name: Look for what earlier tries have left
  find:
    paths: "{{ etcd_data_dir }}"
    patterns: ["restoring-*", ".restoring-*"]
    hidden: true
    file_type: any
  register: etcd_leftovers

- name: Remove it, because a snapshot holds all Secrets
  file:
    path: "{{ item.path }}"
    state: absent
  loop: "{{ etcd_leftovers.files }}"
  loop_control:
    label: "{{ item.path }}"
