# Containers on hosts: Debian's containerd and runc, a network on each host that reaches no other one, and a kubelet.

KUBELET_SETTINGS=/etc/kubernetes/kubelet-config.yaml

# containers HOST...: machines on which kubeadm can work.
containers() {
  local host
  need_known "$@"
  fetch_kubernetes_once
  for host; do
    booted "$host"
    install_programs "$host" kubeadm kubelet kubectl
    # As the packages of kubeadm have it.
    service "$host" kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf \
      --housekeeping-interval=1m --config=/var/lib/kubelet/config.yaml '$KUBELET_KUBEADM_ARGS'
    inside "$host" sh -c 'systemctl daemon-reload && systemctl enable -q --now containerd && systemctl enable -q kubelet'
  done
}

# kubelet HOST...: one that runs static pods, and belongs to no cluster.
kubelet() {
  local host root
  need_known "$@"
  fetch_kubernetes_once
  for host; do
    booted "$host"
    root=$(host_dir "$host")/root
    install_programs "$host" kubelet
    install -d -m 755 "$root/etc/kubernetes/manifests"
    { kubelet_settings cgroupfs; printf 'authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}\nauthorization: {mode: AlwaysAllow}\n'; } \
      >"$root$KUBELET_SETTINGS"
    service "$host" kubelet "--config=$KUBELET_SETTINGS"
    inside "$host" sh -c 'systemctl daemon-reload && systemctl enable -q --now containerd kubelet'
  done
}

# With the container runtime that they need.
install_programs() { # host, programs of Kubernetes
  local root part from
  root=$(host_dir "$1")/root
  from=$(kubernetes_programs "$(kubernetes_version)")
  ! is_bare "$1" || die "$1 is an empty machine, on which the lab installs no Kubernetes; LAB_SYSTEM=default lab replace $1 first"
  give_images "$1"
  for part in "${@:2}"; do install -m 755 "$from/$part" "$root/usr/local/bin/"; done
  install -d "$root/opt/cni/bin" "$root/etc/containerd"
  install -m 755 "$(<"$STATE/image")"/usr/lib/cni/{loopback,ptp,host-local} "$root/opt/cni/bin/"
  ! has_loose_runtime "$1" || return 0
  ! is_built "$(kubernetes_version)" || install_new_containerd "$root"
  # This machine may be forbidden to protect processes.
  cat >"$root/etc/containerd/config.toml" <<'TEXT'
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "registry.k8s.io/pause:3.10.1"
  restrict_oom_score_adj = true
TEXT
}

give_images() {
  local at store=images_store
  [ ! -e "$STATE/kubespray" ] || store=kubespray_images
  ! is_bare "$1" || return 0
  at=$(host_dir "$1")/containers
  [ -e "$at/io.containerd.metadata.v1.bolt" ] || share_images "$($store)/containerd" "$at"
}

# Files are shared with all other hosts: a container runtime never changes one, but for its databases.
share_images() { # from, to
  local file
  cp -al "$1/." "$2/"
  find "$2" -name '*.db' | while read -r file; do
    cp "$file" "$file.new"
    mv "$file.new" "$file"
  done
}

# Nothing is thrown away because this machine's disk fills up.
kubelet_settings() { # [cgroup driver]
  cat <<TEXT
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
staticPodPath: /etc/kubernetes/manifests
cgroupDriver: ${1:-cgroupfs}
failSwapOn: false
makeIPTablesUtilChains: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 1Mi, nodefs.available: 1Mi, imagefs.available: 1Mi}
TEXT
  # Hosts have the cgroups of this machine.
  ! is_built "$(kubernetes_version)" || echo 'failCgroupV1: false'
}
