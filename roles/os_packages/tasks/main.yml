---
- name: Download the updates
  shell:
    cmd: |
      {{ kopsrun_apt_functions }}
      {{ lookup('file', 'packages.sh') }}
      set -- {{ patch_packages | map('quote') | join(' ') }}
      download "$@"
      [ "$manager" = dnf ] || require_room --only-upgrade install "$@"
  environment:
    - manager: "{{ patch_manager }}"
      named: "{{ patch_named_packages | join(' ') }}"
      unread: "{{ patch_unread_sources | join(' ') }}"
    - "{{ kopsrun_proxy[inventory_hostname] | default({}) }}"
  tags: download

# In a session of its own: it comes to its end also when kopsrun or the connection does not.
- name: Install the updates
  shell:
    cmd: |
      state=/var/lib/kopsrun/patch
      mkdir -p $state
      setsid -w flock -o $state sh -c {{ lookup('file', 'packages.sh') | quote }}'
      install "$@"' sh {{ patch_packages | map('quote') | join(' ') }} </dev/null >>$state/log 2>&1 || { tail -n 5 $state/log >&2; exit 1; }
  environment:
    - manager: "{{ patch_manager }}"
      named: "{{ patch_named_packages | join(' ') }}"
      unread: "{{ patch_unread_sources | join(' ') }}"
    - "{{ kopsrun_proxy[inventory_hostname] | default({}) }}"
  tags: install

# In a session of its own, so that what it stops always comes back. kopsrun waits for the machine.
- name: Reboot
  shell:
    cmd: setsid sh -c {{ lookup('file', 'reboot.sh') | quote }} sh {{ patch_reboot_arguments | map('quote') | join(' ') }} </dev/null >/dev/null 2>&1 &
  tags: reboot

- name: Restart the services that use replaced files
  command:
    argv: [systemctl, try-restart, --, "{{ item }}"]
    expand_argument_vars: false
  loop: "{{ patch_services }}"
  tags: restart
