# The machines of `kopsrun backup drill --depth cluster`: two empty ones, which reach nothing but each other. They exist until standard input
# ends, so they go with the kopsrun that asked for them, also when it is killed.

DRILL_LABS=full-drill-

# drill PLANE WORKER: the names of the two hosts in the inventory. Prints the directory that has the inventory.
drill_machines() {
  [ $# = 2 ] && [[ $LAB == "$DRILL_LABS"* ]] || die "only for kopsrun backup drill --depth cluster"
  local host
  remove_abandoned_drills
  trap 'exit 1' HUP INT TERM PIPE
  trap 'remove_drill >/dev/null 2>&1' EXIT
  # The disks will have the cluster's keys.
  install -d -m 700 "$STATE"
  start_hosts drill1 drill2
  for host in drill1 drill2; do
    booted $host
    # CoreDNS doesn't start without another server to ask.
    echo "nameserver $NET.1" >"$(host_dir $host)/root/etc/resolv.conf"
    # The lab's pod network stays: it counts where the cluster's own add-on writes no configuration.
    inside $host dpkg --purge containerd runc containernetworking-plugins >/dev/null 2>&1 || die "$host can't be emptied"
  done
  # The ways to Debian's mirrors are all that leads out of a lab.
  xargs -r kill <"$STATE/forwarders" || die "the network of the lab can't be closed"
  : >"$STATE/forwarders"
  mkdir -p "$STATE/controller/group_vars"
  drill_inventory "$@" >"$STATE/controller/inventory.yml"
  drill_vars >"$STATE/controller/group_vars/all.yml"
  echo "$STATE/controller"
  while read -r _; do :; done
}

# With the rebuild, which runs in the lab's network.
remove_drill() {
  trap '' HUP INT TERM
  ip netns pids "$NETNS" | xargs -r kill -KILL || true
  down
}

# After a power loss. A lab has the process id of its kopsrun in its name.
remove_abandoned_drills() {
  local dir
  for dir in "$LABS/$DRILL_LABS"*/; do
    dir=${dir%/}
    [ ! -d "$dir" ] || [[ $dir != "$STATE" && -d /proc/${dir##*-} ]] || LAB=${dir##*/} "$HERE/lab" down
  done
}

drill_inventory() { # control-plane host, worker host
  cat <<TEXT
all:
  vars:
    ansible_user: root
    ansible_ssh_private_key_file: $STATE/id
    ansible_ssh_common_args: -o UserKnownHostsFile=$STATE/known_hosts -o StrictHostKeyChecking=yes
  hosts:
    "$1": {ansible_host: $(address drill1), ip: $(address drill1)}
    "$2": {ansible_host: $(address drill2), ip: $(address drill2)}
  children:
    etcd: {hosts: {"$1": {}}}
    kube_control_plane: {hosts: {"$1": {}}}
    kube_node: {hosts: {"$2": {}}}
    k8s_cluster: {children: {kube_control_plane: {}, kube_node: {}}}
TEXT
}

# Only what the machines need: all else comes from the backup set.
drill_vars() {
  machine_vars
  cat <<TEXT
kube_bundle: bundle
loadbalancer_apiserver: {address: $(address drill1)}
TEXT
}
