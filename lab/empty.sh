# Empty machines, and what the internet is to them: a package repository laid out as Kubernetes' own, and a registry. The packages and images
# hold the real programs, but the lab packs them: the published ones can't be had. Not in lib/, where every change makes all templates again.

REGISTRY_PORT=5000
REPOSITORY_PORT=8081
REPOSITORY_TLS_PORT=8444
PROXY_PORT=3129

# empty [VERSION] HOST...: these hosts lose the container runtime and the pod network that the lab's image has. A lab keeps its first version.
empty_machines() {
  local host version=
  case ${1:-} in v[0-9]*) version=$1; shift ;; esac
  need_known "$@"
  choose_sources "$version"
  fetch_sources_once
  echo "${EMPTY_VERSIONS%% *}" >"$STATE/sources"
  locked "$STATE/lock" serve_sources
  for host; do
    ! has_system "$host" virtual || continue
    booted "$host"
    # CoreDNS doesn't start without another server to ask.
    echo "nameserver $NET.1" >"$(host_dir "$host")/root/etc/resolv.conf"
    inside "$host" sh -c 'rm -rf /etc/cni; [ ! -e /usr/bin/dpkg ] || dpkg --purge containerd runc containernetworking-plugins' >/dev/null 2>&1 ||
      die "$host can't be emptied"
    ! has_system "$host" 'dnf?' || give_rpm_sources "$host"
  done
  # For `lab etcdctl` and `lab kubectl`, once kubeadm has been there.
  : >"$STATE/kubeadm"
  echo "$EMPTY_ETCD" >"$STATE/etcd-version"
  touch "$STATE/etcd"
}

# Variables with which `kopsrun apply` makes a cluster of them. Hosts share the kernel, the cgroups and the disk of this machine.
empty_vars() { # [version]
  choose_sources "${1:-}"
  fetch_sources_once
  cat <<TEXT
kube_version: ${EMPTY_VERSIONS%% *}
kube_pods_subnet: $EMPTY_PODS
kube_service_addresses: 10.233.0.0/18
kube_network_manifest: $(sources_store)/network.yml
kube_package_repository: "http://$NET.1:$REPOSITORY_PORT/core:/stable:"
nginx_image_repo: docker.io/library/nginx
nginx_image_tag: "1"
containerd_registries_mirrors:
  - {prefix: registry.k8s.io, mirrors: [{host: "http://$NET.1:$REGISTRY_PORT"}]}
  - {prefix: docker.io, mirrors: [{host: "http://$NET.1:$REGISTRY_PORT"}]}
kubeadm_cluster_configuration:
  etcd: {local: {imageTag: $(etcd_tag "$EMPTY_ETCD")}}
$(machine_vars)
  mode: nftables
TEXT
}

# What any cluster needs on the lab's hosts. It ends inside of kube_proxy_configuration.
machine_vars() {
  cat <<TEXT
containerd_restrict_oom_score_adj: true
kubelet_cgroup_driver: cgroupfs
kubeadm_ignore_preflight_errors: [SystemVerification, Swap, NumCPU]
kubelet_configuration:
  failSwapOn: false
  failCgroupV1: false
  makeIPTablesUtilChains: false
  imageGCHighThresholdPercent: 100
  evictionHard: {memory.available: 1Mi, nodefs.available: 1Mi, imagefs.available: 1Mi}
kube_proxy_configuration:
  conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
TEXT
}

# In a cluster with local balancers, admin.conf names 127.0.0.1: kubectl runs in the network of its host.
kubectl_on_plane() {
  local host file
  choose_sources ""
  for host in $(hosts); do
    file=$(host_dir "$host")/root/etc/kubernetes/admin.conf
    ! running "$host" || [ ! -e "$file" ] || GOGC=2000 GOMAXPROCS=1 exec nsenter --net="/run/netns/$(host_netns "$host")" \
      "$(kubernetes_programs "${EMPTY_VERSIONS%% *}")/kubectl" --kubeconfig="$file" "$@"
  done
  die "no control plane is on"
}

sources_store() { echo "$BUILT/sources-$({ cat "$HERE/empty-sources.sh"; echo "$EMPTY_VERSIONS"; } | sha256sum | cut -c1-8)"; }

# All listen at the address of the lab's bridge.
serve_sources() {
  local store
  store=$(sources_store)
  [ ! -e "$STATE/sources.pids" ] || return 0
  registry_settings "$store" "$NET.1:$REGISTRY_PORT" >"$STATE/registry.yml"
  in_background "$store/docker-registry" serve "$STATE/registry.yml"
  in_background "$store/busybox" httpd -f -p "$NET.1:$REPOSITORY_PORT" -h "$store/packages"
  [ ! -e "$STATE/checkout" ] || serve_files
  [ -e "$STATE/packages" ] || return 0
  in_background socat "OPENSSL-LISTEN:$REPOSITORY_TLS_PORT,bind=$NET.1,fork,reuseaddr,verify=0,cert=$(repository_certificate)" "TCP:$NET.1:$REPOSITORY_PORT"
  has_dockershim || return 0
  ip -n "$NETNS" addr replace "$QUAY/24" dev br0
  in_background socat "TCP-LISTEN:80,bind=$QUAY,fork,reuseaddr" "TCP:$NET.1:$REGISTRY_PORT"
}

# Prints the path of a file with the certificate and the key of the repository's TLS port.
repository_certificate() {
  local file=$BUILT/repository.pem
  [ -e "$file" ] || locked "$file.lock" make_repository_certificate "$file"
  echo "$file"
}

make_repository_certificate() { # file
  [ ! -e "$1" ] || return 0
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj '/CN=lab repository' -addext "subjectAltName=IP:$NET.1" \
    -keyout - 2>/dev/null >"$1.new" || die "the repository's certificate can't be made"
  mv "$1.new" "$1"
}

# A machine trusts the repository as it trusts pkgs.k8s.io: by a CA that came with its system.
trust_repository() { # host
  local root
  root=$(host_dir "$1")/root
  openssl x509 -in "$(repository_certificate)" | tee -a "$root/etc/ssl/certs/ca-certificates.crt" >"$root/usr/share/ca-certificates/lab.crt"
  echo lab.crt >>"$root/etc/ca-certificates.conf"
  ! has_dockershim || seed_for_docker "$1"
}

# proxy HOST...: these hosts reach no mirror, repository or registry but through a proxy. It wants a password, and as a company's proxy it
# can't reach the cluster. Its log is proxy.log in the lab's directory.
behind_proxy() {
  local host
  need_known "$@"
  [ -e "$STATE/sources" ] || die "the proxy is for empty machines: lab empty HOST... first"
  choose_sources ""
  [ -e "$STATE/proxy.conf" ] || start_proxy
  filter add table inet proxy
  filter 'add chain inet proxy direct { type filter hook input priority 0; }'
  for host; do filter add rule inet proxy direct ip saddr "$(address "$host")" tcp dport "{ 80, 443, $REGISTRY_PORT, $REPOSITORY_PORT }" reject; done
  echo "http://lab:$LAB_PASSWORD@$NET.1:$PROXY_PORT"
}

start_proxy() {
  awk '{print $3, $1}' "$STATE/mirrors" >"$STATE/proxy.hosts"
  { echo "^$NET.1\$"; cut -d' ' -f1 "$STATE/mirrors"; } >"$STATE/proxy.allowed"
  printf '%s\n' "Listen $NET.1" "Port $PROXY_PORT" "BasicAuth lab $LAB_PASSWORD" "LogFile \"$STATE/proxy.log\"" 'LogLevel Connect' \
    "Filter \"$STATE/proxy.allowed\"" 'FilterDefaultDeny Yes' >"$STATE/proxy.conf"
  # shellcheck disable=SC2016
  in_background unshare --mount sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' "$STATE/proxy.hosts" "$(sources_store)/tinyproxy" -d -c "$STATE/proxy.conf"
}

in_background() {
  setsid nsenter --net="/run/netns/$NETNS" "$@" </dev/null >/dev/null 2>&1 9>&- &
  echo $! >>"$STATE/sources.pids"
  disown
}

# Those of labs that were removed, however that happened: their network is gone.
stop_orphaned_sources() {
  local pid
  for pid in $(pgrep -f "^$BUILT/sources-[0-9a-f]+/(docker-registry|busybox|tinyproxy) |^socat OPENSSL-LISTEN:$REPOSITORY_TLS_PORT,bind=$NET.1,|^socat TCP-LISTEN:80,bind=$QUAY," || true); do
    [ -n "$(ip netns identify "$pid" 2>/dev/null)" ] || kill "$pid" 2>/dev/null || true
  done
}
