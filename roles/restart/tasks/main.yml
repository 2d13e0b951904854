---
- name: Restart the services
  systemd:
    name: "{{ item }}"
    state: restarted
    daemon_reload: true
  loop: "{{ restart_units }}"
  tags: restart
