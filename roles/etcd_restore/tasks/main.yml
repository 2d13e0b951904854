---
- name: Copy the snapshot
  import_tasks: copy.yml
  tags: copy

- name: Stop etcd and the control plane
  import_tasks: stop.yml
  tags: stop

- name: Prepare the machine
  import_tasks: prepare.yml
  tags: prepare

- name: Move old data aside
  import_tasks: aside.yml
  tags: aside

- name: Restore the data
  import_tasks: restore.yml
  tags: restore

- name: Start the member
  import_role:
    name: etcd_service
    tasks_from: start
  tags: start

- name: Start the control plane
  import_tasks: control-plane.yml
  tags: control-plane

- name: Put old data back
  import_tasks: back.yml
  tags: back

- name: Remove the snapshot
  import_tasks: leftovers.yml
  tags: discard
