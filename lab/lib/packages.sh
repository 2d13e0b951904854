# A cluster as somebody makes it by kubeadm's install guide: on empty machines (empty.sh), from packages that are then held. The hosts 1 to 3
# are control-plane nodes, with etcd as a static pod.

from_packages() { # version, hosts
  local version=$1 first=$2 host token key
  shift
  empty_machines "$version" "$@"
  : >"$STATE/packages"
  planes_among "$@" | xargs >"$STATE/etcd"
  at_once follow_install_guide "$@"
  token=$(openssl rand -hex 3).$(openssl rand -hex 8)
  key=$(openssl rand -hex 32)
  # The registry has CoreDNS under the name that kubeadm asks for.
  {
    kubeadm_first "$first" "$token" "$key" | sed "/^dns:/d; /^cgroupDriver:/d; s|^networking: {|&podSubnet: $EMPTY_PODS, |"
    proxy_settings "$EMPTY_PODS"
  } | put "$first" /root/kubeadm.yaml 600
  made_by_kubeadm "$first" init --upload-certs --ignore-preflight-errors="$(ignored_preflight)"
  (kubectl apply --validate=false -f "$(sources_store)/network.yml") || die "the network add-on can't be started"
  for host in "${@:2}"; do
    kubeadm_other "$host" "$first" "$token" "$key" | put "$host" /root/kubeadm.yaml 600
    made_by_kubeadm "$host" join --ignore-preflight-errors="$(ignored_preflight)"
  done
  nodes_ready "" $#
  addons_ready ""
}

follow_install_guide() { # host
  local host=$1 keyring=/etc/apt/keyrings/kubernetes-apt-keyring.gpg path=core:/stable:/${EMPTY_VERSIONS%.*}/deb registry log
  log=$(host_dir "$host")/apt.log
  printf '%s\n' overlay br_netfilter | put "$host" /etc/modules-load.d/k8s.conf
  printf '%s = 1\n' net.ipv4.ip_forward net.bridge.bridge-nf-call-ip{,6}tables | put "$host" /etc/sysctl.d/k8s.conf
  gpg --no-options --dearmor <"$(sources_store)/packages/$path/Release.key" | put "$host" $keyring
  echo "deb [signed-by=$keyring] http://$NET.1:$REPOSITORY_PORT/$path/ /" | put "$host" /etc/apt/sources.list.d/kubernetes.list
  inside "$host" env DEBIAN_FRONTEND=noninteractive sh -c 'apt-get update && apt-get install -y --no-install-recommends containerd kubelet kubeadm kubectl &&
    apt-mark hold kubelet kubeadm kubectl && apt-get clean && systemctl enable kubelet && systemctl restart systemd-sysctl' >"$log" 2>&1 ||
    die "the packages can't be installed on $host: $(tail -5 "$log")"
  for registry in registry.k8s.io docker.io; do registry_mirror $registry | put "$host" /etc/containerd/certs.d/$registry/hosts.toml; done
  put "$host" /etc/containerd/config.toml <<'TEXT'
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "registry.k8s.io/pause:3.10.1"
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/opt/cni/bin"
  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "/etc/containerd/certs.d"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
      SystemdCgroup = true
TEXT
  start_parts "$host" containerd
}
