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
    if [ ! -e /proc/config.gz ] || is_built "$(kubernetes_version)"; then echo SystemVerification; fi
    [ "$(nproc)" -ge 2 ] || echo NumCPU
  } | paste -sd,
}

kubeadm_first() { # host, token, key of the certificates
  local at keys=RSA-2048 server= member=
  at=$(address "$1")
  # For tests that try something else: cheap keys, the pace of the other layout, and an API server that ends without waiting for watchers.
  if [ "${LAB_ETCD:-}" = quick ]; then
    keys=ECDSA-P256
    server=', {name: shutdown-send-retry-after, value: "true"}'
    member=', extraArgs: [{name: election-timeout, value: "2000"}, {name: heartbeat-interval, value: "400"}]'
  fi
  cat <<TEXT
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
bootstrapTokens: [{token: $2}]
certificateKey: $3
localAPIEndpoint: {advertiseAddress: $at}
$(kubeadm_registration "$1")
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubernetes_version)
controlPlaneEndpoint: $at:6443
networking: {serviceSubnet: 10.233.0.0/18}
encryptionAlgorithm: $keys
apiServer: {extraArgs: [{name: enable-priority-and-fairness, value: "false"}$server]}
etcd: {local: {imageTag: $(etcd_tag "$(cat "$STATE/etcd-version")")$member}}
dns: {imageTag: $(coredns_tag)}
controllerManager: {extraArgs: [{name: node-monitor-period, value: 2s}, {name: node-monitor-grace-period, value: 24s}]}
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
mode: nftables
clusterCIDR: $1
conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
TEXT
}

kubeadm_other() { # host, first host, token, key of the certificates
  cat <<TEXT
apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
discovery: {bootstrapToken: {apiServerEndpoint: "$(address "$2"):6443", token: $3, unsafeSkipCAVerification: true}}
$(kubeadm_registration "$1")
TEXT
  [[ " $(cat "$STATE/etcd") " != *" $1 "* ]] ||
    echo "controlPlane: {localAPIEndpoint: {advertiseAddress: $(address "$1")}, certificateKey: $4}"
}

kubeadm_registration() {
  echo "nodeRegistration: {name: $1, criSocket: unix:///run/containerd/containerd.sock, kubeletExtraArgs: [{name: node-ip, value: $(address "$1")}]}"
}
