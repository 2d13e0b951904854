# etcd in Docker, as kubespray has it: the unit starts a script, the script starts a container, and the server is only in the image.

ETCD_IMAGES=quay.io/coreos/etcd
# Between the addresses of mirrors and those of hosts.
QUAY=$NET.10

docker_image() { local tag; tag=$(etcd_tag "$1"); echo "$ETCD_IMAGES:v${tag%-0}"; } # version

# A host's disk is an overlay already, and its network is the lab's. A new machine has these settings and reaches Debian's mirror and
# the registry, but has no Docker.
machine_docker() {
  echo "$QUAY quay.io" >>"$(root_of "$1")/etc/hosts"
  mkdir -p "$(root_of "$1")/etc/docker"
  echo '{"iptables": false, "bridge": "none", "storage-driver": "vfs", "insecure-registries": ["quay.io"]}' >"$(root_of "$1")/etc/docker/daemon.json"
}

quirk_docker() {
  need_form environment "$@"
  need_without "env-file unit-variables wrapper-script hardened-unit opt-bin data-dir-drop-in events-etcd unit-name" "$@"
  each publish_image_once 35 "$(cat "$STATE/etcd-version")"
  serve_images
  at_once install_docker "$@"
  docker_images "$(cat "$STATE/etcd-version")" "$@" >/dev/null
  while_stopped move_into_docker "$@"
}

install_docker() {
  local log
  log=$(host_dir "$1")/docker.log
  inside "$1" env DEBIAN_FRONTEND=noninteractive sh -c 'apt-get update &&
    apt-get install -y -o Dpkg::Options::=--force-confold --no-install-recommends docker.io && systemctl start docker' >"$log" 2>&1 ||
    die "Docker can't be installed on $1: $(tail -5 "$log")"
}

# docker_images VERSION HOST...: these hosts pull the image of that etcd. Prints its name.
docker_images() {
  local host image
  need_known "${@:2}"
  publish_image_once "$1"
  image=$(docker_image "$1")
  for host in "${@:2}"; do inside "$host" docker pull -q "$image" >/dev/null || die "$host can't pull $image"; done
  echo "$image"
}

# --- a registry that stands in for quay.io: Debian's program, with images that the lab packs

docker_registry() { echo "$BUILT/registry-$(sha256sum <"$HERE/quirks/docker.sh" | cut -c1-8)"; }

publish_image_once() { # version
  fetch_etcd_once "$1"
  [ -e "$(docker_registry)/has-$1" ] || locked "$BUILT/registry.lock" publish_image "$1" "$(docker_registry)"
}

# Written as the registry stores it, and not compressed: to push it would take seconds.
publish_image() { # version, directory
  local work=$2/work store=$2/registry/docker/registry/v2 image file layer config manifest
  [ ! -e "$2/has-$1" ] || return 0
  rm -rf "$work"
  mkdir -p "$work"/root/{usr/local/bin,lib64}
  if [ ! -x "$2/docker-registry" ]; then
    { own_apt "$(image_suite)" "$work/apt" deb && unpack_debs "$work/debian" docker-registry; } </dev/null >"$2/log" 2>&1 9>&- ||
      die "cannot fetch docker-registry: $(tail -2 "$2/log")"
    mv "$work/debian/usr/bin/docker-registry" "$2/"
  fi
  cp "$STORE/etcd/$1"/etcd* "$work/root/usr/local/bin/"
  cp /lib64/ld-linux-x86-64.so.2 "$work/root/lib64/"
  for file in $(ldd "$STORE/etcd/$1/etcd" | grep -o '/lib/[^ ]*'); do install -D "$file" "$work/root$file"; done
  layer=$(tar -C "$work/root" -c . | store_blob "$store" _layers)
  config=$(printf '{"architecture": "%s", "os": "linux", "rootfs": {"type": "layers", "diff_ids": ["%s"]}, "config": {"Cmd": ["/usr/local/bin/etcd"],
    "Env": ["PATH=/usr/local/bin", "GOMAXPROCS=1", "GOGC=2000", "ETCD_UNSAFE_NO_FSYNC=true"]}}' "$(dpkg --print-architecture)" "${layer% *}" |
    store_blob "$store" _layers)
  # shellcheck disable=SC2086
  manifest=$(printf '{"schemaVersion": 2, "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
    "config": {"mediaType": "application/vnd.docker.container.image.v1+json", "digest": "%s", "size": %s},
    "layers": [{"mediaType": "application/vnd.docker.image.rootfs.diff.tar", "digest": "%s", "size": %s}]}' $config $layer |
    store_blob "$store" _manifests/revisions)
  image=$(docker_image "$1")
  printf %s "${manifest% *}" | install -D /dev/stdin "$store/repositories/${ETCD_IMAGES#*/}/_manifests/tags/${image##*:}/current/link"
  rm -rf "$work"
  touch "$2/has-$1"
}

# Prints digest and size of standard input.
store_blob() { # store, what the repository has it as
  local sum
  mkdir -p "$1"
  sum=$(tee "$1/new" | sha256sum | cut -d' ' -f1)
  echo "sha256:$sum $(stat -c %s "$1/new")"
  mkdir -p "$1/blobs/sha256/${sum:0:2}/$sum"
  mv "$1/new" "$1/blobs/sha256/${sum:0:2}/$sum/data"
  printf %s "sha256:$sum" | install -D /dev/stdin "$1/repositories/${ETCD_IMAGES#*/}/$2/sha256/$sum/link"
}

# In a cgroup of the lab, so that it ends with it.
serve_images() {
  local cgroup
  [ ! -e "$STATE/quay.yml" ] || return 0
  cgroup=$(cgroup_of registry)
  mkdir -p "$cgroup"
  ip -n "$NETNS" addr add "$QUAY/24" dev br0
  registry_settings "$(docker_registry)" "$QUAY:80" >"$STATE/quay.yml"
  (
    echo $BASHPID >"$cgroup/cgroup.procs"
    exec setsid nsenter --net="/run/netns/$NETNS" "$(docker_registry)/docker-registry" serve "$STATE/quay.yml"
  ) </dev/null >/dev/null 2>&1 9>&- &
  disown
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
