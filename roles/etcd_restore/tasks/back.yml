---
- name: Remove the snapshot
  import_tasks: leftovers.yml

- name: Check for the old data
  stat:
    path: "{{ etcd_aside }}"
  register: etcd_before

# The current data should be an unmodified copy of the snapshot. It is kept anyway.
- name: Move the restored data aside
  command:
    argv: ["mv", "--backup=numbered", "-T", "--", "{{ etcd_data_dir }}/member", "{{ etcd_aside }}.later"]
    removes: "{{ etcd_data_dir }}/member"
  when: etcd_before.stat.exists or etcd_is_restored

- name: Put the old data back
  command:
    argv: ["mv", "-T", "--", "{{ etcd_aside }}", "{{ etcd_data_dir }}/member"]
    removes: "{{ etcd_aside }}"
    creates: "{{ etcd_data_dir }}/member"
