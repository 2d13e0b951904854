# One host: its disk, its power switch, and its end.

host_dir() { echo "$STATE/hosts/$1"; }

make_lab() {
  image
  locked "$STATE/lock" make_lab_locked
}

make_lab_locked() {
  mkdir -p "$STATE/hosts"
  [ -s "$STATE/image" ] || image_dir >"$STATE/image"
  make_client_key
  network_up
}

# Where cgroups for the processes of a host are made: the unified hierarchy, and before it those of version 1 where both are mounted.
cgroup_roots() {
  local root
  if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    echo /sys/fs/cgroup
  else
    for root in $(awk '$3 == "cgroup" { print $2 }' /proc/mounts) /sys/fs/cgroup/unified; do echo "$root"; done
  fi
}

cgroup_of() { # the unified one, which can freeze
  local root
  for root in $(cgroup_roots); do :; done
  echo "$root/kopsrun-lab/$LAB/$1"
}

# The process of `lab _boot`, unless it ended. A zombie counts as ended: process 1 of a small machine may reap late.
running() {
  local pid state
  { read -r pid <"$STATE/hosts/$1/pid" && read -r state <"/proc/$pid/stat"; } 2>/dev/null || return 1
  [[ ${state##*) } != Z* ]] && grep -qs "kopsrun-lab/$LAB/$1" "/proc/$pid/cgroup"
}

# Process 1 of the host, seen from outside. To look for it among all processes takes longer than most commands, so it is noted down.
leader() {
  local dir pid child found
  dir=$(host_dir "$1")
  read -r pid <"$dir/pid" || return 1
  if read -r found <"$dir/leader" && child=$(parent "$found") && [ "$(parent "$child")" = "$pid" ]; then
    echo "$found"
    return
  fi 2>/dev/null
  for child in $(pgrep -P "$pid"); do
    if [ "$(cat "/proc/$child/comm" 2>/dev/null)" = systemd-nspawn ]; then
      pgrep -P "$child" | tail -1 | tee "$dir/leader"
      return
    fi
  done
}

parent() {
  local stat
  read -r stat <"/proc/$1/stat" || return 1
  stat=${stat##*) }
  stat=${stat#* }
  echo "${stat%% *}"
}

make_disk() {
  local host=$1 dir
  dir=$(host_dir "$host")
  [ ! -e "$dir/up" ] || return 0
  mkdir -p "$dir/root" "$dir/containers"
  [ -e "$dir/template" ] || choose_system "$host"
  [ ! -e "$STATE/kubernetes" ] || give_images "$host"
  if [ -n "${LAB_DISK:-}" ]; then
    mkdir -p "$dir/disk"
    mount -t tmpfs -o "size=$LAB_DISK" lab-disk "$dir/disk"
    mkdir "$dir/disk/up" "$dir/disk/work"
    ln -sfn disk/work "$dir/work"
    ln -sfn disk/up "$dir/up"
  else
    mkdir -p "$dir/work" "$dir/up"
  fi
  mount_disk "$host"
  [ -e "$dir/template" ] || seed "$host"
}

# A host keeps its system, also on a new disk, until another is named.
choose_system() {
  case ${LAB_SYSTEM:-} in
    "") ;;
    default) rm -f "$(host_dir "$1")/image" ;;
    *) image_dir "$LAB_SYSTEM" >"$(host_dir "$1")/image" ;;
  esac
}

# Whether its system comes without anything for containers.
is_bare() { [ -e "$STATE/hosts/$1/image" ]; }

mount_disk() {
  local dir below
  dir=$(host_dir "$1")
  if is_bare "$1"; then below=$(<"$dir/image"); else below=$(<"$STATE/image"); fi
  [ ! -e "$dir/template" ] || below=$(cat "$dir/template"):$below
  ! mountpoint -q "$dir/root" || return 0
  # volatile: nobody waits for the real disk, which all hosts share. A host that loses its power keeps what it has written anyway.
  rm -rf "$dir/work/work/incompat"
  mount -t overlay "lab-$1" -o "volatile,lowerdir=$below,upperdir=$dir/up,workdir=$dir/work" "$dir/root"
}

# What differs from host to host.
seed() {
  local host=$1 root user
  root=$(host_dir "$host")/root
  echo "$host" >"$root/etc/hostname"
  { echo "127.0.0.1 localhost $host"; awk '{print $3, $1}' "$STATE/mirrors"; } >"$root/etc/hosts"
  ssh-keygen -q -t ed25519 -N '' -f "$root/etc/ssh/ssh_host_ed25519_key" -C "$host"
  # Clusters on empty machines have a network add-on, and a CoreDNS that doesn't start without another server to ask.
  if is_bare "$host" && [ -e "$STATE/sources" ]; then echo "nameserver $NET.1" >"$root/etc/resolv.conf"; else pod_network "$host" "$root"; fi
  [ ! -e "$STATE/packages" ] || trust_repository "$host"
  install -d -m 700 "$root/root/.ssh"
  install -m 600 "$STATE/id.pub" "$root/root/.ssh/authorized_keys"
  for user in ops opspw; do
    install -d -m 700 -o "$(stat -c %u "$root/home/$user")" -g "$(stat -c %g "$root/home/$user")" "$root/home/$user/.ssh"
    install -m 600 -o "$(stat -c %u "$root/home/$user")" -g "$(stat -c %g "$root/home/$user")" "$STATE/id.pub" "$root/home/$user/.ssh/authorized_keys"
  done
  [ ! -e "$STATE/without-logind" ] || switch_logind_off "$root"
  # A machine that replaces another isn't known: what speaks for its key is the one who replaced it.
  [ -e "$(host_dir "$host")/known" ] || remember_key "$host"
}

# A stand-in for what a network add-on writes on each node.
pod_network() { # host, root
  install -d "$2/etc/cni/net.d"
  printf '{"cniVersion": "1.0.0", "name": "lab", "plugins": [{"type": "ptp", "ipam": {"type": "host-local", "subnet": "%s",
    "routes": [{"dst": "0.0.0.0/0"}]}}]}\n' "$(pods_of "$1")" >"$2/etc/cni/net.d/lab.conflist"
}

# Each login would start a systemd of its own.
switch_logind_off() { # root
  ln -sfn /dev/null "$1/etc/systemd/system/systemd-logind.service"
  sed -i /pam_systemd/d "$1/etc/pam.d/common-session"
}

power_on() {
  local host=$1 dir
  dir=$(host_dir "$host")
  ! running "$host" || return 0
  make_disk "$host"
  mount_disk "$host"
  locked "$STATE/lock" wire "$host"
  # A session of its own: Ctrl-C in the terminal is no power loss.
  setsid "$HERE/lab" _boot "$host" </dev/null >>"$dir/log" 2>&1 9>&- &
  echo $! >"$dir/pid"
  disown
  local i
  for i in $(seq 100); do
    ! running "$host" || return 0
    sleep 0.02
  done
}

join_cgroups() { # host
  local host=$1 root roots file
  mapfile -t roots < <(cgroup_roots)
  mkdir -p "${roots[@]/%//kopsrun-lab}"
  for root in "${roots[@]}"; do
    # Its cgroups have no processors and no memory until somebody says which.
    [ ! -e "$root/cpuset.cpus" ] || for file in cpus mems; do echo "$(<"$root/cpuset.$file")" >"$root/kopsrun-lab/cpuset.$file"; done
    [ ! -e "$root/cgroup.clone_children" ] || echo 1 >"$root/kopsrun-lab/cgroup.clone_children"
    # Twice what any one process beside them gets of the processors: with more, tests that have no hosts run into their limits.
    [ ! -e "$root/kopsrun-lab/cpu.shares" ] || echo 2048 >"$root/kopsrun-lab/cpu.shares"
    [ ! -e "$root/kopsrun-lab/cpu.weight" ] || echo 200 >"$root/kopsrun-lab/cpu.weight"
  done
  mkdir -p "${roots[@]/%//kopsrun-lab/$LAB/$host}"
  for root in "${roots[@]}"; do echo $$ >"$root/kopsrun-lab/$LAB/$host/cgroup.procs"; done
}

# Runs as the host's power supply, in its cgroup: ends when the host is off; a reboot from inside starts it again.
boot() {
  local host=$1 roots code dir
  dir=$(host_dir "$host")
  mapfile -t roots < <(cgroup_roots)
  join_cgroups "$host"
  # Timers of a host may be 5 ms late, so that they fire together: a cluster at rest switches a third as often between its threads.
  echo 5000000 >"/proc/$$/timerslack_ns"
  while :; do
    code=0
    # The network outlives the machine. The rules of its last kube-proxy would hide that the next one doesn't work.
    nsenter --net="/run/netns/$(host_netns "$host")" nft flush ruleset
    # shellcheck disable=SC2046
    SYSTEMD_NSPAWN_LOCK=0 SYSTEMD_NSPAWN_API_VFS_WRITABLE=network systemd-nspawn --quiet --boot --directory="$dir/root" \
      --machine="$host" --hostname="$host" --register=no --keep-unit --network-namespace-path="/run/netns/$(host_netns "$host")" \
      --resolv-conf=off --timezone=off --link-journal=no --capability=CAP_NET_ADMIN --console=pipe \
      --bind="$dir/containers:/var/lib/containerd" --system-call-filter="@keyring bpf" \
      $(cat "$dir/nspawn.args" 2>/dev/null || true) || code=$?
    [ "$code" = 133 ] || exit "$code"
    # A kubelet would look for the container of each cgroup that is left, for seconds, before it starts any.
    find "${roots[@]/%//kopsrun-lab/$LAB/$host}" -depth -type d -path '*/kubepods*' -delete 2>/dev/null || true
  done
}

# Waits until the host is off, then removes its cgroups.
gone() {
  local i
  for i in $(seq 200); do
    if ! running "$1"; then
      sweep_cgroups "$1"
      rm -f "$(host_dir "$1")/pid"
      return 0
    fi
    sleep 0.05
  done
  return 1
}

# Whatever still runs in the cgroups of a host (or, without a name, of the lab), also after a crash of the lab's own tools.
sweep_cgroups() {
  local root tree trees=() pid i
  for root in $(cgroup_roots); do
    tree=$root/kopsrun-lab/$LAB${1:+/$1}
    [ ! -d "$tree" ] || trees+=("$tree")
    [ ! -e "$tree/cgroup.freeze" ] || echo 0 >"$tree/cgroup.freeze"
  done
  [ ${#trees[@]} -gt 0 ] || return 0
  for pid in $(find "${trees[@]}" -name cgroup.procs -exec cat {} + 2>/dev/null); do
    [ "$pid" = $$ ] || kill -KILL "$pid" 2>/dev/null || true
  done
  for i in $(seq 40); do
    find "${trees[@]}" -depth -type d -delete 2>/dev/null || true
    for tree in "${trees[@]}"; do [ ! -d "$tree" ] || { sleep 0.05; continue 2; }; done
    break
  done
}

power_loss() {
  local pid
  running "$1" || { gone "$1"; return 0; }
  thaw "$1"
  if pid=$(leader "$1") && [ -n "$pid" ]; then
    kill -KILL "$pid" 2>/dev/null || true
    ! gone "$1" || return 0
  fi
  sweep_cgroups "$1"
  gone "$1" || die "$1 can't be switched off"
}

power_off() {
  local pid
  running "$1" || return 0
  pid=$(leader "$1") && kill -s RTMIN+4 "$pid" && gone "$1" || power_loss "$1"
}

reboot() {
  local pid
  running "$1" && pid=$(leader "$1") || die "$1 is off"
  kill -s RTMIN+5 "$pid"
}

unmount() {
  ! mountpoint -q "$1" || umount "$1" 2>/dev/null || umount -l "$1"
}

wipe() {
  local dir
  [ -d "$(host_dir "$1")" ] || return 0
  dir=$(host_dir "$1")
  power_loss "$1"
  unmount "$dir/root"
  unmount "$dir/disk"
  rm -rf --one-file-system "$dir/up" "$dir/work" "$dir/disk" "$dir/containers" "$dir/template"
}

remove() {
  wipe "$1"
  unwire "$1"
  rm -rf --one-file-system "$(host_dir "$1")"
}

freeze() { echo 1 >"$(cgroup_of "$1")/cgroup.freeze" || die "$1 is off"; }
thaw() { [ ! -e "$(cgroup_of "$1")/cgroup.freeze" ] || echo 0 >"$(cgroup_of "$1")/cgroup.freeze"; }

wait_ssh() {
  local host=$1 i
  for i in $(seq "${LAB_WAIT:-600}"); do
    # shellcheck disable=SC2016
    ! nsenter --net="/run/netns/$NETNS" timeout 1 bash -c \
      'exec 3<>"/dev/tcp/$0/22"; read -t1 -r line <&3; [[ $line == SSH-* ]]' "$(address "$host")" 2>/dev/null || return 0
    running "$host" || die "$host died: $(tail -3 "$(host_dir "$host")/log")"
    sleep 0.05
  done
  die "$host: SSH doesn't answer; see $(host_dir "$host")/log"
}

enter_shell() {
  [ $# -gt 0 ] || die "usage: lab sh HOST [COMMAND]"
  local host=$1 pid
  shift
  need_known "$host"
  running "$host" && pid=$(leader "$host") || die "$host is off"
  [ $# -gt 0 ] || set -- bash
  exec nsenter -t "$pid" -a "$@"
}

status() {
  local host state
  for host in $(hosts); do
    state=off
    ! running "$host" || state=on
    [ "$state" = off ] || [ "$(cat "$(cgroup_of "$host")/cgroup.freeze" 2>/dev/null)" != 1 ] || state=frozen
    [ "$state" != on ] || ip -n "$NETNS" link show "$(cable "$host")" 2>/dev/null | grep -q 'state UP' || state="on, cable pulled"
    printf '%-12s %-14s %s\n' "$host" "$(address "$host")" "$state"
  done
}

# Hosts nobody has: several may ask at the same time.
fresh() {
  [[ ${1:-} =~ ^[1-9][0-9]*$ ]] || die "usage: lab fresh N"
  make_lab
  locked "$STATE/lock" reserve "$1"
  # shellcheck disable=SC2086
  { each power_on $RESERVED; each wait_ssh $RESERVED; }
  echo "$RESERVED"
}

reserve() {
  local i
  RESERVED=
  for ((i = 1; i <= 240 && $(wc -w <<<"$RESERVED") < $1; i++)); do
    ! mkdir "$STATE/hosts/h$i" 2>/dev/null || RESERVED="${RESERVED:+$RESERVED }h$i"
  done
  [ "$(wc -w <<<"$RESERVED")" = "$1" ] || die "lab $LAB has no $1 free hosts"
}

# Removes the lab, also one that was left half-made.
down() {
  local host mount ns
  # All at once: those that are left would work hard to find the others.
  [ ! -e "$(cgroup_of "")/cgroup.kill" ] || echo 1 >"$(cgroup_of "")/cgroup.kill"
  for host in $(hosts); do remove "$host"; done
  sweep_cgroups
  # Mounts and networks of hosts whose directories are gone.
  for mount in $(awk -v under="$STATE/" 'index($2, under) == 1 {print $2}' /proc/mounts | sort -r); do umount -l "$mount"; done
  for ns in /run/netns/"$NETNS".*; do
    [ ! -e "$ns" ] || ip netns del "$(basename "$ns")"
  done
  network_down
  rm -rf --one-file-system "$STATE"
}

down_all() { # those whose names begin with $1
  local dir
  for dir in "$LABS/$1"*/; do
    [ ! -d "$dir" ] || LAB=$(basename "$dir") "$HERE/lab" down
  done
}
