---
# Restart, because a service that is already running still has the old configuration.
- name: Enable and restart the node's services
  systemd:
    name: "{{ item }}.service"
    daemon_reload: true
    state: restarted
    enabled: true
    no_block: true
  loop: "{{ node_services }}"
