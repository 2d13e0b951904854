# Quirks of where members listen, and what they advertise.

member_domain() { echo "$1.db.example.test"; }

# Stands in for DNS: it knows hosts that will come, too.
machine_url_names() {
  local host
  for host in $( (hosts; seq -f "${1%%[0-9]*}%g" 9) | sort -u); do echo "$(address "$host") $(member_domain "$host")"; done >>"$(root_of "$1")/etc/hosts"
}

# move_peers URL-FUNCTION CHANGE-FUNCTION HOST...: members have both URLs for a while, so that they find each other before and after.
move_peers() {
  local url_of=$1 change=$2 host id old
  local -A ids
  shift 2
  need_all_members "$@"
  need_no_api_server
  need_without "unit-variables events-etcd" "$@"
  for host; do
    old=$(setting "$host" initial-advertise-peer-urls)
    id=$(quirky_etcdctl "$1" member list | grep -F "$old" | cut -d, -f1)
    ids[$host]=$id
    insist quirky_etcdctl "$1" member update "$id" --peer-urls="$old,$("$url_of" "$host")"
  done
  # Each has applied that before it is killed.
  until_healthy "$@"
  while_stopped "$change" "$@"
  until_healthy "$@"
  for host; do insist quirky_etcdctl "$1" member update "${ids[$host]}" --peer-urls="$("$url_of" "$host")"; done
}

insist() {
  local i said
  for i in $(seq 20); do
    ! said=$("$@" 2>&1) || return 0
    sleep 0.5
  done
  die "${*:2}: $said"
}

# The same change in every setting that has URLs, and in those of etcdctl.
rewrite_urls() { # host, script for sed
  local name place
  for name in advertise-client-urls initial-advertise-peer-urls initial-cluster listen-client-urls listen-peer-urls; do
    change_settings "$1" "$name=$(setting "$1" $name | sed "$2")"
  done
  place=$(settings_place "$1")
  sed -i "s|^ETCDCTL_ENDPOINTS=.*|ETCDCTL_ENDPOINTS=$(setting "$1" advertise-client-urls)|" "${place#* }"
}

quirk_url_names() {
  local host
  need_service "$@"
  need_without "no-tls no-ca-key peer-ca intermediate-ca leaf-chain capitals" "$@"
  for host; do issue_member_certificate "$host" 36500 "DNS:$(member_domain "$host")"; done
  move_peers named_peer_url use_names "$@"
}
named_peer_url() { echo "https://$(member_domain "$1"):7001"; }
use_names() {
  local host script='s/:2380/:7001/g; s/:2379/:7002/g' clients peers
  clients=$(setting "$1" listen-client-urls | sed "$script")
  peers=$(setting "$1" listen-peer-urls | sed "$script")
  for host in $(members); do script+="; s|//$(address "$host"):|//$(member_domain "$host"):|g"; done
  rewrite_urls "$1" "$script"
  # etcd listens at addresses only.
  change_settings "$1" "listen-client-urls=$clients" "listen-peer-urls=$peers"
  install_member_certificates "$1"
}

quirk_no_tls() { need_service "$@"; need_without "url-names auth" "$@"; move_peers plain_peer_url drop_tls "$@"; }
plain_peer_url() { echo "http://$(address "$1"):2380"; }
drop_tls() {
  local place
  rewrite_urls "$1" 's/https:/http:/g'
  change_settings "$1" {,peer-}{cert-file,key-file,trusted-ca-file,client-cert-auth}=
  place=$(settings_place "$1")
  sed -i '/^ETCDCTL_\(CACERT\|KEY\|CERT\)=/d' "${place#* }"
  rm -r "$(root_of "$1")/etc/ssl/etcd"
}

quirk_two_client_urls() { while_stopped add_client_url "$@"; }
add_client_url() {
  local name urls first
  for name in advertise-client-urls listen-client-urls; do
    urls=$(setting "$1" $name)
    first=$(tr , '\n' <<<"$urls" | grep -v -m1 127.0.0.1)
    change_settings "$1" "$name=$urls,${first%:*}:4001"
  done
}

quirk_metrics_url() { while_stopped add_metrics_url "$@"; }
add_metrics_url() { change_settings "$1" "listen-metrics-urls=http://$(address "$1"):2381,http://127.0.0.1:2381"; }

quirk_listen_anywhere() { need_without unit-variables "$@"; while_stopped listen_anywhere "$@"; }
listen_anywhere() {
  local name
  for name in listen-client-urls listen-peer-urls; do
    change_settings "$1" "$name=$(setting "$1" $name | tr , '\n' | sed 's|//.*:|//0.0.0.0:|' | sort -u | paste -sd,)"
  done
}
