---
# kopsrun sets all of these.
# The version of Kubernetes, like 1.34.3.
kubespray_version: ""
# The directory of kubespray's downloads.
kubespray_release_dir: ""
# The directory of etcd's certificates. Empty if etcd is a static pod.
kubespray_cert_dir: ""
# The host whose paths are in the ConfigMap kubeadm-config.
kubespray_first: ""
# The services that kubespray may have upgraded.
kubespray_services: []
