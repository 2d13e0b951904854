---
# kopsrun sets all of these.
etcd_release_image: ""
# The directory with the binaries to install, or for the files to keep.
etcd_release_directory: /var/lib/kopsrun/etcd/new
etcd_release_settings: /etc/etcd.env
# Empty for a static pod.
etcd_release_program: /usr/local/bin/etcd
# The directory of etcdctl and etcdutl.
etcd_release_tools: /usr/local/bin
etcd_release_unit: etcd.service
