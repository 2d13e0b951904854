---
# kopsrun sets all of these. It writes kubeadm's configuration and the manifests to /var/lib/kopsrun/create.
# JSON. Without `| string`, a template would make a mapping of it.
cluster_mark: ""
# URLs of API servers: that of the first machine, the cluster's endpoint, and the one for admin.conf.
cluster_init_server: ""
cluster_endpoint: ""
cluster_admin_server: ""
cluster_is_control_plane: false
# etcd has the data of a backup set.
cluster_is_restored: false
# etcd runs already, as a service or on other hosts.
cluster_keeps_etcd: false
# The ends of the paths that such an etcd has. A machine with only these is empty.
cluster_etcd_traces: []
# A stage that is done, and what is noted with it.
cluster_stage: ""
cluster_stage_note: ""
# For restore-etcd. `cluster_find_etcd` is shell that sets $found to the directory of etcd's programs, or exits.
cluster_find_etcd: ""
cluster_restore_directory: ""
cluster_restore_arguments: []
cluster_revision_bump: 0
