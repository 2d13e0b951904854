---
# kopsrun sets these from a healthy member of the same cluster, so that all members match.
etcd_user: root
etcd_data_dir: /var/lib/etcd
# Empty: the write-ahead log is in the data directory.
etcd_wal_dir: ""
# The old member's data gets this behind its name. Nothing is deleted.
etcd_aside_suffix: replaced
# Empty: etcd lies in an image.
etcd_program: /usr/local/bin/etcd
# An etcd binary on the controller. It is copied to etcd_program, in place of a healthy member's.
etcd_binary: ""
# Binaries to copy from the controller to the host: a list of src and dest.
etcd_programs: []
# The unit, its drop-ins, scripts and settings: a list of dest, content, mode, owner and group.
etcd_files: []
# The packages of Docker, if etcd runs in it and the host has none.
etcd_packages: []
# The full manifest, if etcd is a static pod; see the role etcd_service.
etcd_manifest: ""
etcd_pod: false
etcd_unit_name: etcd.service
etcd_container: ""
etcd_manifests_aside: /etc/kubernetes/kopsrun-restore
