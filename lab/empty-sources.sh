# The packages and images that empty machines fetch (empty.sh), made once. Whoever changes this file waits for them to be made anew.

EMPTY_PODS=10.244.0.0/16
FLANNEL=v0.27.4
CRICTL=v1.34.0

# Sets EMPTY_VERSIONS, of which a cluster begins with the first, and EMPTY_ETCD. Without a version: as this lab has it, or conda-forge's.
choose_sources() { # version
  local own
  own=$(cat "$STATE/sources" 2>/dev/null || true)
  [ "${1:-$own}" = "${own:-$1}" ] || die "the empty machines of lab $LAB have $own; for $1: lab down first"
  case ${1:-$own} in
    "" | v1.34.3) EMPTY_VERSIONS=v1.34.3 ;;
    v1.20.3) EMPTY_VERSIONS="v1.20.3 v1.21.2 v1.22.4 v1.23.6 v1.24.3 v1.25.3" ;;
    v1.23.6) EMPTY_VERSIONS=v1.23.6 ;;
    v1.29.4) EMPTY_VERSIONS="v1.29.4 v1.30.3 v1.31.4 v1.32.3 v1.33.4 v1.34.3 v1.35.11 v1.36.7 v1.37.2" ;;
    v1.33.4) EMPTY_VERSIONS="v1.33.4 v1.34.3" ;;
    v1.35.11) EMPTY_VERSIONS="v1.35.11 v1.36.7" ;;
    *) die "empty machines begin with v1.20.3, v1.23.6, v1.29.4, v1.33.4, v1.34.3 or v1.35.11; not '$1'" ;;
  esac
  EMPTY_ETCD=$(etcd_beside "${EMPTY_VERSIONS%% *}")
}

has_built_sources() { is_built "${EMPTY_VERSIONS%% *}"; }

has_old_sources() { is_old "${EMPTY_VERSIONS%% *}"; }

fetch_sources_once() {
  each fetch_etcd_once "$EMPTY_ETCD" 35
  [ ! -d "$(sources_store)" ] || return 0
  [ -x /usr/bin/gpg-agent ] && [ -x /usr/sbin/iptables ] || install_packages gpg gpg-agent iptables
  fetch_kubernetes_once
  each fetch_programs_once $EMPTY_VERSIONS
  ! has_old_sources || build_once crictl $CRICTL
  if has_built_sources; then
    build_once coredns $NEW_COREDNS
    build_once flannel $FLANNEL
  fi
  locked "$BUILT/sources.lock" make_sources "$(sources_store)"
}

# kubeadm needs it before 1.31.
build_crictl() { go get -tool "sigs.k8s.io/cri-tools/cmd/crictl@$1" && go_build "" tool; }

# One of its backends is written in C.
build_flannel() {
  go get -tool "github.com/flannel-io/flannel@$1" && CGO_ENABLED=1 go_build "" tool && mv bin/flannel bin/flanneld
}

make_sources() { # directory
  local version
  [ ! -d "$1" ] || return 0
  echo "lab: making packages and images of Kubernetes $EMPTY_VERSIONS (once, a minute)" >&2
  rm -rf "$1.new"
  mkdir -p "$1.new"
  own_apt "$(image_suite)" "$1.new/apt" deb
  unpack_debs "$1.new/debian" busybox-static nginx libnginx-mod-stream docker-registry tinyproxy-bin conntrack >&2
  cp "$1.new/debian/bin/busybox" "$1.new"/debian/usr/bin/{docker-registry,tinyproxy} "$1.new/"
  install -d -m 700 "$1.new/gpg"
  gpg --homedir "$1.new/gpg" --batch --quiet --passphrase '' --quick-generate-key lab rsa3072 sign never 9>&-
  for version in $EMPTY_VERSIONS; do make_repository "$1.new" "$version"; done
  gpgconf --homedir "$1.new/gpg" --kill all
  (set -e; with_importer "$1.new" fill_registry) </dev/null >"$1.log" 2>&1 9>&- || die "images can't be made; the end of $1.log: $(tail -5 "$1.log")"
  if has_built_sources; then flannel_manifest; else routes_manifest; fi >"$1.new/network.yml"
  rm -rf "$1.new"/{apt,debian,gpg,containerd} "$1.log"
  mv "$1.new" "$1"
}

# --- packages, with the names, paths and units of https://github.com/kubernetes/release/tree/master/cmd/krel/templates/latest

# Before pkgs.k8s.io there was one repository for all versions. It has been shut down: the lab's stands for a mirror of it.
is_of_legacy_repository() { (($(minor_of "$1") < 28)); } # version

repository_path() { if is_of_legacy_repository "$1"; then echo apt.kubernetes.io/kubernetes/xenial/deb; else echo "core:/stable:/${1%.*}/deb"; fi; } # version

package_version() { if is_of_legacy_repository "$1"; then echo "${1#v}-00"; else echo "${1#v}-1.1"; fi; } # version

make_repository() { # directory, version
  local repository root=$1/package part units=usr/lib/systemd/system drop_ins=usr/lib/systemd/system
  repository=$1/packages/$(repository_path "$2")
  ! is_of_legacy_repository "$2" || units=lib/systemd/system drop_ins=etc/systemd/system
  mkdir -p "$repository"
  for part in kubeadm kubelet kubectl; do
    install -D -m 755 "$(kubernetes_programs "$2")/$part" "$root/usr/bin/$part"
    case $part in
      kubelet) kubelet_unit | install -D -m 644 /dev/stdin "$root/$units/kubelet.service"; install -d "$root/etc/kubernetes/manifests" ;;
      kubeadm) kubeadm_drop_in | install -D -m 644 /dev/stdin "$root/$drop_ins/kubelet.service.d/10-kubeadm.conf" ;;
    esac
    make_package "$root" "$repository" "$part" "$(package_version "$2")"
  done
  grep -q kubernetes-cni_ "$repository/Packages" || make_tool_packages "$root" "$repository"
  printf 'Date: %s\nSHA256:\n %s %s Packages\n' "$(LC_ALL=C date -Ru)" "$(sha256sum <"$repository/Packages" | cut -d' ' -f1)" \
    "$(stat -c %s "$repository/Packages")" | gpg --homedir "$1/gpg" --clearsign >"$repository/InRelease" 9>&-
  gpg --homedir "$1/gpg" --armor --export >"$repository/Release.key" 9>&-
}

make_tool_packages() { # a directory for their files, repository
  install -D -m 755 -t "$1/opt/cni/bin" "$(image_dir)"/usr/lib/cni/{loopback,ptp,bridge,host-local,portmap}
  make_package "$1" "$2" kubernetes-cni 1.1.1-1.1
  has_old_sources || return 0
  install -D -m 755 -t "$1/usr/bin" "$BUILT/crictl-$CRICTL/crictl"
  make_package "$1" "$2" cri-tools "${CRICTL#v}-1.1"
}

make_package() { # its files, repository, name, version
  local file=$3_$4_amd64.deb
  mkdir -p "$1/DEBIAN"
  printf 'Package: %s\nVersion: %s\nArchitecture: amd64\nMaintainer: lab\nDescription: Kubernetes\n' "$3" "$4" >"$1/DEBIAN/control"
  case $3 in
    kubelet) echo "Depends: iptables, kubernetes-cni, mount, util-linux, libc6$(! has_old_sources || echo ', conntrack, ethtool, socat')" ;;
    kubeadm) ! has_old_sources || echo 'Depends: cri-tools' ;;
  esac >>"$1/DEBIAN/control"
  dpkg-deb --root-owner-group -Znone --build "$1" "$2/$file" >/dev/null
  { cat "$1/DEBIAN/control"; printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$file" "$(stat -c %s "$2/$file")" \
    "$(openssl sha256 -r "$2/$file" | cut -d' ' -f1)"; } >>"$2/Packages"
  rm -r "$1"
}

kubelet_unit() {
  cat <<TEXT
[Unit]
Description=kubelet: The Kubernetes Node Agent
Wants=network-online.target
After=network-online.target

[Service]
ExecStart=/usr/bin/kubelet
$(sparing)
Restart=always
StartLimitInterval=0
RestartSec=10

[Install]
WantedBy=multi-user.target
TEXT
}

kubeadm_drop_in() {
  cat <<'TEXT'
[Service]
Environment="KUBELET_KUBECONFIG_ARGS=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf"
Environment="KUBELET_CONFIG_ARGS=--config=/var/lib/kubelet/config.yaml"
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/default/kubelet
ExecStart=
ExecStart=/usr/bin/kubelet $KUBELET_KUBECONFIG_ARGS $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
TEXT
}

# --- images

registry_settings() { # directory, address
  printf 'version: 0.1\nlog: {level: error, accesslog: {disabled: true}}\nstorage: {filesystem: {rootdirectory: %s}}\nhttp: {addr: "%s"}\n' "$1/registry" "$2"
}

# The names of an image, as each kubeadm asks for it. The registry is the same under all its names.
list_images() { # a part of the name
  local version
  for version in $EMPTY_VERSIONS; do
    "$(kubernetes_programs "$version")/kubeadm" config images list --kubernetes-version "$version" | grep "/$1"
  done | sort -u | xargs
}

fill_registry() { # directory
  local debian=$1/debian version name filter=(/usr/sbin/nft) at=127.0.0.1:15000
  registry_settings "$1" $at >"$1/importer.yml"
  "$1/docker-registry" serve "$1/importer.yml" &
  # shellcheck disable=SC2064
  trap "kill $!" EXIT
  # kubeadm's check before an upgrade runs `pause -v`.
  image_of "$1" '["/usr/local/bin/busybox", "sh", "-c", "[ $0 != -v ] || exit 0; trap exit TERM; while :; do sleep 9999 & wait; done"]' \
    "$(list_images pause) $(echo registry.k8s.io/pause:3.10{,.1,.2}) docker.io/lab/idle:1" "$debian/bin/busybox"
  # The published image has the module built in.
  image_of "$1" '["nginx", "-g", "daemon off; load_module /usr/lib/nginx/modules/ngx_stream_module.so;"]' docker.io/library/nginx:1 "$debian/usr/sbin/nginx"
  image_of "$1" '[]' "registry.k8s.io/etcd:$(etcd_tag "$EMPTY_ETCD")" "$STORE/etcd/$EMPTY_ETCD"/etcd*
  # A stand-in: without a tag in its configuration, each kubeadm pulls its own etcd, also if it doesn't upgrade etcd.
  [ "$EMPTY_ETCD" != 3.4.13 ] || image_of "$1" '[]' "$(list_images etcd:3.5)" "$STORE"/etcd/35/etcd*
  # A stand-in: the one CoreDNS that can be had, under the names that each kubeadm asks for. kubeadm upgrades none that is newer than itself.
  name=$(list_images coredns)
  if has_built_sources; then
    GARBAGE=100 image_of "$1" '["coredns"]' "$name" "$BUILT/coredns-$NEW_COREDNS/coredns"
    GARBAGE=100 image_of "$1" '[]' "docker.io/flannel/flannel:$FLANNEL" "$BUILT/flannel-$FLANNEL"/* "$debian/bin/busybox" /usr/sbin/{nft,ip{,6}tables}
  else
    conda_install "$debian/coredns" coredns=$COREDNS_VERSION
    # This version doesn't know the cache's option `disable` in kubeadm's Corefile.
    GARBAGE=100 image_of "$1" '["sh", "-c", "busybox grep -vw disable $1 >/dev/shm/Corefile && exec coredns $0 /dev/shm/Corefile"]' "$name" \
      "$debian/coredns/bin/coredns" "$debian/bin/busybox"
    GARBAGE=100 image_of "$1" '[]' docker.io/lab/routes:1 "$(kubernetes_programs "${EMPTY_VERSIONS%% *}")/kubectl" "$debian/bin/busybox"
  fi
  ! has_old_sources || filter=(/usr/sbin/ip{,6}tables{,-save,-restore} "$debian/usr/sbin/conntrack")
  for version in $EMPTY_VERSIONS; do
    plane_images "$1" "$version" "$(kubernetes_programs "$version")"
    image_of "$1" '[]' "registry.k8s.io/kube-proxy:$version" "${filter[@]}" "$(kubernetes_programs "$version")/kube-proxy"
  done
  push_images "$1" $at
}

# A stand-in for a network add-on: neither Debian nor conda-forge has one. Like flannel with host-gw, it gives pods their node's range
# and sets a route to each other node's.
routes_manifest() {
  cat <<'TEXT'
apiVersion: v1
kind: ServiceAccount
metadata: {name: routes, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: routes}
rules: [{apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: routes}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: routes}
subjects: [{kind: ServiceAccount, name: routes, namespace: kube-system}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: routes, namespace: kube-system}
spec:
  selector: {matchLabels: {app: routes}}
  template:
    metadata: {labels: {app: routes}}
    spec:
      hostNetwork: true
      priorityClassName: system-node-critical
      serviceAccountName: routes
      tolerations: [{operator: Exists, effect: NoSchedule}]
      containers:
      - name: routes
        image: docker.io/lab/routes:1
        command:
        - sh
        - -c
        - |
          trap exit TERM
          while :; do
            kubectl get nodes --watch -o jsonpath='{.status.addresses[?(@.type=="InternalIP")].address} {.spec.podCIDR}{"\n"}'
            busybox sleep 1
          done | while read -r address range; do
            [ "$range" ] || continue
            if [ "$address" != "$OWN" ]; then
              busybox ip route replace "$range" via "$address"
            elif [ ! -e /etc/cni/net.d/10-routes.conflist ]; then
              printf '{"cniVersion": "0.3.1", "name": "routes", "plugins": [{"type": "ptp", "ipam": {"type": "host-local", "subnet": "%s",
                "routes": [{"dst": "0.0.0.0/0"}]}}]}' "$range" >/etc/cni/net.d/10-routes.conflist
            fi
          done &
          wait
        securityContext: {capabilities: {add: [NET_ADMIN]}}
        env: [{name: OWN, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}]
        volumeMounts: [{name: cni, mountPath: /etc/cni/net.d}]
      volumes: [{name: cni, hostPath: {path: /etc/cni/net.d}}]
TEXT
}

# flannel's own manifest, shortened. Routes instead of VXLAN, and no bridge: hosts can't load kernel modules.
# The script `start` is a stand-in for flannel's CNI plugin, which no package registry has.
flannel_manifest() {
  cat <<TEXT
apiVersion: v1
kind: Namespace
metadata: {name: kube-flannel}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: flannel, namespace: kube-flannel}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: flannel}
rules:
- {apiGroups: [""], resources: [pods], verbs: [get]}
- {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [nodes/status], verbs: [patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: flannel}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: flannel}
subjects: [{kind: ServiceAccount, name: flannel, namespace: kube-flannel}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: kube-flannel-cfg, namespace: kube-flannel}
data:
  start: |
    trap exit TERM
    flanneld --kube-subnet-mgr &
    until [ -s /run/flannel/subnet.env ]; do kill -0 \$! || exit 1; busybox sleep 0.2; done
    . /run/flannel/subnet.env
    printf '{"cniVersion": "1.0.0", "name": "flannel", "plugins": [{"type": "ptp", "ipam": {"type": "host-local", "subnet": "%s",
      "routes": [{"dst": "0.0.0.0/0"}]}}]}' "\${FLANNEL_SUBNET%.*}.0/24" >/etc/cni/net.d/10-flannel.conflist
    wait \$!
  net-conf.json: '{"Network": "$EMPTY_PODS", "EnableNFTables": true, "Backend": {"Type": "host-gw"}}'
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: kube-flannel-ds, namespace: kube-flannel}
spec:
  selector: {matchLabels: {app: flannel}}
  template:
    metadata: {labels: {app: flannel}}
    spec:
      hostNetwork: true
      priorityClassName: system-node-critical
      serviceAccountName: flannel
      tolerations: [{operator: Exists, effect: NoSchedule}]
      containers:
      - name: kube-flannel
        image: docker.io/flannel/flannel:$FLANNEL
        command: [sh, /etc/kube-flannel/start]
        securityContext: {capabilities: {add: [NET_ADMIN, NET_RAW]}}
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        volumeMounts:
        - {name: cni, mountPath: /etc/cni/net.d}
        - {name: flannel-cfg, mountPath: /etc/kube-flannel}
      volumes:
      - {name: cni, hostPath: {path: /etc/cni/net.d}}
      - {name: flannel-cfg, configMap: {name: kube-flannel-cfg}}
TEXT
}
