# Functions for the tasks that create a cluster. `$mark` is the mark of this creation. kopsrun reads machines with the built-in copy.
# shellcheck shell=sh disable=SC2154,SC2034
dir=/var/lib/kopsrun/create
prepared=/var/lib/kopsrun/prepared
kube=/etc/kubernetes

# What a node or an etcd member has also while it is down, whichever tool made it.
list_traces() {
  for path in /var/lib/etcd*/member /var/lib/etcd*/*/member $kube/kubelet.conf $kube/bootstrap-kubelet.conf $kube/admin.conf \
    $kube/pki/ca.crt $kube/ssl/ca.crt $kube/manifests/etcd.yaml $kube/manifests/kube-apiserver.yaml /etc/etcd.env /etc/ssl/etcd/ssl \
    /var/lib/rancher/k3s /var/lib/rancher/rke2 /var/lib/k0s /var/snap/microk8s; do
    [ ! -e "$path" ] || echo "$path"
  done
}

has_kubelet_certificate() { [ -s $kube/kubelet.conf ] && [ -s /var/lib/kubelet/pki/kubelet-client-current.pem ]; }

take_lock() {
  mkdir -p /var/lib/kopsrun
  # shellcheck disable=SC2174 # only the last directory is private
  mkdir -p -m 700 $dir
  exec 9>$dir/lock
  flock -w 900 9 || { echo "the kubeadm of an earlier run still runs after 15 minutes" >&2; exit 1; }
}

has_mark() { [ "$(cat $dir/mark 2>/dev/null)" = "$mark" ]; }

# Only on a machine that has the mark, and never two at a time: the task of an earlier run may live on there.
begin() {
  set -e
  # kubeadm and kubectl would send their requests through a proxy of /etc/environment, and kubeadm would copy it into the manifests.
  unset http_proxy https_proxy no_proxy all_proxy ftp_proxy HTTP_PROXY HTTPS_PROXY NO_PROXY ALL_PROXY FTP_PROXY
  take_lock
  has_mark || { echo "the machine no longer has the mark of this cluster in $dir" >&2; exit 1; }
}

record_stage() { # name, content
  printf '%s\n' "$2" >"$dir/$1.new"
  sync "$dir/$1.new"
  mv "$dir/$1.new" "$dir/$1"
  sync $dir
}

# Its progress is long, and its errors come last.
run_kubeadm() {
  kubeadm "$@" >$dir/kubeadm.log 2>$dir/kubeadm.errors && return
  grep -v '^To see the stack trace\|^[WI][0-9]\|^{"level":"warn"' $dir/kubeadm.errors | tail -n 15 >&2
  exit 1
}

# kubeadm writes a key before its certificate, and accepts neither a half pair nor an empty file.
remove_half_written() {
  for name in admin super-admin controller-manager scheduler kubelet bootstrap-kubelet; do [ -s $kube/$name.conf ] || rm -f $kube/$name.conf; done
  # Only its own: other keys may be the operator's, or come from a backup set.
  for name in ca sa apiserver apiserver-kubelet-client apiserver-etcd-client front-proxy-ca front-proxy-client etcd/ca etcd/server etcd/peer \
    etcd/healthcheck-client; do
    for file in $kube/pki/$name.key $kube/pki/$name.crt $kube/pki/$name.pub; do [ -s "$file" ] || rm -f "$file"; done
    [ -e $kube/pki/$name.crt ] || [ -e $kube/pki/$name.pub ] || rm -f $kube/pki/$name.key
  done
}

# Fails if the kubeconfig needs no change.
replace_server() { # kubeconfig, old URL, new URL
  [ "$2" != "$3" ] && grep -qF "server: $2" "$kube/$1" || return 1
  sed -i "s|server: .*|server: $3|" "$kube/$1" || exit 1
}
