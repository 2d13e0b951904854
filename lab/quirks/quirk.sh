# Untidy clusters: a finished cluster is changed in one way that a sane operator might have chosen. Not in lib/, where every change makes
# all templates again.
#
# A quirk NAME is a line in quirk_list and up to two functions. `quirk_NAME HOST...` changes the cluster. `machine_NAME HOST` is what the
# operator's machines have before etcd comes (names, disks, settings of sshd): `lab replace` gives it to the new machine too.

quirk_list() {
  cat <<'TEXT'
wal-dir            The write-ahead log has a directory of its own, /fast/wal.
data-dir-drop-in   A drop-in moves the data to /data/etcd; the environment file still names the old place, where stale data lie.
data-dir-link      The data directory is a link to /disk/etcd.
data-dir-mount     The data directory is a mount point, with lost+found.
bind-paths         The unit's BindPaths shows /data/etcd as the data directory.
fsync              etcd syncs its writes to the disk. The lab's other clusters don't, to be quick.
env-file           The settings are in /etc/etcd/etcd.conf, in quotes, and the unit is below /usr/lib, as Red Hat's package has it.
flags              The settings are flags in ExecStart.
config-file        The settings are in /etc/etcd/etcd.yml, which --config-file names.
unit-variables     ExecStart has flags with variables, which /etc/default/etcd sets.
wrapper-script     The unit starts a shell script, which reads the settings and ends with exec.
debian-unit        The unit reads /etc/default/%p, and has a name with %H that this file overrides, as Debian's package has it.
shell-command      The unit starts etcd through bash -c, behind a computed variable, as CentOS's package has it.
unit-name          The unit is called etcd-member.service.
hardened-unit      etcd runs as the user etcd, and can write nothing but its data.
opt-bin            The programs are in /opt/etcd/bin, which is in nobody's PATH.
docker             etcd runs in Docker, as with kubespray's etcd_deployment_type: docker.
events-etcd        A second etcd, for events, runs on the same hosts, as with kubespray's etcd_events_cluster_setup.
force-new-cluster  force-new-cluster was left in the settings after a recovery by hand; etcd hasn't restarted since.
discovery          The settings still name the discovery service by which the members met, and no initial cluster.
static-pod         etcd is a static pod in kubeadm's layout; the next six quirks begin with this one.
host-path          The pod's hostPath is /var/lib/etcd-from-backup; stale data lie in /var/lib/etcd.
pod-args           The pod's flags are under args, not under command.
manifest-copy      A copy of the manifest, etcd.yaml.bak, lies beside it, and the kubelet reads both.
manifest-name      The manifest is called etcd.manifest.
pod-path           The kubelet's staticPodPath is /etc/kubelet.d.
runtime-state      containerd keeps its state in /run/runtime.
url-names          URLs have names and the ports 7001 and 7002; the members' certificates have that name and no address.
two-client-urls    Members advertise a second client URL, with the port 4001.
metrics-url        Metrics are served at the member's own address.
listen-anywhere    etcd listens at 0.0.0.0.
no-tls             Neither clients nor peers use TLS.
peer-auto-tls      Members make their own certificates for peers, in the data directory.
peer-ca            Peers have a CA of their own in /etc/etcd/pki; their certificates end in 10 days.
intermediate-ca    An intermediate CA has signed the certificates; ca.pem has the root and then the intermediate.
leaf-chain         An intermediate CA has signed the certificates; ca.pem has the root alone, and each certificate's file the chain.
no-ca-key          No host has the key of etcd's CA; the members' certificates end in 4 days.
auth               Authentication is on, and the users of the hosts' client certificates have the role root.
access-ip          The inventory gives the hosts an access_ip at which etcd doesn't run.
capitals           Hosts are called like Node1.Corp.example.test, by themselves and in the inventory.
no-forwarding      sshd has AllowTcpForwarding no.
secure-path        The inventory logs in as ops, and sudo's secure_path lacks /usr/local/bin.
own-hosts          The members have nothing of Kubernetes; the lab's other hosts are the control plane.
TEXT
}

# quirk NAME HOST...
quirk() {
  local name=$1 host began=$SECONDS
  shift
  quirk_list | grep "^$name " >/dev/null || die "no such quirk: '$name'; see: lab quirk"
  need_known "$@"
  [ -s "$STATE/etcd" ] || die "lab $LAB has no cluster; lab clone etcd-35 $* first"
  for host; do running "$host" || die "$host is off"; done
  for host; do ! has_quirk "$name" "$host" || die "$host has the quirk $name already"; done
  make_lab_client
  touch "$STATE/quirks"
  for host; do if_defined "machine_${name//-/_}" "$host"; done
  if_defined "quirk_${name//-/_}" "$@"
  for host; do echo "$name $host" >>"$STATE/quirks"; done
  until_healthy "$@"
  echo "$name on $*, healthy after $((SECONDS - began)) s"
}

if_defined() { ! declare -F "$1" >/dev/null || "$@"; }

has_quirk() { grep -qsx "$1 ${2:-.*}" "$STATE/quirks"; } # name, [host]

# New machines are made as the old ones were.
prepare_like_before() { # hosts
  local name host
  for host; do
    for name in $(sed -n "s/ $host\$//p" "$STATE/quirks" 2>/dev/null); do
      booted "$host"
      if_defined "machine_${name//-/_}" "$host"
    done
  done
}

members() { cat "$STATE/etcd"; }

is_member() { [[ " $(members) " == *" $1 "* ]]; }

need_all_members() { [ "$(comm_words "$(members)" "$*")" = "$(members)" ] || die "this quirk is for all members at once: $(members)"; }

need_no_api_server() { [ ! -e "$STATE/kubernetes" ] || die "this quirk would cut the API servers off; it is for a cluster of etcd alone"; }

until_healthy() { # hosts
  local host said until=$((SECONDS + 120))
  for host; do
    is_member "$host" || continue
    until said=$(quirky_etcdctl "$host" --dial-timeout=1s --command-timeout=2s endpoint health 2>&1); do
      [ $SECONDS -lt $until ] || die "etcd on $host isn't healthy: ${said##*$'\n'}; see: lab sh $host journalctl -n 50"
      sleep 0.2
    done
  done
}

# The lab's own client, which no host has: it outlives whatever a quirk or a test does to their certificates.
make_lab_client() {
  local dir=$STATE/pki/lab pki
  [ ! -e "$dir/client.pem" ] || return 0
  mkdir -p "$dir" "$STATE/pki/etcd"
  if [ ! -e "$STATE/pki/etcd/ca.pem" ]; then
    pki=$(root_of "$(members | cut -d' ' -f1)")/etc/kubernetes/pki/etcd
    cp "$pki/ca.crt" "$STATE/pki/etcd/ca.pem"
    cp "$pki/ca.key" "$STATE/pki/etcd/ca-key.pem"
  fi
  cp "$STATE/pki/etcd/ca.pem" "$dir/"
  KEYS=ec certificate "$STATE"/pki/etcd/{ca,ca-key}.pem "$dir"/{client,client-key}.pem /CN=root DNS:localhost
}

# It asks the member at the URL that it advertises, and with the host's names. Program and keys come as open files, so the host stays as it is.
quirky_etcdctl() {
  [ $# -ge 2 ] || die "usage: lab etcdctl HOST ARGUMENTS"
  local host=$1 url options=() root files=("$STATE"/pki/lab/{ca,client,client-key}.pem)
  shift
  need_known "$host"
  running "$host" || die "$host is off"
  if [[ " $* " != *" --endpoints"* ]]; then
    url=$(setting "$host" advertise-client-urls)
    [ -n "$url" ] || die "$host has no settings of etcd"
    options=("--endpoints=${url%%,*}")
  fi
  [[ "${options[*]} $*" == *--endpoints=http://* ]] || options+=(--cacert=/proc/self/fd/4 --cert=/proc/self/fd/5 --key=/proc/self/fd/6)
  # A rotation of the CA locks the lab's own client out.
  root=$(host_dir "$host")/root
  if [ -e "$root/etc/kubernetes/pki/etcd/ca.crt.history" ]; then
    files=("$root"/etc/kubernetes/pki/etcd/{ca.crt,healthcheck-client.{crt,key}})
  elif [ -e "$root$SSL/ca.pem.history" ]; then
    files=("$root$SSL"/admin-*-key.pem)
    files=("$root$SSL/ca.pem" "${files[0]%-key.pem}.pem" "${files[0]}")
  fi
  GOGC=off GOMAXPROCS=1 ETCDCTL_API=3 inside "$host" /proc/self/fd/3 "${options[@]}" "$@" 3<"$STORE/etcd/$(cat "$STATE/etcd-version")/etcdctl" \
    4<"${files[0]}" 5<"${files[1]}" 6<"${files[2]}"
}

# What quirks change in the inventory, from standard input to standard output.
quirky_inventory() {
  local name host script=
  [ -s "$STATE/quirks" ] || { cat; return; }
  while read -r name host; do
    case $name in
      access-ip) script+="/^      ip: $(address "$host")\$/a\\      access_ip: 192.0.2.$(number "$host")"$'\n' ;;
      secure-path) script+="/^      ip: $(address "$host")\$/a\\      ansible_user: ops\\n      ansible_become: true"$'\n' ;;
      capitals) script+="s/ $host:\$/ $(in_capitals "$host"):/"$'\n' ;;
    esac
  done <"$STATE/quirks"
  # The group of the other hosts takes the place of the members' one.
  ! has_quirk own-hosts || script+='/^    kube_control_plane:/,/^    kube_node:/c\    kube_node:\n      hosts: {}\n    kube_control_plane:'
  sed "$script"
}
