---
- name: Check for the container runtime
  command:
    argv: ["systemctl", "cat", "{{ container_runtime_service }}.service"]
  register: container_runtime_there
  changed_when: false
  failed_when: false
  check_mode: false
  when: container_runtime | length > 0
  tags: prepare

- name: Install the container runtime
  package:
    name: "{{ container_runtime_packages }}"
    state: present
    update_cache: true
  when:
    - container_runtime | length > 0
    - container_runtime_there.rc != 0
  tags: prepare

- name: Enable and start the container runtime
  systemd:
    name: "{{ container_runtime_service }}.service"
    state: started
    enabled: true
  when: container_runtime | length > 0
  tags: prepare
