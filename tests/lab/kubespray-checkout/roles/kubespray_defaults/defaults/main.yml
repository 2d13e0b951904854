# A stand-in for kubespray's defaults. As there, some depend on the version of Kubernetes, and fail for an unknown one.
stand_in_etcd: {"1.34": 3.5.21}
etcd_version: "{{ stand_in_etcd[kube_version.rsplit('.', 1)[0]] }}"
etcd_deployment_type: host
etcd_cert_dir: /etc/ssl/etcd/ssl
container_manager: containerd
containerd_version: 2.2.1
kube_network_plugin: calico
calico_version: 3.30.6
dns_mode: coredns
coredns_version: 1.12.1
kube_apiserver_port: 6443
loadbalancer_apiserver_localhost: "{{ loadbalancer_apiserver is undefined }}"
first_kube_control_plane: "{{ groups.kube_control_plane[0] }}"
control_plane_node_become_ready_tries: 24
cert_management: script
etcd_cluster_setup: true
drain_nodes: true
upgrade_node_always_cordon: false
skip_downloads: false
files_repo: https://dl.k8s.io
