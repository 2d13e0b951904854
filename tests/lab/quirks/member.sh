# Prints what is wrong with this host's member, by the kernel's account. Set before: data, wal, number, address, others (a pattern of
# the other members' names and addresses), and the function holds.

started_with() { tr '\0' '\n' <"/proc/$pid/cmdline" | grep -qF -e "$1"; }

has_open() { # process, files
  process=$1
  shift
  for open in "/proc/$process/fd"/*; do
    for file; do [ ! "$open" -ef "$file" ] || return 0; done
  done
  return 1
}

pid=
for one in $(pgrep -x etcd); do ! has_open "$one" "$data/member/snap/db" || pid=$one; done
[ -n "$pid" ] || { echo "no etcd has $data/member/snap/db open"; exit 0; }
has_open "$pid" "$wal"/*.wal || echo "etcd's log isn't in $wal"
holds >/dev/null 2>&1 || echo "the row's condition doesn't hold"

if grep -q kubepods "/proc/$pid/cgroup"; then
  systemctl -q is-active kubelet || echo "the kubelet doesn't run"
else
  unit=etcd
  [ ! -e /etc/systemd/system/etcd-member.service ] || unit=etcd-member
  systemctl -q is-active $unit || echo "$unit.service isn't active"
  systemctl -q is-enabled $unit || echo "$unit.service won't start after a reboot"
  [ "$(systemctl show -p NeedDaemonReload --value $unit)" = no ] || echo "$unit.service differs from its files"
fi

grep -IHswE "$others" /etc/etcd*.env /etc/etcd/etcd.conf /etc/etcd/etcd.yml /etc/default/etcd* /etc/kubernetes/manifests/etcd.yaml \
  /etc/systemd/system/etcd*.service /etc/systemd/system/etcd*.d/* /usr/lib/systemd/system/etcd*.service /usr/local/bin/etcd \
  /usr/local/bin/etcd-events /usr/local/sbin/start-etcd | grep -vi 'initial.cluster[=: ]' | sed 's/^/another member is named in /'
