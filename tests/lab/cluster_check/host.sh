# Prints what is wrong with this host, a line each. `plane` isn't empty on a control-plane node; `planes` has the addresses of all.
# `etcd` is that word on the host of a member, and otherwise empty.
# Else each openssl reads the 140 public CAs of the machine first.
export SSL_CERT_FILE=/dev/null
starts() { case $(systemctl is-enabled "$1" 2>/dev/null) in enabled) return;; esac
  [ -e "/etc/kubernetes/manifests/$1.yaml" ] || echo "$1 wouldn't start with the machine"; }
shows() { [ -e "$2" ] || return 0
  shown=$(openssl s_client -connect "127.0.0.1:$1" </dev/null 2>/dev/null | openssl x509 -noout -fingerprint 2>/dev/null)
  [ "$shown" = "$(openssl x509 -noout -fingerprint -in "$2")" ] || echo "port $1 doesn't show $2"
  openssl verify -CAfile "$3" "$2" >/dev/null 2>&1 || echo "$2 isn't good with $3"; }
for part in containerd kubelet; do starts $part; systemctl is-active -q $part || echo "$part doesn't run"; done
if [ "$plane" ]; then
  for part in $etcd kube-apiserver kube-controller-manager kube-scheduler; do
    starts $part; pgrep -x "$(printf %.15s $part)" >/dev/null || echo "$part doesn't run"; done
  [ "$(curl -sk --max-time 5 https://127.0.0.1:6443/readyz)" = ok ] || echo "its API server isn't ready"
  shows 6443 /etc/kubernetes/ssl/apiserver.crt /etc/kubernetes/ssl/ca.crt
  [ -L /etc/kubernetes/pki ] || shows 6443 /etc/kubernetes/pki/apiserver.crt /etc/kubernetes/pki/ca.crt
  shows 2379 "/etc/ssl/etcd/ssl/member-$(hostname).pem" /etc/ssl/etcd/ssl/ca.pem
  shows 2379 /etc/kubernetes/pki/etcd/server.crt /etc/kubernetes/pki/etcd/ca.crt
fi
for server in $(sed -n 's/^ *server: //p' /etc/kubernetes/*.conf | sort -u); do
  [ "$(curl -sk --max-time 5 "$server/readyz")" = ok ] || echo "no API server answers at $server"; done
for file in /etc/kubernetes/*.conf /etc/nginx/nginx.conf /etc/haproxy/haproxy.cfg; do [ ! -e "$file" ] || for at in $(grep -oE '10\.99\.0\.[0-9]+' "$file" | sort -u); do
  case " $planes " in *" $at "*) ;; *) echo "$file names $at, where no control plane is";; esac; done; done
for file in /etc/nginx/nginx.conf /etc/haproxy/haproxy.cfg; do
  [ ! -e $file ] || for at in $planes; do grep -qF "$at:" $file || echo "its balancer lacks $at"; done; done
for left in /run/kopsrun* /etc/kubernetes/kopsrun-restore/*.yaml /etc/kubernetes/kopsrun-restore/*.unit /var/lib/etcd/restoring* /var/lib/etcd/.restoring* /var/lib/kopsrun-* \
  /var/lib/etcd/*.db /tmp/*.db /var/tmp/*.db; do
  [ ! -e "$left" ] || [ "$left" = /var/lib/kopsrun-host-keys.json ] || echo "$left is left behind"; done
[ "$(pgrep -xc etcd)" -le 1 ] || echo "more than one etcd runs"
! pgrep -f '[k]opsrun/agent-' >/dev/null || echo "an agent still runs"
exit 0
