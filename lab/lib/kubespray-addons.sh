# Stand-ins for kube-vip and node-local DNS, which no package registry has, and the images of the layout `kubespray`.

LOCAL_DNS=169.254.25.10
VIP_IMAGE=docker.io/lab/kube-vip:1
LOCAL_DNS_IMAGE=docker.io/lab/node-local-dns:1

# A short path, because a socket is made there.
kubespray_images() { echo "$(kubernetes_store)/kubespray-$({ images_store; cat "$HERE/lib/kubespray-addons.sh"; } | sha256sum | cut -c1-8)"; }

# As choose_version, with more images.
choose_kubespray() { # version
  need_version "$1"
  fetch_kubernetes_once
  fetch_runtime_once
  echo "$1" >"$STATE/kubernetes"
  ! is_built "$1" || build_cluster_once
  [ -d "$(kubespray_images)" ] || locked "$STORE/kubernetes.lock" more_images "$(kubespray_images)" "$(images_store)" import_kubespray_images
  : >"$STATE/kubespray"
  choose_version "$1"
}

import_kubespray_images() { # directory
  local version busybox coredns
  # Other images have them already.
  busybox=$(find "$1/containerd" -path '*/usr/local/bin/busybox' -print -quit)
  coredns=$(find "$1/containerd" -path '*/usr/local/bin/coredns' -print -quit)
  for version in $KUBERNETES_VERSIONS; do
    image_of "$1" '[]' "registry.k8s.io/kube-proxy:$version" "$(kubernetes_programs "$version")/kube-proxy" /usr/sbin/nft
  done
  image_of "$1" '["sh", "-c", "trap exit TERM; while :; do sleep 9999 & wait; done"]' $VIP_IMAGE "$busybox"
  image_of "$1" '[]' $LOCAL_DNS_IMAGE "$coredns" "$busybox"
}

vip_manifest() { # host
  cat <<TEXT
# A stand-in for kube-vip: it has its settings, takes no lease and announces nothing.
apiVersion: v1
kind: Pod
metadata:
  name: kube-vip
  namespace: kube-system
spec:
  hostNetwork: true
  containers:
  - name: kube-vip
    image: $VIP_IMAGE
    args: [manager]
    env:
    - name: address
      value: "$NET.254"
    - name: cp_enable
      value: "true"
    - name: vip_leaderelection
      value: "true"
    - name: vip_nodename
      value: $1
    volumeMounts:
    - name: access
      mountPath: $CONF/admin.conf
  volumes:
  - name: access
    hostPath:
      path: $CONF/admin.conf
TEXT
}

# The real one makes a dummy interface, which not every kernel has.
local_dns_manifest() {
  cat <<TEXT
# A stand-in for node-local DNS: CoreDNS at its address, without a cache.
apiVersion: v1
kind: ConfigMap
metadata: {name: nodelocaldns, namespace: kube-system}
data: {Corefile: ".:53 {\n errors\n bind $LOCAL_DNS\n forward . $DNS {\n  force_tcp\n }\n}\n"}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: nodelocaldns, namespace: kube-system}
spec:
  selector: {matchLabels: {k8s-app: node-local-dns}}
  template:
    metadata: {labels: {k8s-app: node-local-dns}}
    spec:
      hostNetwork: true
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 0
      tolerations: [{operator: Exists}]
      containers:
      - name: node-cache
        image: $LOCAL_DNS_IMAGE
        command:
        - sh
        - -c
        - |
          busybox ip link add nodelocaldns type bridge
          busybox ip address add $LOCAL_DNS/32 dev nodelocaldns
          exec coredns -conf /etc/coredns/Corefile
        securityContext: {capabilities: {add: [NET_ADMIN]}}
        volumeMounts: [{name: config, mountPath: /etc/coredns}]
      volumes: [{name: config, configMap: {name: nodelocaldns}}]
TEXT
}
