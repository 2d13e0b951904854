---
# kube-vip's manifest lies one directory higher while it is stopped.
- name: Stop keepalived and kube-vip
  shell:
    cmd: |
      set -e
      if systemctl is-active -q keepalived; then
        : >keepalived.stopped
        systemctl disable -q --now keepalived
      fi
      for file in manifests/kube-vip.y*ml; do [ ! -e "$file" ] || mv -T "$file" "${file#*/}.stopped"; done
    chdir: /etc/kubernetes
  tags: stop-vip

- name: Start keepalived and kube-vip again
  shell:
    cmd: |
      set -e
      if [ -e keepalived.stopped ]; then
        systemctl enable -q --now keepalived
        rm keepalived.stopped
      fi
      for file in kube-vip.y*ml.stopped; do [ ! -e "$file" ] || mv -T "$file" "manifests/${file%.stopped}"; done
    chdir: /etc/kubernetes
  tags: start-vip

# It stays the same file, because a pod may have mounted it and not its directory.
- name: Overwrite the settings of the local load balancer
  shell:
    cmd: cat "$new" >"$file"
  environment:
    new: "{{ route_balancer_new_file }}"
    file: "{{ route_balancer_file }}"
  tags: balancer

- name: Reload keepalived
  command:
    argv: [systemctl, try-reload-or-restart, keepalived]
  tags: keepalived

- name: Enable and start keepalived
  systemd:
    name: keepalived.service
    state: restarted
    enabled: true
    daemon_reload: true
  tags: start-keepalived
