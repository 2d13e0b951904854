# The files of the kubelet and of kubeadm in the layout `kubespray`. They have the form of kubespray's, because kopsrun reads and rewrites them.

kubespray_kubelet_unit() {
  cat <<TEXT
[Unit]
Description=kubelet
Wants=containerd.service
After=containerd.service

[Service]
EnvironmentFile=-$CONF/kubelet.env
$(sparing)
ExecStart=/usr/local/bin/kubelet \\
		\$KUBELET_ADDRESS \\
		\$KUBELET_HOSTNAME \\
		\$KUBELET_ARGS \\
		\$KUBELET_PORT \\
		\$KUBELET_CLOUDPROVIDER
Restart=always
RestartSec=10s

[Install]
WantedBy=multi-user.target
TEXT
}

# One value has several lines, one is empty, and one that the unit names is missing.
kubespray_kubelet_flags() { # host
  cat <<TEXT
KUBELET_ADDRESS="--node-ip=$(address "$1")"
KUBELET_HOSTNAME="--hostname-override=$1"
KUBELET_ARGS="--config=$KUBELET_SETTINGS \\
--kubeconfig=$CONF/kubelet.conf \\
--bootstrap-kubeconfig=$CONF/bootstrap-kubelet.conf \\
--runtime-cgroups=/system.slice/containerd.service \\
--housekeeping-interval=1m \\
 "
KUBELET_CLOUDPROVIDER=""
PATH=/usr/local/bin:/usr/sbin:/usr/bin
TEXT
}

kubespray_kubelet_settings() { # host
  strict_kubelet_settings
  cat <<TEXT
address: "$(address "$1")"
containerRuntimeEndpoint : unix:///var/run/containerd/containerd.sock
authentication:
  x509:
    clientCAFile: $CONF/ssl/ca.crt
rotateCertificates: true
resolvConf: "/etc/resolv.conf"
clusterDomain: cluster.local
clusterDNS:
- $LOCAL_DNS
nodeStatusUpdateFrequency: 2s
nodeStatusReportFrequency: 1m
TEXT
}

# Every control-plane node has one, but only the first one's counts: all API servers show etcd the first one's certificate.
kubespray_cluster() { # host, control planes, token, key of the certificates
  local plane other keys=RSA-2048 server=
  [ "${LAB_ETCD:-}" != quick ] || { keys=ECDSA-P256; server=shutdown-send-retry-after=true; }
  cat <<TEXT
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
bootstrapTokens:
- token: "$3"
certificateKey: $4
localAPIEndpoint:
  advertiseAddress: "$(address "$1")"
$(kubespray_registration "$1")
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
clusterName: cluster.local
kubernetesVersion: $(kubernetes_version)
controlPlaneEndpoint: "$(address "${2%% *}"):6443"
certificatesDir: $CONF/ssl
encryptionAlgorithm: $keys
networking:
  serviceSubnet: 10.233.0.0/18
  podSubnet: $PODS.0.0/16
dns:
  imageTag: $(coredns_tag)
etcd:
  external:
    caFile: $SSL/ca.pem
    certFile: $SSL/node-$1.pem
    keyFile: $SSL/node-$1-key.pem
    endpoints:
$(for plane in $(members); do echo "    - https://$(address "$plane"):2379"; done)
apiServer:
  certSANs:
$(for plane in localhost 127.0.0.1 $2 $(for other in $2; do address "$other"; done); do echo "  - \"$plane\""; done)
$(extra_args bind-address=:: enable-priority-and-fairness=false $server)
controllerManager:
$(extra_args bind-address=:: node-monitor-period=2s node-monitor-grace-period=24s)
scheduler:
$(extra_args bind-address=:: "config=$CONF/kubescheduler-config.yaml")
  extraVolumes:
  - {name: settings, hostPath: $CONF/kubescheduler-config.yaml, mountPath: $CONF/kubescheduler-config.yaml, readOnly: true}
$(proxy_settings "$PODS.0.0/16")
---
$(kubelet_settings systemd)
clusterDNS:
- $LOCAL_DNS
TEXT
}

# A file that the scheduler needs, and that `kubeadm join` doesn't bring.
scheduler_settings() {
  printf 'apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nclientConnection:\n  kubeconfig: "%s"\n' "$CONF/scheduler.conf"
}

extra_args() { # NAME=VALUE...
  local flag
  echo '  extraArgs:'
  for flag; do printf '  - name: %s\n    value: "%s"\n' "${flag%%=*}" "${flag#*=}"; done
}

kubespray_joining() { # host, first host, token, key of the certificates
  cat <<TEXT
apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
caCertPath: $CONF/ssl/ca.crt
$(kubespray_registration "$1")
discovery:
  bootstrapToken:
    apiServerEndpoint: "$(address "$2"):6443"
    token: $3
    unsafeSkipCAVerification: true
TEXT
  ! is_member "$1" || printf 'controlPlane:\n  certificateKey: %s\n  localAPIEndpoint:\n    advertiseAddress: "%s"\n' "$4" "$(address "$1")"
}

kubespray_registration() { printf 'nodeRegistration:\n  name: "%s"\n  criSocket: unix:///var/run/containerd/containerd.sock\n' "$1"; }
