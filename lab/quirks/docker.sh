# etcd in Docker, as kubespray has it: the unit starts a script, the script starts a container, and the server is only in the image.

ETCD_IMAGES=quay.io/coreos/etcd

docker_image() { local tag; tag=$(etcd_tag "$1"); echo "$ETCD_IMAGES:v${tag%-0}"; } # version

# A host's disk is an overlay already, and its network is the lab's. A new machine has these settings, but no Docker.
machine_docker() {
  mkdir -p "$(root_of "$1")/etc/docker"
  echo '{"iptables": false, "bridge": "none", "storage-driver": "vfs", "insecure-registries": ["quay.io"]}' >"$(root_of "$1")/etc/docker/daemon.json"
}

quirk_docker() {
  need_form environment "$@"
  need_without "env-file unit-variables wrapper-script hardened-unit opt-bin data-dir-drop-in events-etcd unit-name" "$@"
  at_once install_docker "$@"
  while_stopped move_into_docker "$@"
}

install_docker() {
  local log version
  log=$(host_dir "$1")/docker.log version=$(cat "$STATE/etcd-version")
  inside "$1" env DEBIAN_FRONTEND=noninteractive sh -c 'apt-get update && apt-get install -y --no-install-recommends docker.io && systemctl start docker' >"$log" 2>&1 ||
    die "Docker can't be installed on $1: $(tail -5 "$log")"
  import_docker_image "$1" "$version"
}

import_docker_image() { # host, version
  local root file
  root=$(mktemp -d)
  mkdir -p "$root"/{usr/local/bin,lib64}
  cp "$STORE/etcd/$2"/etcd* "$root/usr/local/bin/"
  cp /lib64/ld-linux-x86-64.so.2 "$root/lib64/"
  for file in $(ldd "$STORE/etcd/$2/etcd" | grep -o '/lib/[^ ]*'); do install -D "$file" "$root$file"; done
  tar -C "$root" -c . | nsenter -t "$(leader "$1")" -a docker import -c 'ENV GOMAXPROCS=1 GOGC=2000 ETCD_UNSAFE_NO_FSYNC=true' \
    -c 'CMD ["/usr/local/bin/etcd"]' - "$(docker_image "$2")" >/dev/null
  rm -r "$root"
}

move_into_docker() {
  local unit
  unit=$(unit_of "$1")
  run_in_docker "$1" "" "$(setting "$1" data-dir)" >"$unit"
  # share_with_etcd does the same for the quirks that follow.
  ! has_quirk wal-dir "$1" || sed -i 's|^  --name=|  -v /fast:/fast:rw \\\n&|' "$(root_of "$1")/usr/local/bin/etcd"
  ! has_quirk peer-ca "$1" || sed -i 's|^  --name=|  -v /etc/etcd/pki:/etc/etcd/pki:ro \\\n&|' "$(root_of "$1")/usr/local/bin/etcd"
}

# Writes the script, and prints the unit.
run_in_docker() { # host, "" or "-events", data directory
  local script=/usr/local/bin/etcd$2 container
  container=$(member_name "$1" "$(members)")$2
  rm -f "$(root_of "$1")$script"
  cat >"$(root_of "$1")$script" <<TEXT
#!/bin/bash
/usr/bin/docker run \\
  --restart=on-failure:5 \\
  --env-file=/etc/etcd$2.env \\
  --net=host \\
  -v /etc/ssl/certs:/etc/ssl/certs:ro \\
  -v $SSL:$SSL:ro \\
  -v $3:$3:rw \\
  --name=$container \\
  $(docker_image "$(cat "$STATE/etcd-version")") \\
  /usr/local/bin/etcd \\
  "\$@"
TEXT
  chmod 750 "$(root_of "$1")$script"
  cat <<TEXT
[Unit]
Description=etcd$2 in Docker
Wants=docker.socket
After=docker.service

[Service]
User=root
PermissionsStartOnly=true
EnvironmentFile=-/etc/etcd$2.env
ExecStartPre=-/usr/bin/docker rm -f $container
ExecStart=$script
ExecStop=/usr/bin/docker stop $container
Restart=always
RestartSec=15s
TimeoutStartSec=30s

[Install]
WantedBy=multi-user.target
TEXT
}
