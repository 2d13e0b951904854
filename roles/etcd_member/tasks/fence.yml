---
- name: Stop and disable the old etcd
  import_role:
    name: etcd_service
    tasks_from: stop

# A kubelet needs some time to stop a pod. Without a running kubelet, the pod is not stopped.
- name: Wait for etcd to exit
  shell: |
    for half in $(seq 240); do
      for c in /proc/[0-9]*/comm; do n=; read -r n 2>/dev/null <"$c"; [ "$n" != etcd ] || { sleep 0.5; continue 2; }; done
      exit 0
    done
    echo "etcd is still running two minutes after the stop request: check the kubelet or systemd" >&2
    exit 1
  changed_when: false

# If the data directory is a mount point, it can't be moved, so its content is moved instead.
- name: Move the old member's data aside
  shell: |
    set -e
    from="{{ etcd_data_dir }}" to="{{ etcd_aside }}"
    if ! mountpoint -q "$from"; then exec mv -T -- "$from" "$to"; fi
    aside="$from/member.before-$(basename "$to")"
    mkdir -p -m 700 "$aside"
    find "$from" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name 'member.before-*' ! -name 'restoring-*' \
      -exec mv -t "$aside" -- {} +
  args:
    removes: "{{ etcd_data_dir }}"
