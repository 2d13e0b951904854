---
- name: Stop and disable the old etcd
  import_role:
    name: etcd_service
    tasks_from: stop
  tags: stop-old

- name: Move the old data aside
  import_tasks: aside.yml
  tags: aside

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

- name: Create the directory above the write-ahead log
  command:
    argv: ["install", "-d", "-m", "0700", "-o", "{{ etcd_user }}", "--", "{{ etcd_wal_dir | dirname }}"]
    creates: "{{ etcd_wal_dir | dirname }}"
  when: etcd_wal_dir | length > 0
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
