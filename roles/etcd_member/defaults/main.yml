---
# kopsrun sets these from a healthy member of the same cluster, so that all members match.
etcd_user: root
etcd_data_dir: /var/lib/etcd
# Where the old member's data is moved. Nothing is deleted.
etcd_aside: "{{ etcd_data_dir }}.replaced"
etcd_program: /usr/local/bin/etcd
# An etcd binary on the controller. It is copied to etcd_program if the host has none, or another version.
etcd_binary: ""
etcd_environment_file: /etc/etcd.env
# A list of NAME=value lines.
etcd_environment: []
# The content of the unit file. If empty, this role's template is used.
etcd_unit: ""
etcd_unit_file: /etc/systemd/system/etcd.service
# The full manifest, if etcd is a static pod; see the role etcd_service.
etcd_manifest: ""
etcd_pod: false
etcd_manifests_aside: /etc/kubernetes/kopsrun-restore
