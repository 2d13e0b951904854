---
# kopsrun sets all of these.
# The directory of etcd's certificates.
kubespray_cert_dir: ""
# The host whose paths are in the ConfigMap kubeadm-config.
kubespray_first: ""
# The services that kubespray may have upgraded.
kubespray_services: []
