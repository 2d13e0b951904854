---
- name: Fence the old etcd
  import_tasks: fence.yml
  tags: fence

- name: Prepare the machine
  import_tasks: prepare.yml
  tags: prepare
  when: not etcd_pod

- name: Create the data directory
  file:
    path: "{{ etcd_data_dir }}"
    state: directory
    owner: "{{ etcd_user }}"
    mode: "0700"
  tags: prepare

- name: Prepare the manifest
  import_role:
    name: etcd_service
    tasks_from: manifest
  tags: prepare
  when: etcd_pod

- name: Start the member
  import_role:
    name: etcd_service
    tasks_from: start
  tags: start
