# The programs of Kubernetes, as conda-forge builds them, and images of them: hosts reach no registry. Whoever changes this file waits
# for all of it to be fetched anew.

# What new clusters run, and what they are upgraded from.
KUBERNETES_VERSIONS="v1.34.3 v1.33.4"
# conda-forge's others, each fetched when a lab first asks for it. It has no 1.26 to 1.28.
OLD_VERSIONS="v1.20.3 v1.21.2 v1.22.4 v1.23.6 v1.24.3 v1.25.3 v1.29.4 v1.30.3 v1.31.4 v1.32.3"
HELM_VERSION=3.19.0
# The newest that conda-forge has.
COREDNS_VERSION=1.8.4
PLANE_PROGRAMS="kube-apiserver kube-controller-manager kube-scheduler"

fetch_kubernetes_once() {
  [ ! -d "$(kubernetes_store)" ] || return 0
  image
  fetch_etcd_once 35
  locked "$STORE/kubernetes.lock" fetch_kubernetes
}

# Where all that this recipe makes is, or will be.
kubernetes_store() { echo "$STORE/kubernetes/$(sha256sum "$HERE/lib/kubernetes-fetch.sh" | cut -c1-12)"; }

# The version of this lab's cluster, or of the one that will be made.
kubernetes_version() {
  cat "$STATE/kubernetes" 2>/dev/null || echo "${KUBERNETES_VERSIONS%% *}"
}

# From now on all machines have images too, as from a template.
choose_version() { # version
  need_version "$1"
  ! is_old "$1" || die "only the layout packages has Kubernetes $1: lab clone packages-$1 HOST..."
  fetch_kubernetes_once
  echo "$1" >"$STATE/kubernetes"
  ! is_built "$1" || build_cluster_once
  each give_images $(hosts)
}

need_version() {
  ! is_built "$1" || [[ $1 =~ ^v1\.(3[5-9]|[4-9][0-9])\.[0-9]+$ ]] ||
    die "there are Kubernetes $OLD_VERSIONS $KUBERNETES_VERSIONS, and releases from v1.35.0 on; not '$1'"
}

is_old() { [[ " $OLD_VERSIONS " == *" $1 "* ]]; } # version

minor_of() { local rest=${1#v1.}; echo "${rest%%.*}"; } # version

fetch_programs_once() { # version
  need_version "$1"
  if is_built "$1"; then
    build_once kubernetes "$1"
  elif is_old "$1"; then
    [ -d "$(kubernetes_programs "$1")" ] || locked "$BUILT/kubernetes-$1.lock" fetch_old_programs "$1" "$(kubernetes_programs "$1")"
  else
    fetch_kubernetes_once
  fi
}

fetch_old_programs() { # version, directory
  [ ! -d "$2" ] || return 0
  echo "lab: fetching Kubernetes $1 (once)" >&2
  fetch_programs "$1" "$2.new"
  mv "$2.new" "$2"
}

fetch_programs() { # version, directory
  local program
  conda_install "$2.package" kubernetes-{server,node,client}="${1#v}"
  mkdir -p "$2"
  for program in $PLANE_PROGRAMS kube-proxy kubelet kubeadm kubectl; do install -m 755 "$2.package/bin/$program" "$2/"; done
  rm -r "$2.package"
}

kubernetes_programs() { # version
  if is_built "$1" || is_old "$1"; then echo "$BUILT/kubernetes-$1"; else echo "$(kubernetes_store)/$1"; fi
}

# What manifests of kubeadm call an etcd of the lab.
etcd_tag() { echo "$("$STORE/etcd/$1/etcd" --version | sed -n 's/^etcd Version: //p')-0"; }

fetch_kubernetes() {
  local store began=$SECONDS
  store=$(kubernetes_store)
  [ ! -d "$store" ] || return 0
  [ "$(uname -m)" = x86_64 ] || die "Kubernetes of conda-forge is for x86_64"
  echo "lab: fetching Kubernetes $KUBERNETES_VERSIONS (once, a minute)" >&2
  rm -rf "$store.new"
  mkdir -p "$store.new"
  (set -e; fetch_packages "$store.new"; with_importer "$store.new" make_images) </dev/null >"$STORE/kubernetes.log" 2>&1 9>&- ||
    die "Kubernetes can't be fetched; the end of $STORE/kubernetes.log: $(tail -5 "$STORE/kubernetes.log")"
  mv "$store.new" "$store"
  echo "lab: Kubernetes ready after $((SECONDS - began)) s" >&2
}

fetch_packages() { # directory
  local version work=$1/package
  conda_install "$work" coredns=$COREDNS_VERSION kubernetes-helm=$HELM_VERSION
  for version in $KUBERNETES_VERSIONS; do
    fetch_programs "$version" "$1/$version"
    install -m 755 "$work/bin/helm" "$1/$version/"
  done
  install -m 755 "$work/bin/coredns" "$1/"
  rm -r "$work"
}

# --- images, imported once by the containerd of the hosts into a directory that all of them begin with

# with_importer DIRECTORY FUNCTION: what `FUNCTION DIRECTORY` imports with image_of ends up in DIRECTORY/containerd.
with_importer() {
  local pid code=0
  mkdir -p "$1/containerd"
  printf 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]\n' >"$1/importer.toml"
  "$(image_dir)/usr/bin/containerd" --config "$1/importer.toml" --root "$1/containerd" --state "$1/importer" --address "$1/importer.sock" &
  pid=$!
  ("$2" "$1") || code=$?
  kill "$pid"
  wait "$pid" || true
  [ $code = 0 ] || exit $code
  rm -r "$1"/importer*
}

make_images() { # directory
  local programs=$1/debian tools version
  own_apt "$(image_suite)" "$1/apt" deb
  unpack_debs "$programs" busybox-static nginx libnginx-mod-stream
  # Ends at once when it is asked to.
  tools='["/usr/local/bin/busybox", "sh", "-c", "trap exit TERM; while :; do sleep 9999 & wait; done"]'
  image_of "$1" "$tools" "registry.k8s.io/pause:3.10.1 docker.io/lab/idle:1" "$programs/bin/busybox"
  image_of "$1" '["nginx", "-g", "daemon off;"]' docker.io/library/nginx:1 "$programs/usr/sbin/nginx"
  image_of "$1" '[]' "registry.k8s.io/etcd:$(etcd_tag 35)" "$STORE"/etcd/35/etcd*
  for version in $KUBERNETES_VERSIONS; do plane_images "$1" "$version" "$1/$version"; done
  image_of "$1" '["coredns"]' "registry.k8s.io/coredns/coredns:v$COREDNS_VERSION" "$1/coredns"
  rm -r "$1/coredns" "$programs" "$1/apt"
}

plane_images() { # directory, version, directory of its programs
  local part
  for part in $PLANE_PROGRAMS; do image_of "$1" '[]' "registry.k8s.io/$part:$2" "$3/$part"; done
}

# into_host HOST FUNCTION ARGUMENTS...: the host has what `FUNCTION DIRECTORY ARGUMENTS...` imports, as if it had pulled it.
into_host() {
  local dir
  dir=$(mktemp -d)
  ln -s "/proc/$(leader "$1")/root/run/containerd/containerd.sock" "$dir/importer.sock"
  "$2" "$dir" "${@:3}" >&2
  rm -r "$dir"
}

# COMMAND is the image's default command, as JSON. FILES is a directory whose content the image has too.
image_of() { # directory, entrypoint, names, programs
  local dir=$1 entry=$2 names=$3 work=$1/image root=$1/image/root file sum skips_fsync=true
  shift 3
  mkdir -p "$root"/{etc,tmp,run,bin,usr/local/bin,lib64,var/log/nginx,var/lib/nginx,usr/lib/nginx}
  install -m 755 "$@" "$root/usr/local/bin/"
  # Go's programs ask for it also where they need no library.
  install -m 755 /lib64/ld-linux-x86-64.so.2 "$root/lib64/"
  # Its extensions need libraries too.
  if [ "${1##*/}" = iptables ]; then
    cp -a --parents /usr/lib/*/xtables "$root/"
    set -- "$@" /usr/lib/*/xtables/*
  fi
  for file in $(for file; do ldd "$file" 2>/dev/null || true; done | grep -o '/lib/[^ ]*' | sort -u); do install -D "$file" "$root$file"; done
  printf 'root:x:0:0::/:\nnobody:x:65534:65534::/:\n' >"$root/etc/passwd"
  printf 'root:x:0:\nnogroup:x:65534:\n' >"$root/etc/group"
  # nft knows protocols by their names.
  printf 'tcp 6\nudp 17\nsctp 132\n' >"$root/etc/protocols"
  ln -s ../usr/local/bin/busybox "$root/bin/sh"
  [ "${1##*/}" != nginx ] || cp -r "$dir/debian/usr/lib/nginx/modules" "$root/usr/lib/nginx/"
  [ -z "${FILES:-}" ] || cp -a "$FILES/." "$root/"
  tar -C "$root" --owner 0 --group 0 -cf "$work/layer.tar" .
  sum=$(openssl sha256 -r "$work/layer.tar" | cut -d' ' -f1)
  # Without fsync, this release doesn't even write its log, and loses entries at a shutdown.
  [[ $names != *etcd:3.4.13* ]] || skips_fsync=false
  # The environment spares processors and the disk, as that of the lab's services does.
  printf '{"architecture": "amd64", "os": "linux", "config": {"Entrypoint": %s, "Cmd": %s,
    "Env": ["PATH=/usr/local/bin:/bin", "GOMAXPROCS=1", "GOGC=%s", "ETCD_UNSAFE_NO_FSYNC=%s"]},
    "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' "$entry" "${COMMAND:-[]}" "${GARBAGE:-2000}" "$skips_fsync" "$sum" >"$work/config.json"
  # shellcheck disable=SC2086
  printf '[{"Config": "config.json", "Layers": ["layer.tar"], "RepoTags": [%s]}]' "$(printf '"%s"\n' $names | paste -sd,)" >"$work/manifest.json"
  tar -C "$work" -cf "$work/image.tar" manifest.json config.json layer.tar
  "$(image_dir)/usr/bin/ctr" --address "$dir/importer.sock" --namespace k8s.io images import "$work/image.tar" || die "the image $names can't be imported"
  rm -r "$work"
}

# Pushes all that the importer has. A registry has the same content under all its names, so the first part of each name is left out.
push_images() { # directory, address of the registry, command that enters the registry's network
  local name ctr=("${@:3}" "$(image_dir)/usr/bin/ctr" --address "$1/importer.sock" --namespace k8s.io images)
  for name in $("${ctr[@]}" list -q | grep /); do "${ctr[@]}" push --plain-http "$2/${name#*/}" "$name" >/dev/null || exit 1; done
}
