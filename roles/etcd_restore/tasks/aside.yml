---
- name: Check for data moved by an earlier attempt
  stat:
    path: "{{ etcd_aside }}"
  register: etcd_moved

# A rollback puts the data that was moved first back. Data created since then is kept next to it.
- name: Move the existing data aside
  command:
    argv: ["mv", "--backup=numbered", "-T", "--", "{{ etcd_data_dir }}/member", "{{ etcd_aside ~ ('.later' if etcd_moved.stat.exists else '') }}"]
    removes: "{{ etcd_data_dir }}/member"
