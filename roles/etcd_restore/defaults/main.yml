---
# kopsrun sets these from the machine, from the backup set and for the run.
etcd_user: root
etcd_data_dir: /var/lib/etcd
etcd_environment_file: /etc/etcd.env
# Programs on the controller and their places here: a list of src and dest.
etcd_programs: []
# Where the data that were there go, below the data directory, so that it may be a disk of its own.
etcd_aside: "{{ etcd_data_dir }}/member.before"
# The snapshot on the controller, and where it is unpacked.
etcd_snapshot: ""
etcd_restoring: "{{ etcd_data_dir }}/restoring-snapshot"
# What unpacks it: the words of a command.
etcd_restore_command: []
# Lines NAME=value of the settings that name the new cluster.
etcd_environment: []
# The same for a static pod: its whole manifest.
etcd_manifest: ""
# False on a control-plane node whose etcd is elsewhere: only the parts stop and control-plane run there.
etcd_is_member: true
# See the role etcd_service.
etcd_pod: false
etcd_manifests_aside: /etc/kubernetes/kopsrun-restore
etcd_control_plane: [kube-apiserver, kube-controller-manager, kube-scheduler]
