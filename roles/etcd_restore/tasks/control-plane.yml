---
- name: Put the control-plane manifests back
  command:
    argv: ["mv", "-T", "--", "{{ etcd_manifests_aside }}/{{ item }}.yaml", "/etc/kubernetes/manifests/{{ item }}.yaml"]
    removes: "{{ etcd_manifests_aside }}/{{ item }}.yaml"
    # Do not overwrite a manifest that was created in the meantime: it is newer.
    creates: "/etc/kubernetes/manifests/{{ item }}.yaml"
  loop: "{{ etcd_control_plane }}"

- name: Start the control-plane services
  shell: |
    set -e
    for note in "$aside"/*.unit; do
      [ -e "$note" ] || continue
      unit=$(basename "$note" .unit)
      case $(cat "$note") in
        enabled*) systemctl enable -q --now "$unit" ;;
        *) systemctl start "$unit" ;;
      esac
      rm "$note"
      echo "$unit"
    done
  environment:
    aside: "{{ etcd_manifests_aside }}"
  register: etcd_units
  changed_when: etcd_units.stdout != ""

- name: Start the kubelet if it is stopped
  shell: |
    [ "$(systemctl is-enabled kubelet 2>/dev/null)" = enabled ] || exit 0
    systemctl is-active -q kubelet || { systemctl start kubelet && echo started; }
  register: etcd_kubelet
  changed_when: etcd_kubelet.stdout != ""
