# reboot.sh [KUBELET_UNIT API_SERVER_UNIT API_SERVER_PID KUBE_VIP_PID...]: reboots the machine.
# With arguments, it first leads the API's clients to the other control-plane nodes. In a plain reboot, etcd and the network end while
# load balancers still send requests here, and those requests hang.
# The unit of the API server is empty for a static pod. Nothing here outlasts the reboot.
# shellcheck shell=sh

# kopsrun gets its answer first.
sleep 1

stopped=
stop_unit() {
  systemctl is-active -q -- "$1" && systemctl stop --no-block -- "$1" && stopped="$stopped $1"
}

if [ $# -ge 3 ]; then
  kubelet_unit=$1 server_unit=$2 server_pid=$3
  shift 3

  # The kubelet would start its static pods again.
  stop_unit "$kubelet_unit"
  # A virtual IP may lead straight to this API server, so it moves first.
  stop_unit keepalived.service
  [ $# = 0 ] || kill "$@"
  sleep 2

  # It now refuses connections, and a load balancer can try another server at once. haproxy's default check needs six seconds to notice.
  if [ "$server_unit" ]; then stop_unit "$server_unit"; else kill "$server_pid"; fi
  sleep 8
fi

# shellcheck disable=SC2086 # names of units have no spaces
systemctl reboot || systemctl start -- $stopped
