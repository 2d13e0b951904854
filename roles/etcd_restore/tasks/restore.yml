---
- name: Copy the snapshot, unless the tag copy has
  import_tasks: copy.yml

- name: Restore the snapshot to a temporary directory
  command:
    argv: "{{ etcd_restore_command }}"
  environment:
    ETCDCTL_API: "3"

- name: Set the owner of the restored data
  file:
    path: "{{ etcd_restoring }}"
    owner: "{{ etcd_user }}"
    recurse: true

- name: Configure etcd for the new cluster
  copy:
    content: "{{ etcd_files[item].content }}"
    dest: "{{ etcd_files[item].dest }}"
    follow: true
  # By number, so that no content becomes a part of the result.
  loop: "{{ range(etcd_files | length) | list }}"
  loop_control:
    label: "{{ etcd_files[item].dest }}"

- name: Write the manifest for the new cluster
  import_role:
    name: etcd_service
    tasks_from: manifest
  when: etcd_pod

# It may be on another disk, where mv copies. Until the data is in place too, the member counts as not restored.
- name: Move the write-ahead log into place
  shell: mv -T -- "$from" "$to" && sync -f "$to"
  environment:
    from: "{{ etcd_restoring }}/member/wal"
    to: "{{ etcd_wal_dir }}"
  when: etcd_wal_dir | length > 0

- name: Move the data out of the temporary directory
  command:
    argv: ["mv", "-T", "--", "{{ etcd_restoring }}/member", "{{ etcd_restoring }}.member"]

# A systemd service keeps the restore tool next to its binary. A static pod has its own in the image.
- name: Remove the snapshot and temporary files
  file:
    path: "{{ item }}"
    state: absent
  loop: "{{ [etcd_restoring ~ '.db', etcd_restoring] + ([etcd_restore_command[0]] if etcd_pod else []) }}"

# This must be last. Once the data is in place, a resumed run skips these tasks and would leave the snapshot, which contains all Secrets.
- name: Move the restored data into place
  command:
    argv: ["mv", "-T", "--", "{{ etcd_restoring }}.member", "{{ etcd_data_dir }}/member"]
    creates: "{{ etcd_data_dir }}/member"
