---
- name: Remove leftovers of earlier attempts
  import_tasks: leftovers.yml
  vars:
    etcd_spared: ["{{ etcd_restoring | basename }}.db"]

- name: Check for the snapshot
  stat:
    path: "{{ etcd_restoring }}.db"
    get_checksum: false
  register: etcd_copied

# The file gets its name only when it is complete, and the restore tool verifies its checksum.
- name: Copy the snapshot
  copy:
    src: "{{ etcd_snapshot }}"
    dest: "{{ etcd_restoring }}.db"
    owner: root
    group: root
    mode: "0600"
  when: not etcd_copied.stat.exists
