# A cluster in the shape that kubespray gives it: etcd as a service, the control plane as static pods that kubeadm makes, a kubelet with
# files of its own beside kubeadm's, and workers that reach the API at localhost.

# Members of etcd are the control planes.
kubespray() {
  local version host planes first token key began=$SECONDS
  version=$(kubernetes_version)
  case ${1:-} in v[0-9]*) version=$1; shift ;; esac
  [ $# -ge 1 ] || die "usage: lab kubespray [VERSION] HOST..."
  need_known "$@"
  planes=$(comm_words "$(cat "$STATE/etcd" 2>/dev/null)" "$*")
  [ -n "$planes" ] || die "Kubernetes needs etcd on some of its hosts: lab etcd HOST HOST HOST first"
  for host; do running "$host" || die "$host is off"; done
  first=${planes%% *}
  token=$(openssl rand -hex 3).$(openssl rand -hex 8)
  key=$(openssl rand -hex 32)
  choose_kubespray "$version"
  for host; do kubespray_node "$host" "$@"; done
  for host in $planes; do kubespray_cluster "$host" "$planes" "$token" "$key" | put "$host" "$CONF/kubeadm-config.yaml" 640; done
  run_kubeadm "$first" init --config="$CONF/kubeadm-config.yaml" --upload-certs --skip-phases=addon/coredns --ignore-preflight-errors="$(ignored_preflight)"
  (kubectl -n kube-system get configmap kube-proxy -o yaml) | sed 's|server: https:.*|server: https://127.0.0.1:6443|' |
    (kubectl replace --validate=false -f - >/dev/null) || die "kube-proxy can't be sent to localhost"
  for host; do [ "$host" = "$first" ] || kubespray_join "$host" "$first" "$token" "$key"; done
  for host in $planes; do
    kubespray_use_server "$host" 127.0.0.1 admin controller-manager kubelet scheduler
    put "$host" /root/.kube/config 600 <"$(host_dir "$host")/root$CONF/admin.conf"
  done
  # shellcheck disable=SC2086
  names $planes
  local_dns_manifest | (kubectl apply --validate=false -f - >/dev/null) || die "node-local DNS can't be started"
  nodes_ready "" $#
  addons_ready ""
  echo "Kubernetes $version in kubespray's shape, ready after $((SECONDS - began)) s"
}

kubespray_node() { # host, all nodes
  local host=$1 root
  root=$(host_dir "$host")/root
  booted "$host"
  install_loose_runtime "$@"
  install_programs "$host" kubelet kubeadm
  # kubeadm makes the certificates, not `lab etcd`.
  rm -rf "$root$CONF"/{ssl,pki}
  install -d -m 755 "$root$CONF"/{ssl,manifests}
  ln -s "$CONF/ssl" "$root$CONF/pki"
  add_user "$root" kube kube-cert /home/kube
  chroot "$root" sh -c "chown kube $CONF $CONF/manifests && chown -R kube /opt/cni"
  ln -sfn /dev/null "$root/etc/systemd/system/swap.target"
  kubespray_kubelet_unit | put "$host" /etc/systemd/system/kubelet.service
  kubespray_kubelet_flags "$host" | put "$host" "$CONF/kubelet.env" 600
  kubespray_kubelet_settings "$host" | put "$host" "$KUBELET_SETTINGS" 600
  if is_member "$host"; then
    install_programs "$host" kubectl
    scheduler_settings | put "$host" "$CONF/kubescheduler-config.yaml"
    vip_manifest "$host" | put "$host" "$CONF/manifests/kube-vip.yml" 640
  else
    # shellcheck disable=SC2046
    balancer "$root" $(members)
  fi
  start_parts "$host" containerd
  inside "$host" systemctl enable -q kubelet
}

kubespray_join() { # host, first host, token, key of the certificates
  local file="$CONF/kubeadm-client.conf"
  ! is_member "$1" || file="$CONF/kubeadm-controlplane.yaml"
  kubespray_joining "$@" | put "$1" "$file" 640
  run_kubeadm "$1" join --config="$file" --ignore-preflight-errors="$(ignored_preflight)"
  is_member "$1" || kubespray_use_server "$1" localhost kubelet
}

# kubespray keeps a copy of each kubeconfig that it edits, under a name with a process ID and the time.
kubespray_use_server() { # host, address, names of kubeconfigs
  local name
  for name in "${@:3}"; do
    sed -i".$$.$(date +%F@%T)~" "s|server: .*|server: https://$2:6443|" "$(host_dir "$1")/root$CONF/$name.conf"
  done
  inside "$1" systemctl restart kubelet
}
