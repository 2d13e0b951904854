---
- name: Remove the snapshot
  import_tasks: leftovers.yml

- name: Look for the data that were there
  stat:
    path: "{{ etcd_aside }}"
  register: etcd_before

# What lies in their place should be a copy of the snapshot, which nothing has written to. It is kept all the same.
- name: Make room
  command:
    argv: ["mv", "--backup=numbered", "-T", "--", "{{ etcd_data_dir }}/member", "{{ etcd_aside }}.later"]
    removes: "{{ etcd_data_dir }}/member"
  when: etcd_before.stat.exists

- name: Put the data that were there back
  command:
    argv: ["mv", "-T", "--", "{{ etcd_aside }}", "{{ etcd_data_dir }}/member"]
    removes: "{{ etcd_aside }}"
    creates: "{{ etcd_data_dir }}/member"
