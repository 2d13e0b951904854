# A cluster that kubeadm makes: `kubeadm init` on the first host, `kubeadm join` on the others, of which two become control-plane nodes
# too. API server, controllers, scheduler and etcd are static pods. From 1.35 on it has kubeadm's add-ons, kube-proxy and CoreDNS.

kubeadm() {
  local version host first began=$SECONDS nodes token key skipped=preflight,addon
  version=$(kubernetes_version)
  case ${1:-} in v[0-9]*) version=$1; shift ;; esac
  [ $# -ge 1 ] || die "usage: lab kubeadm [VERSION] HOST..."
  first=$1
  nodes=$#
  choose_version "$version"
  containers "$@"
  echo "${*:1:3}" >"$STATE/etcd"
  etcd_beside "$version" >"$STATE/etcd-version"
  # Its members are called as their hosts are.
  : >"$STATE/kubeadm"
  token=$(openssl rand -hex 3).$(openssl rand -hex 8)
  key=$(openssl rand -hex 32)
  kubeadm_first "$first" "$token" "$key" >"$(host_dir "$first")/root/root/kubeadm.yaml"
  if is_built "$version"; then
    skipped=preflight
    kubeadm_addons "$@" >>"$(host_dir "$first")/root/root/kubeadm.yaml"
  fi
  made_by_kubeadm "$first" init --upload-certs --skip-phases=$skipped
  shift
  for host; do
    kubeadm_other "$host" "$first" "$token" "$key" >"$(host_dir "$host")/root/root/kubeadm.yaml"
    made_by_kubeadm "$host" join --skip-phases=preflight
  done
  # kubeadm doesn't wait for kubelets to say that they are ready.
  nodes_ready "" "$nodes"
  echo "Kubernetes $version by kubeadm, ready after $((SECONDS - began)) s"
}

made_by_kubeadm() { run_kubeadm "$@" --config=/root/kubeadm.yaml; }

run_kubeadm() { # host, verb and arguments
  local host=$1 verb=$2 log
  log=$(host_dir "$host")/kubeadm.log
  shift 2
  inside "$host" env PATH=/usr/local/bin:/usr/sbin:/usr/bin kubeadm "$verb" "$@" >"$log" 2>&1 ||
    die "kubeadm $verb fails on $host: $(tail -5 "$log")"
}

# The checks of kubeadm that no host of this lab can pass, with commas.
ignored_preflight() {
  {
    # Debian's etcd 3.5 is older than kubeadm wants it.
    [ ! -e "$STATE/kubespray" ] || echo ExternalEtcdVersion
    # Hosts have no /boot with the kernel's configuration, and from 1.35 on kubeadm refuses cgroups of version 1.
    # An old one knows no kernel of today.
    if [ ! -e /proc/config.gz ] || is_built "$(first_version)" || is_old "$(first_version)"; then echo SystemVerification; fi
    [ "$(nproc)" -ge 2 ] || echo NumCPU
  } | paste -sd,
}

# The version with which this lab's cluster was made.
first_version() { cat "$STATE/sources" 2>/dev/null || kubernetes_version; }

is_before() { (($(minor_of "$(first_version)") < $1)); } # minor version

kubeadm_api() { echo "kubeadm.k8s.io/v1beta$(if is_before 22; then echo 2; elif is_before 31; then echo 3; else echo 4; fi)"; }

# Flags as this kubeadm's configuration has them: a list, and before 1.31 a mapping.
kubeadm_flags() { # NAME=VALUE...
  local flag format='{name: %s, value: "%s"}' brackets='[]' all
  ! is_before 31 || format='%s: "%s"' brackets='{}'
  # shellcheck disable=SC2059
  all=$(for flag; do printf "$format, " "${flag%%=*}" "${flag#*=}"; done)
  echo "${brackets:0:1}${all%, }${brackets:1}"
}

kubeadm_first() { # host, token, key of the certificates
  local at keys=RSA-2048 server=(enable-priority-and-fairness=false) member=()
  at=$(address "$1")
  ! has_pod_security_policy || server+=("enable-admission-plugins=NodeRestriction,PodSecurityPolicy")
  # For tests that try something else: cheap keys, the pace of the other layout, and an API server that ends without waiting for watchers.
  if [ "${LAB_ETCD:-}" = quick ]; then
    keys=ECDSA-P256
    is_before 23 || server+=(shutdown-send-retry-after=true)
    member=(election-timeout=2000 heartbeat-interval=400)
  fi
  cat <<TEXT
apiVersion: $(kubeadm_api)
kind: InitConfiguration
bootstrapTokens: [{token: $2}]
certificateKey: $3
localAPIEndpoint: {advertiseAddress: $at}
$(kubeadm_registration "$1")
---
apiVersion: $(kubeadm_api)
kind: ClusterConfiguration
kubernetesVersion: $(first_version)
controlPlaneEndpoint: $at:6443
networking: {serviceSubnet: 10.233.0.0/18}
$(is_before 31 || echo "encryptionAlgorithm: $keys")
apiServer: {extraArgs: $(kubeadm_flags "${server[@]}")}
etcd: {local: {$(is_before 22 || echo "imageTag: $(etcd_tag "$(cat "$STATE/etcd-version")"), ")extraArgs: $(kubeadm_flags "${member[@]}")}}
dns: {imageTag: $(coredns_tag)}
controllerManager: {extraArgs: $(kubeadm_flags node-monitor-period=2s node-monitor-grace-period=24s)}
---
$(kubelet_settings)
nodeStatusUpdateFrequency: 2s
nodeStatusReportFrequency: 1m
TEXT
}

# CoreDNS doesn't start without another server to ask.
kubeadm_addons() { # hosts
  local host
  for host; do echo "nameserver $NET.1" >"$(host_dir "$host")/root/etc/resolv.conf"; done
  proxy_settings "$PODS.0.0/16"
}

# kube-proxy may not set what holds for the whole machine.
proxy_settings() { # range of the pods
  cat <<TEXT
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: $(if is_before 33; then echo iptables; else echo nftables; fi)
clusterCIDR: $1
conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
TEXT
}

kubeadm_other() { # host, first host, token, key of the certificates
  cat <<TEXT
apiVersion: $(kubeadm_api)
kind: JoinConfiguration
discovery: {bootstrapToken: {apiServerEndpoint: "$(address "$2"):6443", token: $3, unsafeSkipCAVerification: true}}
$(kubeadm_registration "$1")
TEXT
  [[ " $(cat "$STATE/etcd") " != *" $1 "* ]] ||
    echo "controlPlane: {localAPIEndpoint: {advertiseAddress: $(address "$1")}, certificateKey: $4}"
}

kubeadm_registration() {
  local socket=unix:///run/containerd/containerd.sock
  ! is_before 24 || socket=${socket#unix://}
  ! has_dockershim || socket=/var/run/dockershim.sock
  echo "nodeRegistration: {name: $1, criSocket: $socket, kubeletExtraArgs: $(kubeadm_flags "node-ip=$(address "$1")")}"
}
