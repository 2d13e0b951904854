---
# kopsrun sets these for each run, from the host and the backup set.
etcd_user: root
etcd_data_dir: /var/lib/etcd
# Empty: the write-ahead log is in the data directory.
etcd_wal_dir: ""
# Binaries to copy from the controller to the host: a list of src and dest.
etcd_programs: []
# Where the old data is moved. It stays inside the data directory, which may be a separate disk.
etcd_aside: "{{ etcd_data_dir }}/member.before"
etcd_wal_aside: "{{ etcd_wal_dir }}.{{ etcd_aside | basename }}"
# The snapshot on the controller, and the directory on the host that it is restored into.
etcd_snapshot: ""
etcd_restoring: "{{ etcd_data_dir }}/restoring-snapshot"
# The names of files that are not removed as leftovers.
etcd_spared: []
# The command that restores the snapshot, as a list of arguments.
etcd_restore_command: []
# The files of settings that change for the new cluster: a list of dest and content.
etcd_files: []
# The full manifest for the new cluster, if etcd is a static pod.
etcd_manifest: ""
# For the tag back: the data directory has the restored data.
etcd_is_restored: false
# False on a control-plane node with external etcd: only the tags stop and control-plane run there.
etcd_is_member: true
# See the role etcd_service.
etcd_pod: false
etcd_unit_name: etcd.service
etcd_container: ""
etcd_manifests_aside: /etc/kubernetes/kopsrun-restore
etcd_control_plane: [kube-apiserver, kube-controller-manager, kube-scheduler]
