# The network of a lab: a namespace with a bridge, a cable per host, and ways to Debian's mirrors.

# "NAME PORT ADDRESS" of each mirror: hosts find it under an address of the bridge.
mirrors() {
  debian_sources | awk -v net="$NET" '{
    split($1, part, "/"); name = part[3]; port = part[1] == "https:" ? 443 : 80
    if (split(name, pair, ":") == 2) { name = pair[1]; port = pair[2] }
    if (!(name in seen)) { seen[name] = 1; count++; if (count < 10) print name, port, net "." count } }'
}

network_up() {
  [ ! -e "$STATE/network.ready" ] || [ ! -e "/run/netns/$NETNS" ] || return 0
  network_down
  mkdir -p "$STATE"
  # A clone has those of its template, as its hosts have.
  [ -s "$STATE/mirrors" ] || mirrors >"$STATE/mirrors"
  ip netns add "$NETNS"
  ip -n "$NETNS" link set lo up
  ip -n "$NETNS" link add br0 address "$(hardware_address 0)" type bridge
  ip -n "$NETNS" addr add "$NET.1/24" dev br0
  ip -n "$NETNS" link set br0 up
  local name port at
  while read -r name port at; do
    [ "$at" = "$NET.1" ] || ip -n "$NETNS" addr add "$at/24" dev br0
    forward "$name" "$port" "$at"
  done <"$STATE/mirrors"
  touch "$STATE/network.ready"
}

# A byte pipe between the lab's network and the machine's, across a unix socket.
forward() {
  local name=$1 port=$2 at=$3 socket=$STATE/mirror-$3.sock
  setsid socat "UNIX-LISTEN:$socket,fork,unlink-early" "TCP:$name:$port" </dev/null >/dev/null 2>&1 9>&- &
  echo $! >>"$STATE/forwarders"
  setsid nsenter --net="/run/netns/$NETNS" socat "TCP-LISTEN:$port,bind=$at,fork,reuseaddr" "UNIX-CONNECT:$socket" \
    </dev/null >/dev/null 2>&1 9>&- &
  echo $! >>"$STATE/forwarders"
  disown -a
}

network_down() {
  local pid
  if [ -s "$STATE/forwarders" ]; then
    while read -r pid; do
      # Only if the number still is that of a forwarder.
      [ "$(cat "/proc/$pid/comm" 2>/dev/null)" != socat ] || kill "$pid" 2>/dev/null || true
    done <"$STATE/forwarders"
  fi
  rm -f "$STATE/forwarders" "$STATE/network.ready"
  [ ! -e "/run/netns/$NETNS" ] || ip netns del "$NETNS"
}

# The network of a host's pods. Other hosts know the way, which in other clusters a network add-on tells them.
PODS=10.200
pods_of() { echo "$PODS.$(number "$1").0/24"; }

# An address keeps its hardware address. Else the others send to the one of the host that had it before, for most of a minute; and a bridge
# takes that of one of its cables, which may go.
hardware_address() { printf '02:00:00:00:00:%02x\n' "$1"; } # number of the host; 0: the bridge

host_netns() { echo "$NETNS.$1"; }
cable() { echo "v$(number "$1")"; }

wire() {
  local host=$1 ns n
  ns=$(host_netns "$host")
  [ ! -e "/run/netns/$ns" ] || return 0
  ip netns add "$ns"
  ip -n "$ns" link set lo up
  ip link add "$(cable "$host")" netns "$NETNS" type veth peer name eth0 address "$(hardware_address "$(number "$host")")" netns "$ns" ||
    die "no cable for $host: does another host have its number? ($(hosts | tr '\n' ' '))"
  ip -n "$NETNS" link set "$(cable "$host")" master br0 up
  ip -n "$ns" addr add "$(address "$host")/24" dev eth0
  ip -n "$ns" link set eth0 up
  {
    echo "route add default via $NET.1"
    for n in $(seq 20); do [ "$n" = "$(number "$host")" ] || echo "route add $PODS.$n.0/24 via $NET.$((10 + n))"; done
  } | ip -n "$ns" -batch -
}

unwire() {
  local ns
  ns=$(host_netns "$1")
  [ ! -e "/run/netns/$ns" ] || ip netns del "$ns"
  ip -n "$NETNS" link del "$(cable "$1")" 2>/dev/null || true
}

cut_cable() { ip -n "$NETNS" link set "$(cable "$1")" down; }
plug_cable() { ip -n "$NETNS" link set "$(cable "$1")" up; }

filter() { nsenter --net="/run/netns/$NETNS" nft "$@"; }

drop_between() {
  filter add table bridge lab
  filter 'add chain bridge lab between { type filter hook forward priority 0; }'
  filter add rule bridge lab between "$@" drop
}

part() {
  drop_between iifname "$(cable "$1")" oifname "$(cable "$2")"
  drop_between iifname "$(cable "$2")" oifname "$(cable "$1")"
}

# Of all packets from and to a host: this many of a hundred, or those above so many kilobytes a second.
lossy() { for way in iifname oifname; do drop_between "$way" "$(cable "$1")" numgen random mod 100 '<' "$2"; done; }
slow() { for way in iifname oifname; do drop_between "$way" "$(cable "$1")" limit rate over "$2" kbytes/second; done; }

unpart() { filter delete table bridge lab 2>/dev/null || true; }

# Not `ip netns exec`: it mounts another /sys, in which the cgroups are hidden.
enter_network() {
  [ $# -gt 0 ] || die "usage: lab in COMMAND..."
  [ -e "/run/netns/$NETNS" ] || die "lab $LAB isn't up; lab up HOST... first"
  [ -n "${ANSIBLE_SSH_ARGS+set}" ] || export ANSIBLE_SSH_ARGS="-F '$HERE/controller_ssh_config'"
  exec nsenter --net="/run/netns/$NETNS" env PATH="$(kopsrun_path)" "$@"
}

# PATH with the kopsrun that runs this in front (`kopsrun util lab`), or the one that was built last.
kopsrun_path() {
  local built=${KOPSRUN_PROGRAM:-}
  [ -n "$built" ] || built=$(ls -t "${CARGO_TARGET_DIR:-$ROOT/target}"/{release,debug}/kopsrun 2>/dev/null | head -1 || true)
  echo "${built:+$(dirname "$built"):}$PATH"
}
