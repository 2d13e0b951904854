# The container runtime and the kernel settings of a node as kubespray leaves them: no package owns a file of them.

# The most stable suite of Debian with containerd 2. Its containerd runs on Debian 12; its runc doesn't.
RUNTIME_SUITE=forky

runtime_store() { echo "$BUILT/containerd-$RUNTIME_SUITE"; }

fetch_runtime_once() { [ -d "$(runtime_store)" ] || { image; locked "$BUILT/runtime.lock" fetch_runtime "$(runtime_store)"; }; }

fetch_runtime() { # directory
  [ ! -d "$1" ] || return 0
  rm -rf "$1.new"
  (
    own_apt $RUNTIME_SUITE "$1.new/apt" deb && unpack_debs "$1.new/debian" containerd && mv "$1.new/debian/usr/bin" "$1.new/" &&
      "$1.new/bin/containerd" --version && with_importer "$1.new" default_spec
  ) </dev/null >"$1.log" 2>&1 9>&- || die "containerd of Debian's $RUNTIME_SUITE can't be fetched or run; the end of $1.log: $(tail -5 "$1.log")"
  rm -rf "$1.new"/{apt,debian,containerd} "$1.log"
  mv "$1.new" "$1"
}

# containerd's own, with more open files. A host may be forbidden to have more than the kernel's default.
default_spec() { # directory
  "$(image_dir)/usr/bin/ctr" --address "$1/importer.sock" oci spec | sed -E 's/("(hard|soft)": )1024/\14096/' >"$1/spec.json"
}

# put HOST PATH [MODE]: standard input becomes that file.
put() { install -D -m "${3:-644}" /dev/stdin "$STATE/hosts/$1/root$2"; }

has_loose_runtime() { [ -e "$(host_dir "$1")/root/etc/containerd/cri-base.json" ]; }

install_loose_runtime() { # host, all nodes
  local host=$1 bin
  shift
  bin=$(host_dir "$host")/root/usr/local/bin
  has_loose_runtime "$host" || inside "$host" sh -c "dpkg --purge ${RUNTIME_PACKAGES//,/ } && apt-mark manual iptables" >/dev/null 2>&1 ||
    die "Debian's containerd can't be removed from $host; has it the default system, and no Docker?"
  install -m 755 "$(runtime_store)"/bin/* "$(PATH=$(image_dir)/usr/sbin:$(image_dir)/usr/bin command -v runc)" "$bin/"
  ! is_built "$(kubernetes_version)" || install -m 755 "$BUILT/containerd-$NEW_CONTAINERD"/* "$bin/"
  runtime_unit | put "$host" /etc/systemd/system/containerd.service
  runtime_proxy "$@" | put "$host" /etc/systemd/system/containerd.service.d/http-proxy.conf
  runtime_settings | put "$host" /etc/containerd/config.toml 640
  put "$host" /etc/containerd/cri-base.json <"$(runtime_store)/spec.json"
  registry_mirror docker.io | put "$host" /etc/containerd/certs.d/docker.io/hosts.toml 640
  printf '%s-endpoint: unix:///var/run/containerd/containerd.sock\n' runtime image | put "$host" /etc/crictl.yaml
  set_kernel "$host"
}

runtime_unit() {
  cat <<'TEXT'
[Unit]
Description=containerd
After=dbus.service network.target

[Service]
Type=notify
ExecStartPre=-/sbin/modprobe overlay
ExecStart=/usr/local/bin/containerd
Restart=always
RestartSec=5
# Containers outlive it.
KillMode=process
Delegate=yes
TasksMax=infinity
LimitNOFILE=1048576

[Install]
WantedBy=multi-user.target
TEXT
}

# No proxy listens there: a pull fails at once.
runtime_proxy() { # all nodes
  local host direct=
  for host; do direct+="$(address "$host"),$host,$host.cluster.local,"; done
  direct+="$NET.1,127.0.0.1,localhost,10.233.0.0/18,$PODS.0.0/16,svc,svc.cluster.local"
  printf '[Service]\nEnvironment="HTTP_PROXY=%s" "HTTPS_PROXY=%s" "NO_PROXY=%s"\n' "http://$NET.1:3128"{,} "$direct"
}

# It answers in labs with empty machines.
registry_mirror() { # registry
  printf 'server = "https://%s"\n[host."http://%s"]\n  capabilities = ["pull", "resolve"]\n' "$1" "$NET.1:$REGISTRY_PORT"
}

runtime_settings() {
  cat <<'TEXT'
version = 3
root = "/var/lib/containerd"
state = "/run/containerd"

[plugins."io.containerd.cri.v1.images"]
  snapshotter = "overlayfs"
  [plugins."io.containerd.cri.v1.images".registry]
    config_path = "/etc/containerd/certs.d"
  [plugins."io.containerd.cri.v1.images".pinned_images]
    sandbox = "registry.k8s.io/pause:3.10.1"

[plugins."io.containerd.cri.v1.runtime"]
  # This machine may be forbidden to protect processes.
  restrict_oom_score_adj = true
  # Debian's build looks elsewhere.
  [plugins."io.containerd.cri.v1.runtime".cni]
    bin_dirs = ["/opt/cni/bin"]
  [plugins."io.containerd.cri.v1.runtime".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    base_runtime_spec = "/etc/containerd/cri-base.json"
    [plugins."io.containerd.cri.v1.runtime".containerd.runtimes.runc.options]
      BinaryName = "/usr/local/bin/runc"
      SystemdCgroup = true
TEXT
}

# On Debian 12 the file is a link to /etc/sysctl.conf, which Debian 13 doesn't read.
set_kernel() { # host
  printf '%s\n' net.ipv4.ip_forward=1 net.ipv4.ip_local_reserved_ports=30000-32767 net.bridge.bridge-nf-call-{ip,ip6,arp}tables=1 \
    kernel.keys.root_max{bytes=25000000,keys=1000000} kernel.panic=10 kernel.panic_on_oops=1 vm.overcommit_memory=1 vm.panic_on_oom=0 \
    >>"$(host_dir "$1")/root/etc/sysctl.d/99-sysctl.conf"
  echo br_netfilter | put "$1" /etc/modules-load.d/kubespray-br_netfilter.conf
  inside "$1" systemctl restart systemd-sysctl || die "$1 doesn't take its kernel settings"
}

# Of a kubelet on such a node. It refuses to start on a kernel without the settings above.
strict_kubelet_settings() {
  kubelet_settings systemd
  echo 'protectKernelDefaults: true'
}
