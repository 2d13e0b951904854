# Quirks of how etcd is started and told its settings.

quirk_env_file() { need_form environment "$@"; need_without "docker wrapper-script" "$@"; while_stopped to_env_file "$@"; }
to_env_file() {
  local root unit
  root=$(root_of "$1") unit=$(unit_of "$1")
  mkdir -p "$root/etc/etcd"
  { printf '#[Member]\n#ETCD_CORS=""\n#ETCD_WAL_DIR=""\n'; sed -n 's/^\(ETCD_[A-Z0-9_]*\)=\(.*\)/\1="\2"/p' "$root/etc/etcd.env"; } >"$root/etc/etcd/etcd.conf"
  rm "$root/etc/etcd.env"
  sed -i 's|^EnvironmentFile=/etc/etcd.env|EnvironmentFile=-/etc/etcd/etcd.conf|' "$unit"
  mv "$unit" "$root/usr/lib/systemd/system/"
}

# What would hide settings from `settings`, or can't do without the environment file.
BOUND_TO_ENVIRONMENT="docker wrapper-script unit-variables data-dir-drop-in"

drop_environment_file() {
  local place
  place=$(settings_place "$1")
  rm "${place#* }"
  sed -i '/^EnvironmentFile=/d' "$(unit_of "$1")"
}

quirk_flags() { need_form environment "$@"; need_without "$BOUND_TO_ENVIRONMENT" "$@"; while_stopped to_flags "$@"; }
to_flags() {
  local all
  all=$(settings "$1")
  drop_environment_file "$1"
  write_flags "$(unit_of "$1")" <<<"$all"
}

quirk_config_file() { need_form environment "$@"; need_without "$BOUND_TO_ENVIRONMENT" "$@"; while_stopped to_config_file "$@"; }
to_config_file() {
  local all
  all=$(settings "$1"; echo auto-compaction-mode=periodic; echo unsafe-no-fsync=true)
  drop_environment_file "$1"
  mkdir -p "$(root_of "$1")/etc/etcd"
  write_yaml "$(root_of "$1")/etc/etcd/etcd.yml" <<<"$all"
  sed -i '/^Environment=ETCD_/d; s|^ExecStart=.*|& --config-file /etc/etcd/etcd.yml|' "$(unit_of "$1")"
}

# systemd puts ${ONE} into one word, and splits $MANY.
quirk_unit_variables() { need_form environment "$@"; need_without "docker data-dir-drop-in" "$@"; while_stopped to_unit_variables "$@"; }
to_unit_variables() {
  printf 'MEMBER=%s\nSTORAGE=%s\nDAEMON_ARGS="--listen-peer-urls %s --max-wals=5"\n' \
    "$(setting "$1" name)" "$(setting "$1" data-dir)" "$(setting "$1" listen-peer-urls)" >"$(root_of "$1")/etc/default/etcd"
  change_settings "$1" name= data-dir= listen-peer-urls= max-wals=
  # shellcheck disable=SC2016
  sed -i 's|^ExecStart=.*|EnvironmentFile=/etc/default/etcd\n& --name ${MEMBER} --data-dir=${STORAGE} $DAEMON_ARGS|' "$(unit_of "$1")"
}

quirk_wrapper_script() { need_form environment "$@"; need_without "docker unit-variables data-dir-drop-in" "$@"; while_stopped to_wrapper_script "$@"; }
to_wrapper_script() {
  local root unit place
  root=$(root_of "$1") unit=$(unit_of "$1") place=$(settings_place "$1")
  printf '#!/bin/sh\nset -a\n. %s\nset +a\nulimit -n 4096\nexec %s "$@"\n' "${place#* "$root"}" "$(sed -n 's/^ExecStart=//p' "$unit")" \
    >"$root/usr/local/sbin/start-etcd"
  chmod 755 "$root/usr/local/sbin/start-etcd"
  sed -i '/^EnvironmentFile=/d; s|^ExecStart=.*|ExecStart=/usr/local/sbin/start-etcd|' "$unit"
}

quirk_unit_name() { need_service "$@"; while_stopped rename_unit "$@"; }
rename_unit() {
  local unit drop_ins
  unit=$(unit_of "$1") drop_ins=$(root_of "$1")/etc/systemd/system/etcd.service.d
  inside "$1" systemctl disable -q etcd
  # It was killed, and would stay in the list of failed units.
  inside "$1" systemctl reset-failed
  mv "$unit" "${unit%/*}/etcd-member.service"
  [ ! -d "$drop_ins" ] || mv "$drop_ins" "${drop_ins%/*}/etcd-member.service.d"
}

quirk_hardened_unit() { need_service "$@"; need_without "docker wrapper-script unit-variables data-dir-drop-in" "$@"; while_stopped harden_unit "$@"; }
harden_unit() {
  local places
  places=$(setting "$1" data-dir; setting "$1" wal-dir | sed 's|/[^/]*$||')
  # shellcheck disable=SC2086
  inside "$1" chown -RH etcd:etcd $places $SSL
  [ ! -d "$(root_of "$1")/etc/etcd" ] || inside "$1" chown -R etcd:etcd /etc/etcd
  sed -i "s|^User=root|User=etcd\nGroup=etcd\nUMask=0077\nNoNewPrivileges=true\nProtectSystem=strict\nProtectHome=true\nPrivateTmp=true\nReadWritePaths=${places//$'\n'/ }|" \
    "$(unit_of "$1")"
}

quirk_opt_bin() { need_service "$@"; need_without "docker wrapper-script events-etcd" "$@"; while_stopped move_programs "$@"; }
move_programs() {
  inside "$1" sh -c 'mkdir -p /opt/etcd/bin && mv /usr/local/bin/etcd* /opt/etcd/bin/'
  sed -i 's|/usr/local/bin/etcd|/opt/etcd/bin/etcd|' "$(unit_of "$1")"
}

quirk_force_new_cluster() {
  local host
  # The kubelet would restart a pod at once.
  need_service "$@"
  for host; do
    change_settings "$host" force-new-cluster=true
    inside "$host" systemctl daemon-reload
  done
}

quirk_discovery() { while_stopped name_discovery "$@"; }
name_discovery() { change_settings "$1" initial-cluster= discovery=https://discovery.example.test/3e86b59982e49066c5d813af1c2e2579; }

quirk_events_etcd() {
  local host
  need_service "$@"
  need_all_members "$@"
  need_without "url-names no-tls opt-bin capitals" "$@"
  each install_events_member "$@"
  for host; do inside "$host" sh -c 'systemctl daemon-reload && systemctl enable -q --now --no-block etcd-events'; done
  for host; do
    quirky_etcdctl "$host" --endpoints=https://127.0.0.1:2383 --dial-timeout=60s --command-timeout=60s get /health >/dev/null ||
      die "the etcd for events doesn't start on $host; see: lab sh $host journalctl -u etcd-events"
  done
}

install_events_member() {
  local root
  root=$(root_of "$1")
  install -d -m 700 "$root/var/lib/etcd-events"
  member_environment "$1" "$(members)" | sed -E '/^ETCDCTL_|^# CLI/d; s/:2379/:2383/g; s/:2380/:2382/g; s/=k8s_etcd/=k8s_events_etcd/
    s|=/var/lib/etcd|&-events|; s/([=,]etcd[0-9]+)(=|$)/\1-events\2/g' >"$root/etc/etcd-events.env"
  chmod 640 "$root/etc/etcd-events.env"
  if has_quirk docker "$1"; then
    run_in_docker "$1" -events /var/lib/etcd-events >"$root/etc/systemd/system/etcd-events.service"
  else
    member_unit | sed 's|/etc/etcd.env|/etc/etcd-events.env|' >"$root/etc/systemd/system/etcd-events.service"
  fi
}

# --- static pods

# As `lab pods`, but with the version and the pace that the members have.
quirk_static_pod() {
  local host version tag
  ! is_pod "$1" || return 0
  need_all_members "$@"
  need_form environment "$@"
  version=$(cat "$STATE/etcd-version")
  tag=$(etcd_tag "$version")
  kubelet "$@"
  [ "$version" = 35 ] || etcd_image "$version" "$@" >/dev/null 2>&1
  at_once stop_member "$@"
  (
    etcd_tag() { echo "$tag"; }
    pods "$@"
  )
  until_healthy "$@"
}

quirk_pod_args() { quirk_static_pod "$@"; while_stopped flags_to_args "$@"; }
flags_to_args() { sed -i 's/^    - etcd$/&\n    args:/' "$(manifest_of "$1")"; }

quirk_manifest_copy() {
  local host
  quirk_static_pod "$@"
  for host; do inside "$host" cp -p $MANIFEST $MANIFEST.bak; done
}

quirk_manifest_name() { quirk_static_pod "$@"; at_once stop_member "$@"; each rename_manifest "$@"; }
rename_manifest() { inside "$1" mv $MANIFEST_ASIDE ${MANIFEST%.yaml}.manifest; }

quirk_pod_path() { quirk_static_pod "$@"; at_once stop_member "$@"; each move_pod_path "$@"; }
move_pod_path() {
  sed -i 's|^staticPodPath:.*|staticPodPath: /etc/kubelet.d|' "$(root_of "$1")$KUBELET_SETTINGS"
  inside "$1" sh -c "mv ${MANIFEST%/*} /etc/kubelet.d && mv $MANIFEST_ASIDE /etc/kubelet.d/ && systemctl restart kubelet"
}

quirk_fsync() { need_service "$@"; need_without docker "$@"; while_stopped sync_writes "$@"; }
sync_writes() { sed -i /UNSAFE_NO_FSYNC/d "$(unit_of "$1")"; }

quirk_debian_unit() { need_form environment "$@"; need_without "docker env-file" "$@"; while_stopped use_specifiers "$@"; }
use_specifiers() {
  inside "$1" mv /etc/etcd.env /etc/default/etcd
  sed -i 's|^EnvironmentFile=.*|Environment=ETCD_NAME=%H\nEnvironmentFile=-/etc/default/%p|' "$(unit_of "$1")"
}

quirk_shell_command() { need_form environment "$@"; while_stopped start_through_shell "$@"; }
start_through_shell() { sed -i 's|^ExecStart=\(.*\)|ExecStart=/bin/bash -c "GOMAXPROCS=$(nproc) \1"|' "$(unit_of "$1")"; }

# The old shims would be lost to the new containerd.
quirk_runtime_state() { quirk_static_pod "$@"; while_stopped move_runtime_state "$@"; }
move_runtime_state() {
  sed -i -e '/^state = /d' -e '1a state = "/run/runtime"' "$(root_of "$1")/etc/containerd/config.toml"
  inside "$1" sh -c 'systemctl stop kubelet containerd; pkill -KILL -x "containerd-shim|pause"; systemctl start containerd kubelet'
}
