# Kubernetes on hosts of the lab: the control plane as systemd services beside etcd, workers that reach it by a balancer of their own, as
# kubespray has it.

CONF=/etc/kubernetes
DNS=10.233.0.10

# Members of etcd are the control planes, as in the lab's inventory.
kubernetes() {
  local version host planes began=$SECONDS pids="" pid
  version=$(kubernetes_version)
  case ${1:-} in v[0-9]*) version=$1; shift ;; esac
  [ $# -ge 1 ] || die "usage: lab kubernetes [VERSION] HOST..."
  need_known "$@"
  [ -s "$STATE/etcd" ] || die "Kubernetes needs etcd: lab etcd HOST HOST HOST first"
  for host; do running "$host" || die "$host is off"; done
  choose_version "$version"
  fetch_runtime_once
  planes=$(comm_words "$(cat "$STATE/etcd")" "$*")
  for host; do booted "$host"; done
  for host; do { install_loose_runtime "$host" "$@"; install_node "$host"; } & pids="$pids $!"; done
  for pid in $pids; do wait "$pid" || die "Kubernetes can't be installed"; done
  for host in $planes; do start_parts "$host" $PLANE_PROGRAMS; done
  for host in $planes; do serving "$host"; done
  for host; do start_parts "$host" containerd kubelet kube-proxy; done
  # shellcheck disable=SC2086
  set -- $planes
  known_to_kubeadm "$1"
  names "$@"
  echo "Kubernetes $version, ready after $((SECONDS - began)) s"
}

# kubeadm, kubelet and kubectl as packages, which no registry has: a repository on the host's own disk with conda-forge's versions and
# those that are named. A control-plane node gets their images too.
kubernetes_packages() { # host, built versions
  local host=$1 repository version part new
  shift
  for version; do
    fetch_programs_once "$version"
    [[ " $(cat "$STATE/etcd") " != *" $host "* ]] || into_host "$host" plane_images "$version" "$(kubernetes_programs "$version")"
  done
  repository=$(host_dir "$host")/root/srv/kubernetes
  mkdir -p "$repository"
  for version in $KUBERNETES_VERSIONS "$@"; do
    for part in kubeadm kubelet kubectl; do
      new=$(mktemp -d)
      mkdir -p "$new"/{DEBIAN,usr/local/bin}
      printf 'Package: %s\nVersion: %s-1.1\nArchitecture: all\nMaintainer: lab\nDescription: Kubernetes\n' \
        $part "${version#v}" >"$new/DEBIAN/control"
      install -m 755 "$(kubernetes_programs "$version")/$part" "$new/usr/local/bin/"
      dpkg-deb --root-owner-group -Znone --build "$new" "$repository/$part-$version.deb" >/dev/null
      { cat "$new/DEBIAN/control"; printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$part-$version.deb" \
        "$(stat -c %s "$repository/$part-$version.deb")" "$(sha256sum "$repository/$part-$version.deb" | cut -d' ' -f1)"; } >>"$repository/Packages"
      rm -r "$new"
    done
  done
  echo 'deb [trusted=yes] file:/srv/kubernetes ./' >"$(host_dir "$host")/root/etc/apt/sources.list.d/kubernetes.list"
  version=$(kubernetes_version)
  inside "$host" sh -c "apt-get -q update && apt-get -qy install 'kubeadm=${version#v}*' 'kubelet=${version#v}*' && systemctl restart kubelet" >/dev/null
}

start_parts() { # host, services
  local host=$1
  shift
  inside "$host" sh -c "systemctl daemon-reload && systemctl enable -q $* && systemctl restart $*" ||
    die "$* doesn't start on $host; see: lab sh $host journalctl -u $1"
}

serving() {
  inside "$1" curl -fsk --max-time 2 --retry 120 --retry-delay 1 --retry-all-errors https://127.0.0.1:6443/readyz >/dev/null 2>&1 ||
    die "the API server of $1 doesn't get ready; see: lab sh $1 journalctl -u kube-apiserver"
}

# What a node said of itself before that moment (as in 2026-01-01T00:00:00Z) doesn't count.
nodes_ready() { # since, how many
  local ready
  local said='{range .items[*].status.conditions[?(@.type=="Ready")]}{.status} {.lastHeartbeatTime}{"\n"}{end}'
  for _ in $(seq 240); do
    ready=$( (kubectl get nodes -o "jsonpath=$said") 2>/dev/null | awk -v since="$1" '$1 == "True" && $2 >= since' | wc -l) || true
    [ "$ready" -lt "$2" ] || return 0
    sleep 0.7
  done
  die "only $ready of $2 nodes are ready"
}

# The pods of DaemonSets and Deployments in kube-system, in containers that were started since that moment.
addons_ready() { # since
  local late state='.status.containerStatuses[0]'
  local said="{range .items[*]}{.metadata.name} {.metadata.ownerReferences[0].kind} {$state.ready} {$state.state.running.startedAt}{'\\n'}{end}"
  for _ in $(seq 180); do
    late=$( (kubectl -n kube-system get pods -o "jsonpath=$said") 2>/dev/null |
      awk -v since="$1" '$2 != "Node" && ($3 != "true" || $4 < since) {printf " %s", $1}') || late=" all"
    [ -n "$late" ] || return 0
    sleep 1
  done
  die "pods in kube-system aren't ready:$late"
}

# CoreDNS, preferably where no applications are. The old version can't read the endpoints of today's Kubernetes; Services have their addresses without.
names() { # control planes
  local planes file
  planes=$(printf '%s,' "$@")
  file=$(mktemp)
  cat >"$file" <<TEXT
apiVersion: v1
kind: ServiceAccount
metadata: {name: coredns, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: system:coredns}
rules:
- {apiGroups: [""], resources: [endpoints, services, pods, namespaces], verbs: [list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: system:coredns}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: system:coredns}
subjects: [{kind: ServiceAccount, name: coredns, namespace: kube-system}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns, namespace: kube-system}
data: {Corefile: ".:53 {\n errors\n kubernetes cluster.local in-addr.arpa {\n  noendpoints\n }\n cache 5\n}\n"}
---
apiVersion: v1
kind: Service
metadata: {name: kube-dns, namespace: kube-system}
spec:
  clusterIP: $DNS
  selector: {k8s-app: kube-dns}
  ports: [{name: dns, port: 53, protocol: UDP}, {name: dns-tcp, port: 53, protocol: TCP}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: coredns, namespace: kube-system}
spec:
  selector: {matchLabels: {k8s-app: kube-dns}}
  template:
    metadata: {labels: {k8s-app: kube-dns}}
    spec:
      serviceAccountName: coredns
      priorityClassName: system-cluster-critical
      terminationGracePeriodSeconds: 1
      tolerations: [{operator: Exists, effect: NoSchedule}]
      affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, preference: {matchExpressions: [
        {key: kubernetes.io/hostname, operator: In, values: [${planes%,}]}]}}]}}
      containers:
      - name: coredns
        image: registry.k8s.io/coredns/coredns:$(coredns_tag)
        args: [-conf, /etc/coredns/Corefile]
        env: [{name: GOMAXPROCS, value: "1"}]
        volumeMounts: [{name: config, mountPath: /etc/coredns}]
      volumes: [{name: config, configMap: {name: coredns}}]
TEXT
  (kubectl apply -f "$file" >/dev/null) || die "CoreDNS can't be started"
  rm "$file"
}

# What `kubeadm init` leaves in a cluster, so that `kubeadm join` finds it.
known_to_kubeadm() { # control plane
  local host=$1 file=$CONF/kubeadm-config.yaml plane phase servers=
  for plane in $(cat "$STATE/etcd"); do servers="$servers, \"https://$(address "$plane"):2379\""; done
  cat >"$(host_dir "$host")/root$file" <<TEXT
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: $(address "$host")}
$(kubeadm_registration "$host")
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubernetes_version)
controlPlaneEndpoint: $(address "$host"):6443
networking: {serviceSubnet: 10.233.0.0/18}
etcd: {external: {endpoints: [${servers#, }], caFile: $SSL/ca.pem, certFile: $SSL/node-$host.pem, keyFile: $SSL/node-$host-key.pem}}
---
$(strict_kubelet_settings)
TEXT
  for phase in "upload-config all" bootstrap-token; do
    # shellcheck disable=SC2086
    inside "$host" /usr/local/bin/kubeadm init phase $phase "--config=$file" --kubeconfig=$CONF/admin.conf >/dev/null ||
      die "the cluster can't be made known to kubeadm"
  done
}

# kubectl as administrator, by the API server of the first control plane that is on.
kubectl() {
  local plane own=
  # There, every admin.conf names 127.0.0.1, or the first control plane, which may be off.
  [[ ! -e $STATE/kubespray && ! -e $STATE/packages && ! -e $STATE/checkout ]] || own=yes
  for plane in $(cat "$STATE/etcd") $(ls "$STATE/hosts"); do
    ! running "$plane" || [ ! -e "$(host_dir "$plane")/root$CONF/admin.conf" ] ||
      GOGC=2000 GOMAXPROCS=1 exec nsenter --net="/run/netns/$NETNS" "$(kubernetes_programs "$(kubernetes_version)")/kubectl" \
      --kubeconfig="$(host_dir "$plane")/root$CONF/admin.conf" ${own:+"--server=https://$(address "$plane"):6443"} "$@"
  done
  die "no control plane is on"
}

# --- files on hosts, written into the mounted disk

install_node() {
  local host=$1 root at planes
  root=$(host_dir "$host")/root
  at=$(address "$host")
  planes=$(cat "$STATE/etcd")
  install_programs "$host" kubelet kubeadm kube-proxy
  install -d -m 755 "$root$CONF/manifests"
  install -m 644 "$STATE/pki/kubernetes/ca.crt" "$root$CONF/ssl/"
  # A control plane speaks to its own API server; the others to any.
  if [[ " $planes " == *" $host "* ]]; then
    install_programs "$host" $PLANE_PROGRAMS
    access "$host" admin.conf "$at" /O=system:masters/CN=kubernetes-admin
    access "$host" controller-manager.conf "$at" /CN=system:kube-controller-manager
    access "$host" scheduler.conf "$at" /CN=system:kube-scheduler
    access "$host" kubelet.conf "$at" "/O=system:nodes/CN=system:node:$host"
    access "$host" kube-proxy.conf "$at" /CN=system:kube-proxy
    service "$host" kube-apiserver $(apiserver_flags "$host" "$planes")
    service "$host" kube-controller-manager $(controller_flags)
    service "$host" kube-scheduler --kubeconfig=$CONF/scheduler.conf --leader-elect=true --secure-port=0
  else
    access "$host" kubelet.conf 127.0.0.1 "/O=system:nodes/CN=system:node:$host"
    access "$host" kube-proxy.conf 127.0.0.1 /CN=system:kube-proxy
    balancer "$root" $planes
  fi
  # Else a node is ready ten seconds after its kubelet.
  { strict_kubelet_settings; printf 'nodeStatusUpdateFrequency: 2s\nnodeStatusReportFrequency: 1m\nclusterDNS: [%s]\nclusterDomain: cluster.local\nauthentication: {x509: {clientCAFile: %s}}\n' "$DNS" "$CONF/ssl/ca.crt"; } >"$root$KUBELET_SETTINGS"
  service "$host" kubelet "--config=$KUBELET_SETTINGS" --kubeconfig=$CONF/kubelet.conf --bootstrap-kubeconfig=$CONF/bootstrap-kubelet.conf \
    "--hostname-override=$host" "--node-ip=$at" --housekeeping-interval=1m
  # It may not set what holds for the whole machine.
  service "$host" kube-proxy --kubeconfig=$CONF/kube-proxy.conf "--hostname-override=$host" --proxy-mode=iptables "--cluster-cidr=$PODS.0.0/16" \
    --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0 --healthz-bind-address=
}

# kubespray's static pod on workers: 127.0.0.1:6443 is whichever API server answers.
balancer() { # root, control planes
  local root=$1 plane
  shift
  install -d -m 755 "$root/etc/nginx"
  {
    echo 'load_module /usr/lib/nginx/modules/ngx_stream_module.so;'
    echo 'error_log stderr notice; pid /run/nginx.pid; worker_processes 1; events {}'
    echo 'stream {'
    echo '  upstream kube_apiserver {'
    echo '    least_conn;'
    for plane; do echo "    server $(address "$plane"):6443;"; done
    echo '  }'
    echo '  server { listen 127.0.0.1:6443; proxy_pass kube_apiserver; proxy_timeout 10m; proxy_connect_timeout 1s; }'
    echo '}'
  } >"$root/etc/nginx/nginx.conf"
  cat >"$root$CONF/manifests/nginx-proxy.yml" <<'TEXT'
apiVersion: v1
kind: Pod
metadata: {name: nginx-proxy, namespace: kube-system, labels: {k8s-app: kube-nginx}}
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  containers:
  - name: nginx-proxy
    image: docker.io/library/nginx:1
    imagePullPolicy: IfNotPresent
    volumeMounts:
    - {mountPath: /etc/nginx, name: etc-nginx, readOnly: true}
  volumes:
  - name: etc-nginx
    hostPath: {path: /etc/nginx}
TEXT
}

# Without its fairness, an idle API server of this version has half as much to do.
apiserver_flags() { # host, members
  local plane servers=
  for plane in $2; do servers=$servers,https://$(address "$plane"):2379; done
  cat <<TEXT
--advertise-address=$(address "$1") --secure-port=6443 --service-cluster-ip-range=10.233.0.0/18
--authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction --enable-bootstrap-token-auth=true
--enable-priority-and-fairness=false --kubelet-preferred-address-types=InternalIP
--etcd-servers=${servers#,} --etcd-cafile=$SSL/ca.pem --etcd-certfile=$SSL/node-$1.pem --etcd-keyfile=$SSL/node-$1-key.pem
--client-ca-file=$CONF/ssl/ca.crt --tls-cert-file=$CONF/ssl/apiserver.crt --tls-private-key-file=$CONF/ssl/apiserver.key
--kubelet-client-certificate=$CONF/ssl/apiserver-kubelet-client.crt --kubelet-client-key=$CONF/ssl/apiserver-kubelet-client.key
--requestheader-client-ca-file=$CONF/ssl/front-proxy-ca.crt --requestheader-allowed-names=front-proxy-client
--requestheader-extra-headers-prefix=X-Remote-Extra- --requestheader-group-headers=X-Remote-Group
--requestheader-username-headers=X-Remote-User --proxy-client-cert-file=$CONF/ssl/front-proxy-client.crt
--proxy-client-key-file=$CONF/ssl/front-proxy-client.key --service-account-issuer=https://kubernetes.default.svc.cluster.local
--service-account-key-file=$CONF/ssl/sa.pub --service-account-signing-key-file=$CONF/ssl/sa.key
TEXT
}

# Dead nodes and leaders are noticed sooner than after kubespray's 40 s and 15 s: tests wait for it. A port that nobody asks would cost two RSA keys
# at each start.
controller_flags() {
  cat <<TEXT
--kubeconfig=$CONF/controller-manager.conf --leader-elect=true --use-service-account-credentials=true
--cluster-signing-cert-file=$CONF/ssl/ca.crt --cluster-signing-key-file=$CONF/ssl/ca.key --root-ca-file=$CONF/ssl/ca.crt
--service-account-private-key-file=$CONF/ssl/sa.key --node-monitor-period=2s --node-monitor-grace-period=24s
--leader-elect-lease-duration=9s --leader-elect-renew-deadline=7s --leader-elect-retry-period=2s --secure-port=0
TEXT
}

# Many such programs share few processors: threads that look for work cost more than they bring, and memory is cheaper than the time to free it.
sparing() { echo "Environment=GOMAXPROCS=1 GOGC=2000"; }

service() { # host, name, arguments
  local host=$1 name=$2
  shift 2
  cat >"$(host_dir "$host")/root/etc/systemd/system/$name.service" <<TEXT
[Unit]
Description=$name
After=network.target containerd.service
# Before a kubelet has joined, each start fails.
StartLimitIntervalSec=0

[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/local/bin/$name $*
$(sparing)
Restart=always
RestartSec=2s
# An API server waits a minute for those who watch.
TimeoutStopSec=1s
LimitNOFILE=40000

[Install]
WantedBy=multi-user.target
TEXT
}

# A kubeconfig as kubeadm writes it, with a certificate of the lab's authority for that user.
access() { # host, file, address of the API server, subject
  local host=$1 file=$2 server=$3 subject=$4 to dir
  to=$(host_dir "$host")/root$CONF/$file
  dir=$(mktemp -d)
  certificate "$STATE/pki/kubernetes/ca.crt" "$STATE/pki/kubernetes/ca.key" "$dir/crt" "$dir/key" "$subject"
  (umask 077 && cat >"$to") <<TEXT
apiVersion: v1
kind: Config
clusters:
- cluster:
    certificate-authority-data: $(base64 -w0 "$STATE/pki/kubernetes/ca.crt")
    server: https://$server:6443
  name: cluster.local
contexts:
- context:
    cluster: cluster.local
    user: ${subject##*CN=}
  name: ${subject##*CN=}@cluster.local
current-context: ${subject##*CN=}@cluster.local
users:
- name: ${subject##*CN=}
  user:
    client-certificate-data: $(base64 -w0 "$dir/crt")
    client-key-data: $(base64 -w0 "$dir/key")
TEXT
  rm -rf "$dir"
}
