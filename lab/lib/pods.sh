# etcd as kubeadm has it: a static pod, flags in its manifest, certificates below /etc/kubernetes/pki/etcd, no program, settings
# or service of its own on the host.

# pods HOST...: members of `lab etcd` become static pods, with their data and authority.
pods() {
  local host root pki file cluster=
  need_known "$@"
  kubelet "$@"
  for host; do inside "$host" systemctl disable -q --now etcd; done
  for host; do
    root=$(host_dir "$host")/root
    pki=$root/etc/kubernetes/pki
    rm -f "$pki"
    mv "$root/etc/kubernetes/ssl" "$pki"
    install -d -m 755 "$pki/etcd"
    install -m 644 "$STATE/pki/etcd/ca.pem" "$pki/etcd/ca.crt"
    install -m 600 "$STATE/pki/etcd/ca-key.pem" "$pki/etcd/ca.key"
    for file in server peer healthcheck-client; do
      install -m 644 "$STATE/pki/etcd/member-$host.pem" "$pki/etcd/$file.crt"
      install -m 600 "$STATE/pki/etcd/member-$host-key.pem" "$pki/etcd/$file.key"
    done
    rm -rf "$root"/etc/{etcd.env,ssl/etcd,systemd/system/etcd.service} "$root"/usr/local/bin/etcd*
    chown -R 0:0 "$root/var/lib/etcd"
    inside "$host" systemctl daemon-reload
    # Each knows those that were there when it came.
    cluster=$cluster,$host=https://$(address "$host"):2380
    pod_manifest "$host" "${cluster#,}" >"$root/etc/kubernetes/etcd.yaml"
    chmod 600 "$root/etc/kubernetes/etcd.yaml"
    inside "$host" mv /etc/kubernetes/etcd.yaml /etc/kubernetes/manifests/etcd.yaml
  done
}

pod_manifest() { # host, initial cluster
  local at pki=/etc/kubernetes/pki/etcd
  at=$(address "$1")
  cat <<TEXT
apiVersion: v1
kind: Pod
metadata:
  annotations:
    kubeadm.kubernetes.io/etcd.advertise-client-urls: https://$at:2379
  labels:
    component: etcd
    tier: control-plane
  name: etcd
  namespace: kube-system
spec:
  containers:
  - command:
    - etcd
    - --advertise-client-urls=https://$at:2379
    - --cert-file=$pki/server.crt
    - --client-cert-auth=true
    - --data-dir=/var/lib/etcd
    - --experimental-initial-corrupt-check=true
    - --initial-advertise-peer-urls=https://$at:2380
    - --initial-cluster=$2
    - --key-file=$pki/server.key
    - --listen-client-urls=https://127.0.0.1:2379,https://$at:2379
    - --listen-metrics-urls=http://127.0.0.1:2381
    - --listen-peer-urls=https://$at:2380
    - --name=$1
    - --peer-cert-file=$pki/peer.crt
    - --peer-client-cert-auth=true
    - --peer-key-file=$pki/peer.key
    - --peer-trusted-ca-file=$pki/ca.crt
    - --snapshot-count=10000
    - --trusted-ca-file=$pki/ca.crt
    image: registry.k8s.io/etcd:$(etcd_tag 35)
    imagePullPolicy: IfNotPresent
    name: etcd
    volumeMounts:
    - mountPath: /var/lib/etcd
      name: etcd-data
    - mountPath: $pki
      name: etcd-certs
  hostNetwork: true
  priorityClassName: system-node-critical
  volumes:
  - hostPath:
      path: $pki
      type: DirectoryOrCreate
    name: etcd-certs
  - hostPath:
      path: /var/lib/etcd
      type: DirectoryOrCreate
    name: etcd-data
TEXT
}

# etcd_image VERSION HOST...: these hosts have an image of that etcd, as if they had pulled it. Prints its name.
etcd_image() {
  local version=$1 name host
  shift
  need_known "$@"
  fetch_etcd_once "$version"
  name=registry.k8s.io/etcd:$(etcd_tag "$version")
  for host; do into_host "$host" image_of '[]' "$name" "$STORE/etcd/$version"/etcd*; done
  echo "$name"
}
