---
# kopsrun sets these from the host. True: etcd is a static pod. False: it is a systemd service.
etcd_pod: false
etcd_unit_name: etcd.service
# True: the unit is a member of the etcd for events. The manifest etcd.yaml is then another member's.
etcd_for_events: false
# The Docker container that the unit starts, if any.
etcd_container: ""
# Where disabled manifests are kept. The kubelet does not read this directory.
etcd_manifests_aside: /etc/kubernetes/kopsrun-restore
