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

- name: Check for a write-ahead log moved by an earlier attempt
  stat:
    path: "{{ etcd_wal_aside }}"
  register: etcd_wal_moved
  when: etcd_wal_dir | length > 0

# If it stayed, etcd would play it over the restored data.
- name: Move the write-ahead log aside
  command:
    argv: ["mv", "--backup=numbered", "-T", "--", "{{ etcd_wal_dir }}", "{{ etcd_wal_aside ~ ('.later' if etcd_wal_moved.stat.exists else '') }}"]
    removes: "{{ etcd_wal_dir }}"
  when: etcd_wal_dir | length > 0
