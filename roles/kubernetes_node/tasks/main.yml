---
- name: Install packages
  import_tasks: packages.yml
  tags: prepare

- name: Prepare the machine
  import_tasks: prepare.yml
  tags: prepare

- name: Join the cluster
  import_tasks: join.yml
  tags: join

- name: Start the node
  import_tasks: start.yml
  tags: start
