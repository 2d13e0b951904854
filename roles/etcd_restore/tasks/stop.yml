---
- name: Check for static pod manifests
  stat:
    path: /etc/kubernetes/manifests
  register: etcd_manifests

- name: Create the directory for disabled manifests
  file:
    path: "{{ etcd_manifests_aside }}"
    state: directory
    owner: root
    mode: "0700"
  when: etcd_manifests.stat.exists

# The kubelet stops a static pod when its manifest is gone.
- name: Move the control-plane manifests aside
  command:
    argv: ["mv", "-T", "--", "/etc/kubernetes/manifests/{{ item }}.yaml", "{{ etcd_manifests_aside }}/{{ item }}.yaml"]
    removes: "/etc/kubernetes/manifests/{{ item }}.yaml"
  loop: "{{ etcd_control_plane }}"
  when: etcd_manifests.stat.exists

# After a reboot they would connect to a partly restored etcd. So they are also disabled, and their state is recorded.
- name: Stop and disable the control-plane services
  shell: |
    for unit in {{ etcd_control_plane | join(' ') }}; do
      enabled=$(systemctl is-enabled "$unit" 2>/dev/null || true)
      case $enabled in
        enabled*) ;;
        *) systemctl is-active -q "$unit" || continue ;;
      esac
      # shellcheck disable=SC2174 # only the last directory is private
      mkdir -p -m 0700 "$aside"
      echo "$enabled" >"$aside/$unit.unit"
      systemctl disable -q --now "$unit"
      echo "$unit"
    done
  environment:
    aside: "{{ etcd_manifests_aside }}"
  register: etcd_units
  changed_when: etcd_units.stdout != ""

- name: Stop etcd
  import_role:
    name: etcd_service
    tasks_from: stop
  when: etcd_is_member
