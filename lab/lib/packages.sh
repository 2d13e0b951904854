# A cluster as somebody makes it by kubeadm's install guide: on empty machines (empty.sh), from packages that are then held. The hosts 1 to 3
# are control-plane nodes, with etcd as a static pod.

from_packages() { # version, hosts
  local version=$1 first=$2 host token key endpoint
  shift
  : >"$STATE/packages"
  empty_machines "$version" "$@"
  planes_among "$@" | xargs >"$STATE/etcd"
  at_once follow_install_guide "$@"
  endpoint=$(address "$first"):6443
  if [ -n "${BALANCED:-}" ]; then
    at_once follow_balancer_guide "$@"
    endpoint=$API_NAME:8443
  fi
  token=$(openssl rand -hex 3).$(openssl rand -hex 8)
  key=$(openssl rand -hex 32)
  # The registry has CoreDNS under the name that kubeadm asks for.
  {
    kubeadm_first "$first" "$token" "$key" | sed "/^dns:/d; s|^cgroupDriver: .*|cgroupDriver: systemd|
      s|^networking: {|&podSubnet: $EMPTY_PODS, |; s|^controlPlaneEndpoint: .*|controlPlaneEndpoint: $endpoint|"
    proxy_settings "$EMPTY_PODS"
  } | put "$first" /root/kubeadm.yaml 600
  made_by_kubeadm "$first" init --upload-certs --ignore-preflight-errors="$(ignored_preflight)"
  ! is_old "$version" || old_objects | (kubectl apply --validate=false -f -) || die "the objects of Kubernetes $version can't be made"
  (kubectl apply --validate=false -f "$(sources_store)/network.yml") || die "the network add-on can't be started"
  for host in "${@:2}"; do
    kubeadm_other "$host" "$first" "$token" "$key" | put "$host" /root/kubeadm.yaml 600
    made_by_kubeadm "$host" join --ignore-preflight-errors="$(ignored_preflight)"
  done
  nodes_ready "" $#
  addons_ready ""
}

API_NAME=api.lab.test

# As kubeadm's guide to high availability has it: haproxy and keepalived are services of the control-plane nodes. The balancer has another
# port than the API servers, and the name of the virtual IP is only in /etc/hosts.
follow_balancer_guide() { # host
  local host=$1 plane planes virtual=$NET.251 log interface
  planes=$(cat "$STATE/etcd")
  log=$(host_dir "$host")/apt.log
  echo "$virtual $API_NAME" >>"$(host_dir "$host")/root/etc/hosts"
  [[ " $planes " == *" $host "* ]] || return 0
  inside "$host" env DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends haproxy keepalived >"$log" 2>&1 ||
    die "haproxy and keepalived can't be installed on $host: $(tail -5 "$log")"
  interface=$(inside "$host" ip -o addr show to "$(address "$host")" | awk '{print $2}')
  {
    printf '%s\n' defaults '  mode tcp' '  option redispatch' '  timeout connect 5s' '  timeout client 1h' '  timeout server 1h' \
      'frontend apiserver' '  bind *:8443' '  default_backend apiservers' 'backend apiservers' '  option httpchk GET /healthz'
    for plane in $planes; do echo "  server $plane $(address "$plane"):6443 check check-ssl verify none"; done
  } | put "$host" /etc/haproxy/haproxy.cfg
  printf '%s\n' '#!/bin/sh' 'exec systemctl is-active -q haproxy' | put "$host" /etc/keepalived/check_balancer.sh 755
  put "$host" /etc/keepalived/keepalived.conf <<TEXT
vrrp_script balancer {
    script "/etc/keepalived/check_balancer.sh"
    interval 3
    timeout 20
    weight -10
    user root
}
vrrp_instance api {
    state BACKUP
    interface $interface
    virtual_router_id 51
    priority $((104 - ${host//[!0-9]/}))
    unicast_src_ip $(address "$host")
    unicast_peer {
$(for plane in $planes; do [ "$plane" = "$host" ] || echo "        $(address "$plane")"; done)
    }
    virtual_ipaddress {
        $virtual
    }
    track_script {
        balancer
    }
}
TEXT
  inside "$host" sh -c 'systemctl enable -q haproxy keepalived && systemctl restart haproxy keepalived' || die "the balancer doesn't start on $host"
}

# The machine lists only the package source of its own version.
follow_install_guide() { # host
  local version=${EMPTY_VERSIONS%% *}
  local host=$1 keyring=/etc/apt/keyrings/kubernetes-apt-keyring.gpg path log runtime=containerd
  path=$(repository_path "$version")
  log=$(host_dir "$host")/apt.log
  ! has_dockershim || runtime=docker.io
  printf '%s\n' overlay br_netfilter | put "$host" /etc/modules-load.d/k8s.conf
  printf '%s = 1\n' net.ipv4.ip_forward net.bridge.bridge-nf-call-ip{,6}tables | put "$host" /etc/sysctl.d/k8s.conf
  gpg --no-options --dearmor <"$(sources_store)/packages/$path/Release.key" | put "$host" $keyring
  trust_repository "$host"
  echo "deb [signed-by=$keyring] https://$NET.1:$REPOSITORY_TLS_PORT/$path/ /" | put "$host" /etc/apt/sources.list.d/kubernetes.list
  ! has_dockershim || configure_docker "$host"
  inside "$host" env DEBIAN_FRONTEND=noninteractive sh -c "systemctl restart systemd-sysctl && apt-get update &&
    apt-get install -y --no-install-recommends $runtime $(echo kube{let,adm,ctl}="$(package_version "$version")") &&
    apt-mark hold kubelet kubeadm kubectl && apt-get clean && systemctl enable kubelet" >"$log" 2>&1 ||
    die "the packages can't be installed on $host: $(tail -5 "$log")"
  if has_dockershim; then
    # Docker's package of containerd comes so. The other file is for the day when Docker has to go.
    echo 'disabled_plugins = ["cri"]' | put "$host" /etc/containerd/config.toml
    configure_containerd "$host" /root/containerd.toml
  else
    configure_containerd "$host" /etc/containerd/config.toml
    start_parts "$host" containerd
  fi
}

configure_containerd() { # host, file
  local host=$1 registry
  for registry in registry.k8s.io k8s.gcr.io docker.io; do registry_mirror $registry | put "$host" /etc/containerd/certs.d/$registry/hosts.toml; done
  put "$host" "$2" <<'TEXT'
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
}
