# Quirks of certificates and users.

# As `certificate`, for so many days.
certificate_for() { # days, authority, its key, certificate, key, subject, names
  (umask 077 && key_of "$6" >"$5")
  openssl req -new -key "$5" -subj "$6" |
    openssl x509 -req -CA "$2" -CAkey "$3" -set_serial "0x$(openssl rand -hex 8)" -days "$1" -out "$4" -extfile <(
      printf 'basicConstraints=CA:FALSE\nkeyUsage=digitalSignature,keyEncipherment\nextendedKeyUsage=clientAuth,serverAuth\nsubjectAltName=%s\n' "$7"
    ) 2>/dev/null || die "no certificate can be made for $6"
}

issue_member_certificate() { # host, days, names
  certificate_for "$2" "$STATE"/pki/etcd/{ca,ca-key,"member-$1","member-$1-key"}.pem "/CN=etcd-member-$1" "$3"
}

# Files keep their owners and modes.
install_member_certificates() {
  local file
  for file in "$STATE"/pki/etcd/member-*.pem; do cat "$file" >"$(root_of "$1")$SSL/${file##*/}"; done
}

# What the member's certificate is for.
names_of_member() {
  openssl x509 -in "$STATE/pki/etcd/member-$1.pem" -noout -ext subjectAltName | sed '1d; s/IP Address/IP/g; s/ //g'
}

quirk_peer_ca() {
  local dir=$STATE/pki/peers host
  need_all_members "$@"
  need_without no-tls "$@"
  mkdir -p "$dir"
  authority "$dir/ca.crt" "$dir/ca.key" etcd-peer-ca
  for host; do certificate_for 10 "$dir"/{ca.crt,ca.key,"$host.crt","$host.key"} "/CN=etcd-peer-$host" "$(peer_names "$host")"; done
  while_stopped use_peer_ca "$@"
}
peer_names() { if has_quirk url-names; then echo "DNS:$(member_domain "$1")"; else echo "DNS:$1,IP:$(address "$1")"; fi; }
use_peer_ca() {
  local from=$STATE/pki/peers to
  to=$(root_of "$1")/etc/etcd/pki
  install -D -m 644 "$from/ca.crt" "$to/ca.crt"
  install -m 600 "$from/ca.key" "$to/ca.key"
  install -m 644 "$from/$1.crt" "$to/peer.crt"
  install -m 600 "$from/$1.key" "$to/peer.key"
  change_settings "$1" peer-cert-file=/etc/etcd/pki/peer.crt peer-key-file=/etc/etcd/pki/peer.key peer-trusted-ca-file=/etc/etcd/pki/ca.crt
  share_with_etcd "$1" /etc/etcd/pki
}

# A root signs the CA that the cluster has, which becomes the intermediate: what that has signed stays good. No host gets the root's key.
make_intermediate() { # hosts
  local dir=$STATE/pki/lab
  need_service "$@"
  need_all_members "$@"
  need_no_api_server
  need_without "no-tls intermediate-ca leaf-chain" "$@"
  authority "$dir/root.pem" "$dir/root-key.pem" company-root
  openssl req -new -key "$STATE/pki/etcd/ca-key.pem" -subj /CN=etcd-ca |
    openssl x509 -req -CA "$dir/root.pem" -CAkey "$dir/root-key.pem" -set_serial 2 -days 36500 -out "$dir/intermediate.pem" \
      -extfile <(printf 'basicConstraints=critical,CA:TRUE,pathlen:0\nkeyUsage=critical,keyCertSign,cRLSign\n') 2>/dev/null
}

quirk_intermediate_ca() {
  make_intermediate "$@"
  cat "$STATE"/pki/lab/{root,intermediate}.pem >"$STATE/pki/lab/ca.pem"
  while_stopped trust_as_the_lab "$@"
}
trust_as_the_lab() { cat "$STATE/pki/lab/ca.pem" >"$(root_of "$1")$SSL/ca.pem"; }

quirk_leaf_chain() {
  make_intermediate "$@"
  cp "$STATE"/pki/lab/{root,ca}.pem
  cat "$STATE/pki/lab/intermediate.pem" >>"$STATE/pki/lab/client.pem"
  while_stopped append_chain "$@"
}
append_chain() {
  local file
  trust_as_the_lab "$1"
  for file in "$(root_of "$1")$SSL"/{member,admin,node}-*.pem; do
    [[ $file == *-key.pem ]] || cat "$STATE/pki/lab/intermediate.pem" >>"$file"
  done
}

quirk_no_ca_key() {
  local host
  need_service "$@"
  need_all_members "$@"
  need_without "no-tls leaf-chain capitals" "$@"
  for host; do issue_member_certificate "$host" 4 "$(names_of_member "$host")"; done
  while_stopped drop_ca_key "$@"
}
drop_ca_key() {
  install_member_certificates "$1"
  rm "$(root_of "$1")$SSL/ca-key.pem"
}

# etcd takes the common name of a client's certificate for its user. The lab's own is root.
enable_auth() { # host, users
  local user
  need_without "no-tls auth" "$1"
  quirky_etcdctl "$1" role add root >/dev/null
  for user in root "${@:2}"; do
    quirky_etcdctl "$1" user add "$user" --no-password >/dev/null
    quirky_etcdctl "$1" user grant-role "$user" root >/dev/null
  done
  quirky_etcdctl "$1" auth enable >/dev/null
}

quirk_auth() {
  local host users=()
  need_all_members "$@"
  for host; do
    if is_pod "$host"; then users+=("etcd-member-$host"); else users+=("etcd-admin-$host" "etcd-node-$host"); fi
  done
  [ ! -e "$STATE/kubeadm" ] || users=(kube-apiserver-etcd-client kube-etcd-healthcheck-client)
  enable_auth "$1" "${users[@]}"
}

quirk_peer_auto_tls() { need_all_members "$@"; need_form environment "$@"; while_stopped make_own_peer_certificates "$@"; }
make_own_peer_certificates() {
  local place
  place=$(settings_place "$1")
  sed -i '/^ETCD_PEER_/d' "${place#* }"
  change_settings "$1" peer-auto-tls=true
}
