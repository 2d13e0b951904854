---
- name: Restart the services
  systemd:
    name: "{{ item }}"
    state: restarted
    daemon_reload: true
  loop: "{{ restart_units }}"
  tags: restart

- name: Reload systemd
  systemd:
    daemon_reload: true
  tags: reload
