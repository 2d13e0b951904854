---
# kopsrun sets all of these.
# The kubeconfigs that the node's components name. Those in /etc/kubernetes, and that of root, are changed too.
route_kubeconfigs: []
# A pattern for `grep -E`, and the address that takes its place.
route_old_servers: ""
route_new_server: ""
# Lists the changed kubeconfigs until their readers have restarted.
route_changed_list: /run/kopsrun-endpoint
route_balancer_file: /etc/nginx/nginx.conf
route_balancer_new_file: /etc/nginx/nginx.conf.kopsrun
