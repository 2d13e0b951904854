# Quirks of where a member keeps its data.

# These take the data from where the settings say.
MOVED_DATA="bind-paths data-dir-drop-in data-dir-link data-dir-mount host-path unit-variables"

quirk_wal_dir() { need_without "data-dir-drop-in host-path unit-variables" "$@"; while_stopped move_log "$@"; }
move_log() {
  inside "$1" sh -c "mkdir -p /fast && mv $(setting "$1" data-dir)/member/wal /fast/wal"
  change_settings "$1" wal-dir=/fast/wal
  share_with_etcd "$1" /fast
}

# Environment= would lose against the unit's file: a later file wins.
quirk_data_dir_drop_in() { need_form environment "$@"; need_without "$MOVED_DATA docker wrapper-script" "$@"; while_stopped move_data_by_drop_in "$@"; }
move_data_by_drop_in() {
  local root unit
  root=$(root_of "$1") unit=$(unit_of "$1")
  mkdir -p "$root/data" "$root/etc/systemd/system/${unit##*/}.d"
  cp -a "$root/var/lib/etcd" "$root/data/etcd"
  echo ETCD_DATA_DIR=/data/etcd >"$root/etc/default/etcd-disk"
  printf '[Service]\nEnvironmentFile=/etc/default/etcd-disk\n' >"$root/etc/systemd/system/${unit##*/}.d/disk.conf"
  share_with_etcd "$1" /data/etcd
}

quirk_data_dir_link() { need_without "$MOVED_DATA" "$@"; while_stopped link_data "$@"; }
link_data() { inside "$1" sh -c 'mkdir -p /disk && mv /var/lib/etcd /disk/etcd && ln -s /disk/etcd /var/lib/etcd'; }
machine_data_dir_link() { [ -e "$(root_of "$1")/var/lib/etcd" ] || inside "$1" sh -c 'mkdir -p /disk && mkdir -m 700 /disk/etcd && ln -s /disk/etcd /var/lib/etcd'; }

# A host has no block device. A bound directory can't be renamed either, nor can anything be renamed out of it.
quirk_data_dir_mount() { need_without "$MOVED_DATA" "$@"; while_stopped mount_data "$@"; }
mount_data() {
  inside "$1" sh -c 'mkdir -p /var/lib/etcd /srv/volumes && mv /var/lib/etcd /srv/volumes/etcd && mkdir /var/lib/etcd /srv/volumes/etcd/lost+found &&
    chmod 700 /srv/volumes/etcd && echo "/srv/volumes/etcd /var/lib/etcd none bind 0 0" >>/etc/fstab && mount /var/lib/etcd'
}
machine_data_dir_mount() { [ -e "$(root_of "$1")/var/lib/etcd" ] || mount_data "$1"; }

quirk_host_path() { need_without "$MOVED_DATA" "$@"; quirk_static_pod "$@"; while_stopped move_host_path "$@"; }
move_host_path() {
  cp -a "$(root_of "$1")"/var/lib/etcd{,-from-backup}
  sed -i 's|^      path: /var/lib/etcd$|&-from-backup|' "$(manifest_of "$1")"
}

quirk_bind_paths() { need_service "$@"; need_without "$MOVED_DATA docker" "$@"; while_stopped bind_data "$@"; }
bind_data() {
  inside "$1" sh -c 'mkdir -p /data && mv /var/lib/etcd /data/etcd'
  sed -i 's|^ExecStart=|BindPaths=/data/etcd:/var/lib/etcd\n&|' "$(unit_of "$1")"
}
