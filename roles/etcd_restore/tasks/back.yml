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

# Before the data: a log without data counts as unreadable, but data with another log would count as that log's member.
- name: Put the old write-ahead log back
  shell: |
    set -e
    [ -e "$aside" ] || [ "$is_restored" = yes ] || exit 0
    [ ! -e "$wal" ] || mv --backup=numbered -T -- "$wal" "$aside.later"
    [ ! -e "$aside" ] || mv -T -- "$aside" "$wal"
  environment:
    wal: "{{ etcd_wal_dir }}"
    aside: "{{ etcd_wal_aside }}"
    is_restored: "{{ 'yes' if etcd_is_restored else 'no' }}"
  when: etcd_wal_dir | length > 0

- name: Put the old data back
  command:
    argv: ["mv", "-T", "--", "{{ etcd_aside }}", "{{ etcd_data_dir }}/member"]
    removes: "{{ etcd_aside }}"
    creates: "{{ etcd_data_dir }}/member"
