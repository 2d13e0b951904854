---
# The kubelet stops a static pod when its manifest is gone, so manifests go first.
- name: Move the static pod manifests aside
  command:
    argv: ["mv", "-T", "--", "/etc/kubernetes/manifests/{{ item }}.yaml", "/etc/kubernetes/{{ item }}.yaml.left"]
    removes: "/etc/kubernetes/manifests/{{ item }}.yaml"
  loop: "{{ node_leaves_pods }}"
  tags: stop-pods

- name: Check which services exist
  command:
    argv: ["systemctl", "cat", "{{ item }}.service"]
  loop: "{{ node_leaves }}"
  register: node_services_there
  changed_when: false
  failed_when: false
  check_mode: false
  tags: stop

- name: Record which services are active or enabled
  shell: |
    if systemctl is-active -q "{{ item.item }}" || systemctl is-enabled -q "{{ item.item }}" 2>/dev/null; then
      mkdir -p /etc/kubernetes && touch "/etc/kubernetes/{{ item.item }}.left"
    fi
  loop: "{{ node_services_there.results }}"
  loop_control:
    label: "{{ item.item }}"
  when: item.rc == 0
  changed_when: false
  tags: stop

- name: Stop and disable the services
  systemd:
    name: "{{ item.item }}.service"
    state: stopped
    enabled: false
  loop: "{{ node_services_there.results }}"
  loop_control:
    label: "{{ item.item }}"
  when: item.rc == 0
  tags: stop

- name: Put the static pod manifests back
  command:
    argv: ["mv", "-T", "--", "/etc/kubernetes/{{ item }}.yaml.left", "/etc/kubernetes/manifests/{{ item }}.yaml"]
    removes: "/etc/kubernetes/{{ item }}.yaml.left"
    creates: "/etc/kubernetes/manifests/{{ item }}.yaml"
  loop: "{{ node_leaves_pods }}"
  tags: start

- name: Enable and start the recorded services
  shell: |
    set -e
    if [ -e "/etc/kubernetes/{{ item }}.left" ]; then
      systemctl enable --now "{{ item }}.service"
      rm "/etc/kubernetes/{{ item }}.left"
    fi
  loop: "{{ node_leaves }}"
  tags: start

- name: Copy the keys that no other host has
  shell: umask 077; mkdir -p "$to" && cp --parents -t "$to" -- {{ node_keys | map('quote') | join(' ') }} && sync
  environment:
    to: "{{ node_last_keys_dir }}"
  when: node_keys | length > 0
  tags: save-keys

- name: Remove the Kubernetes configuration
  import_tasks: reset.yml
  tags: reset

- name: Delete the cluster's keys
  command:
    argv: "{{ ['rm', '-rf', '--'] + node_keys }}"
  when: node_keys | length > 0
  tags: remove-keys
