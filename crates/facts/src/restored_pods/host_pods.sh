# Prints the containers, the pod addresses and the volumes of a host. It needs no client of a container runtime.
groups=/sys/fs/cgroup
[ ! -d $groups/pids/ ] || groups=$groups/pids
# Containers come and go meanwhile, so errors of find are no failure.
find $groups/ -type d -path '*kubepods*' 2>/dev/null | grep -E '[0-9a-f]{64}[^/]*$' | sed 's/^/cgroup /'

# Every runtime keeps the answer of the CNI plugin. The pod's annotations are cut out: they may be large or secret.
for file in /var/lib/cni/results/*-eth0 /var/lib/cni/cache/results/*-eth0; do
  [ ! -f "$file" ] || printf 'cni %s\n' "$(sed 's/"capabilityArgs":.*,"result":/"result":/' "$file" 2>/dev/null)"
done

ip -o address show scope global 2>/dev/null | awk '$2 ~ /^(cni0|cbr0|kube-bridge)$/ { print "bridge", $4 }'
awk '$2 ~ /\/kubernetes\.io[~\/]/ { print "mount", $1, $2 }' /proc/mounts
