---
# kopsrun sets both from the host. True: etcd is a static pod. False: it is a systemd service.
etcd_pod: false
# Where disabled manifests are kept. The kubelet does not read this directory.
etcd_manifests_aside: /etc/kubernetes/kopsrun-restore
