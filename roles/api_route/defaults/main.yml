---
# kopsrun sets all of these.
route_balancer_file: /etc/nginx/nginx.conf
route_balancer_new_file: /etc/nginx/nginx.conf.kopsrun
