# change.sh VERB RUN: changes files so that the node gets the old ones back, also without kopsrun and after a reboot.
# For the file with the number N, $dir has N.path, N.new unless it is removed, and N.old unless it is new.
# shellcheck shell=sh disable=SC2154
set -eu
dir=/var/lib/kopsrun/change
unit=kopsrun-revert
# Whoever can open the lock can hold it, and with it the timer that reverts.
(umask 077 && : >>$dir.lock)
chmod 600 $dir.lock
exec 9>$dir.lock
flock 9

is_ours() { [ "$(cat $dir/run 2>/dev/null)" = "$1" ]; }

require_ours() {
  is_ours "$1" || { echo "the node has put its old files back, because it has not heard from kopsrun for half a minute" >&2; exit 1; }
}

restart_units() { # units, files with their state
  for name in $1; do
    [ -z "$2" ] || systemctl stop "$name"
    for file in $2; do rm -f "$file"; done
    systemctl reset-failed "$name"
    systemctl restart "$name"
  done
}

read_kubelet_start() { systemctl show --value -p InvocationID kubelet.service; }

# A kubelet that has seen no API server since its start removes no pod, so the old pod would wait for the failed one for ever.
restart_kubelet_if_new() {
  [ "$(read_kubelet_start)" = "$(cat $dir/kubelet)" ] || grep -q kubelet $dir/units || systemctl try-restart kubelet.service
}

# The timer goes last, so that it finishes this if the node dies meanwhile.
finish() {
  rm -f $dir/run
  sync /var/lib/kopsrun $dir 2>/dev/null || :
  rm -rf $dir
  systemctl stop $unit.timer 2>/dev/null || :
  rm -f /etc/systemd/system/$unit.service /etc/systemd/system/$unit.timer /etc/systemd/system/timers.target.wants/$unit.timer
  systemctl daemon-reload
}

# A file that somebody else has changed since stays as it is.
revert() {
  for entry in "$dir"/*.path; do
    if [ ! -e $dir/run ] || [ ! -e "$entry" ]; then break; fi
    number=${entry%.path} path=$(cat "$entry")
    if [ -e "$number.new" ]; then cmp -s "$number.new" "$path" || continue; else [ ! -e "$path" ] || continue; fi
    if [ -e "$number.old" ]; then copy_whole "$number.old" "$path"; else rm -f "$path"; fi
    echo "put back $path"
  done
  [ ! -e $dir/run ] || restart_kubelet_if_new
  [ ! -e $dir/run ] || restart_units "$(cat $dir/units)" "$(cat $dir/state)"
  finish
}

case $1 in
  begin)
    [ ! -e $dir/run ] || { echo "another change of this node's settings has not ended yet" >&2; exit 1; }
    rm -rf $dir
    mkdir -m 700 $dir
    touch $dir/alive $dir/units $dir/state
    read_kubelet_start >$dir/kubelet
    printf '[Unit]\nDescription=Put back the files of an abandoned change by kopsrun\n[Service]\nType=oneshot\nExecStart=/bin/sh %s check\n' \
      $dir.sh >/etc/systemd/system/$unit.service
    printf '[Timer]\nOnActiveSec=30\nOnUnitActiveSec=30\nAccuracySec=1\n[Install]\nWantedBy=timers.target\n' >/etc/systemd/system/$unit.timer
    systemctl --quiet enable $unit.timer
    systemctl restart $unit.timer
    echo "$2" >$dir/run
    sync $dir.sh $dir/* $dir /etc/systemd/system/$unit.* /etc/systemd/system/timers.target.wants
    ;;
  install)
    require_ours "$2"
    echo "$units" >>$dir/units
    echo "$state_files" >>$dir/state
    while read -r number path; do
      [ ! -e "$path" ] || copy_whole "$path" "$dir/$number.old"
      echo "$path" >"$dir/$number.path"
      sync $dir/* $dir
      mkdir -p "${path%/*}"
      if [ -e "$dir/$number.new" ]; then copy_whole "$dir/$number.new" "$path"; else rm -f "$path"; fi
    done
    restart_units "$units" "$state_files"
    ;;
  commit)
    require_ours "$2"
    finish
    ;;
  revert) ! is_ours "$2" || revert ;;
  check) rm $dir/alive 2>/dev/null || revert ;;
esac
