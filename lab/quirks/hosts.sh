# Quirks of the hosts around etcd. What they change in the inventory is in quirky_inventory; access-ip is nothing else.

machine_no_forwarding() {
  echo 'AllowTcpForwarding no' >"$(root_of "$1")/etc/ssh/sshd_config.d/hardening.conf"
  inside "$1" systemctl restart ssh
  wait_ssh "$1"
}

# Red Hat's.
machine_secure_path() { install -m 440 <(echo 'Defaults secure_path = /sbin:/bin:/usr/sbin:/usr/bin') "$(root_of "$1")/etc/sudoers.d/path"; }

in_capitals() { echo "${1^}.Corp.example.test"; }

machine_capitals() {
  [ ! -e "$(root_of "$1")/etc/kubernetes/kubelet.conf" ] || die "$1 is a node already, and would lose its name"
  in_capitals "$1" >"$(root_of "$1")/etc/hostname"
  echo "$(address "$1") $(in_capitals "$1")" >>"$(root_of "$1")/etc/hosts"
  inside "$1" hostname "$(in_capitals "$1")"
}

# kubespray calls a host's certificates as the inventory calls the host.
quirk_capitals() {
  is_member "$1" && ! is_pod "$1" || return 0
  need_all_members "$@"
  need_without "no-tls events-etcd" "$@"
  while_stopped rename_certificates "$@"
}
rename_certificates() {
  local host file place
  place=$(settings_place "$1")
  for host in $(members); do
    for file in "$(root_of "$1")$SSL"/*-"$host"{,-key}.pem; do mv "$file" "${file%"$host"*}$(in_capitals "$host")${file##*"$host"}"; done
  done
  sed -i -E "s/-$1(-key)?\.pem/-$(in_capitals "$1")\1.pem/" "${place#* }"
}

# The control plane has what kubespray gives it of etcd: the CA, and a client certificate.
quirk_own_hosts() {
  local host root planes=
  need_service "$@"
  need_all_members "$@"
  need_no_api_server
  for host in $(hosts); do is_member "$host" || planes="$planes $host"; done
  [ -n "$planes" ] || die "no host is left for the control plane; lab up HOST first"
  for host in $planes; do
    root=$(root_of "$host")
    install_kubernetes_certificates "$host" "$planes"
    install -d -m 700 "$root$SSL"
    install -m 644 "$STATE/pki/lab/ca.pem" "$root$SSL/"
    certificate "$STATE"/pki/etcd/{ca,ca-key}.pem "$root$SSL/node-$host"{,-key}.pem "/CN=etcd-node-$host" "DNS:$host"
  done
  for host; do rm -r "$(root_of "$host")/etc/kubernetes"; done
}
