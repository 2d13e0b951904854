---
# Services to stop, in this order. kopsrun adds the control-plane and etcd services if the node has them.
node_leaves: [kubelet]
# Static pods to stop.
node_leaves_pods: []
# The kubelet's --kubeconfig.
node_kubeconfig: /etc/kubernetes/kubelet.conf
# Files and directories with keys of the cluster. kopsrun finds them by their content.
node_keys: []
# Where the last copy of a key is safe from `kubeadm reset`.
node_last_keys_dir: /var/lib/kopsrun-last-keys
