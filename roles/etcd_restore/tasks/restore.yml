---
- name: Remove what an earlier try has left
  import_tasks: leftovers.yml

- name: Bring the snapshot
  copy:
    src: "{{ etcd_snapshot }}"
    dest: "{{ etcd_restoring }}.db"
    owner: root
    group: root
    mode: "0600"

- name: Make a data directory of it
  command:
    argv: "{{ etcd_restore_command }}"
  environment:
    ETCDCTL_API: "3"

- name: Owner of the data
  file:
    path: "{{ etcd_restoring }}"
    owner: "{{ etcd_user }}"
    recurse: true

- name: Settings that name the new cluster
  lineinfile:
    path: "{{ etcd_environment_file }}"
    regexp: "^{{ item | regex_replace('=.*', '') }}="
    line: "{{ item }}"
  loop: "{{ etcd_environment }}"
  when: not etcd_pod

- name: Manifest that names the new cluster
  import_role:
    name: etcd_service
    tasks_from: manifest
  when: etcd_pod

- name: Take the data out of their directory
  command:
    argv: ["mv", "-T", "--", "{{ etcd_restoring }}/member", "{{ etcd_restoring }}.member"]

# A service keeps its programs beside it; a pod has its own.
- name: Remove what was needed for it
  file:
    path: "{{ item }}"
    state: absent
  loop: "{{ [etcd_restoring ~ '.db', etcd_restoring] + ([etcd_restore_command[0]] if etcd_pod else []) }}"

# Last: once the data are in place, no later run comes here again to remove the snapshot, which holds all Secrets.
- name: Put the data in place
  command:
    argv: ["mv", "-T", "--", "{{ etcd_restoring }}.member", "{{ etcd_data_dir }}/member"]
    creates: "{{ etcd_data_dir }}/member"
