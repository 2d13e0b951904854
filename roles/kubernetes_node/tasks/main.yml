---
- name: Install packages from the bundle
  command:
    argv: "{{ node_bundle_command }}"
    expand_argument_vars: false
  tags: bundle

- name: Install packages
  import_tasks: packages.yml
  tags: prepare
  environment: "{{ kopsrun_proxy[inventory_hostname] | default({}) }}"

- name: Prepare the machine
  import_tasks: prepare.yml
  tags: prepare

- name: Make the container runtime work
  import_tasks: runtime.yml

- name: Give the kubelet its credentials
  import_tasks: kubelet.yml

- name: Join the cluster
  import_tasks: join.yml
  tags: join

- name: Start the node
  import_tasks: start.yml
  tags: start
