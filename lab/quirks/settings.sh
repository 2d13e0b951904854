# Where a member's settings are now, whatever quirks came before; how they are read and changed; how the member stops and starts.
# A setting is called as its flag is, without the dashes.

MANIFEST=/etc/kubernetes/manifests/etcd.yaml
# Where the manifest waits while its pod is stopped.
MANIFEST_ASIDE=/etc/kubernetes/etcd.yaml

root_of() { echo "$STATE/hosts/$1/root"; }

# The first of these files that the host has, as this machine sees it.
first_file() { # host, paths
  local file
  for file in "${@:2}"; do
    [ ! -f "$STATE/hosts/$1/root$file" ] || { echo "$STATE/hosts/$1/root$file"; return; }
  done
  return 1
}

manifest_of() { first_file "$1" $MANIFEST $MANIFEST_ASIDE ${MANIFEST%.yaml}.manifest /etc/kubelet.d/etcd.yaml; }
unit_of() { first_file "$1" {/etc,/usr/lib}/systemd/system/{etcd-member,etcd}.service; }
is_pod() { manifest_of "$1" >/dev/null; }

# "FORM FILE": pod, yaml, flags or environment.
settings_place() {
  local file
  if file=$(manifest_of "$1"); then
    echo "pod $file"
  elif file=$(first_file "$1" /etc/etcd/etcd.yml); then
    echo "yaml $file"
  elif file=$(unit_of "$1") && grep -q '^  --advertise-client-urls' "$file"; then
    echo "flags $file"
  elif file=$(first_file "$1" /etc/etcd/etcd.conf /etc/etcd.env /etc/default/etcd); then
    echo "environment $file"
  fi
}

# Lines of "name=value".
settings() {
  local form file
  read -r form file <<<"$(settings_place "$1")"
  case $form in
    pod) sed -n 's/^ *- ["'\'']\?--\([^"'\'']*\).*/\1/p' "$file" ;;
    flags) sed -n 's/ \\$//; s/^  --\([a-z0-9-]*\)[= ]/\1=/p' "$file" ;;
    environment) sed -n 's/["'\'']//g; s/^ETCD_\([A-Z0-9_]*\)=/\L\1\E=/p' "$file" | sed ':a; s/^\([^=]*\)_/\1-/; ta' ;;
    yaml) tr -d "\"'" <"$file" | awk '/^[a-z]/ { prefix = "" } /^peer-transport/ { prefix = "peer-" } NF == 2 { sub(/:$/, "", $1); print prefix $1 "=" $2 }' ;;
  esac
}

setting() { settings "$1" | sed -n "s/^$2=//p"; } # host, name

# change_settings HOST NAME=VALUE...: an empty value removes the setting.
change_settings() {
  local host=$1 form file pair name variable quote= all
  shift
  read -r form file <<<"$(settings_place "$host")"
  [[ $file != *.conf ]] || quote='"'
  for pair; do
    name=${pair%%=*}
    case $form in
      pod)
        sed -i "/^    - --$name=/d" "$file"
        [ -z "${pair#*=}" ] || sed -i "0,/^    - --/s||    - --$pair\n&|" "$file"
        ;;
      environment)
        variable=ETCD_${name^^}
        variable=${variable//-/_}
        if [ -z "${pair#*=}" ]; then
          sed -i "/^$variable=/d" "$file"
        elif grep -q "^$variable=" "$file"; then
          sed -i "s|^$variable=.*|$variable=$quote${pair#*=}$quote|" "$file"
        else
          echo "$variable=$quote${pair#*=}$quote" >>"$file"
        fi
        ;;
      yaml | flags)
        all=$(settings "$host" | grep -v "^$name="; [ -z "${pair#*=}" ] || echo "$pair")
        "write_$form" "$file" <<<"$all"
        ;;
      *) die "$host has no settings of etcd" ;;
    esac
  done
}

# Guides write a space between a flag and its value; Go allows none before true or false.
write_flags() { # unit; settings on standard input
  local flags
  flags=$(sed -E 's/=True$/=true/; s/=False$/=false/; /=(true|false)$/!s/=/ /; s/^/  --/; $!s/$/ \\/')
  FLAGS=$flags awk '/^  --/ { next } /^ExecStart=/ { print $1 " \\"; print ENVIRON["FLAGS"]; next } 1' "$1" >"$1.new"
  mv "$1.new" "$1"
}

write_yaml() { # file; settings on standard input
  local all tls='(cert-file|key-file|trusted-ca-file|client-cert-auth)'
  # The file takes no duration with a unit.
  all=$(sed -E "/^experimental-watch-progress/d; s/=True\$/=true/; s/=False\$/=false/; s/^(proxy|auto-compaction-retention)=(.*)/\1='\2'/; s/=/: /")
  {
    grep -Ev "^(peer-)?$tls:" <<<"$all"
    if grep -Eq "^$tls:" <<<"$all"; then
      echo client-transport-security:
      sed -En "s/^$tls:/  &/p" <<<"$all"
      echo peer-transport-security:
      sed -En "s/^peer-($tls:)/  \1/p" <<<"$all"
    fi
  } >"$1"
}

need_form() { # forms, hosts
  local host place
  for host in "${@:2}"; do
    place=$(settings_place "$host")
    [[ -n $place && " $1 " == *" ${place%% *} "* ]] || die "this quirk needs settings of the form '$1'; $host has '${place%% *}'"
  done
}

need_service() { need_form "environment flags yaml" "$@"; }

need_without() { # quirks, hosts
  local name host
  for name in $1; do
    for host in "${@:2}"; do ! has_quirk "$name" "$host" || die "this quirk can't follow $name, which $host has"; done
  done
}

# etcd reaches this directory of the host, also from a container or a hardened unit.
share_with_etcd() { # host, directory
  local file name=${2//\//-}
  if file=$(manifest_of "$1"); then
    sed -i "s|^    volumeMounts:|&\n    - mountPath: $2\n      name: host$name|
      s|^  volumes:|&\n  - hostPath:\n      path: $2\n      type: DirectoryOrCreate\n    name: host$name|" "$file"
  elif has_quirk docker "$1"; then
    sed -i "s|^  --name=|  -v $2:$2:rw \\\\\n&|" "$(root_of "$1")/usr/local/bin/etcd"
  elif has_quirk hardened-unit "$1"; then
    sed -i "s|^ReadWritePaths=.*|& $2|" "$(unit_of "$1")"
    inside "$1" chown -R etcd:etcd "$2"
  fi
}

# at_once FUNCTION HOST...
at_once() {
  local host pids= pid
  for host in "${@:2}"; do "$1" "$host" & pids="$pids $!"; done
  for pid in $pids; do wait "$pid" || die "$1 has failed on one of ${*:2}"; done
}

# Killed: members that stop together would each wait for seconds to hand the leadership to another.
stop_member() {
  local unit
  if is_pod "$1"; then
    inside "$1" sh -c "mv $MANIFEST $MANIFEST_ASIDE; while pgrep -x etcd >/dev/null; do sleep 0.1; done"
  elif has_quirk docker "$1"; then
    # The container would outlive a client that is killed.
    inside "$1" systemctl stop etcd
  else
    unit=$(unit_of "$1")
    inside "$1" sh -c "systemctl kill -s KILL ${unit##*/}; systemctl stop ${unit##*/}"
  fi
}

start_member() {
  local unit
  if is_pod "$1"; then
    inside "$1" mv $MANIFEST_ASIDE $MANIFEST
  else
    unit=$(unit_of "$1")
    inside "$1" sh -c "systemctl daemon-reload && systemctl reenable -q ${unit##*/} && systemctl start --no-block ${unit##*/}"
  fi
}

# while_stopped FUNCTION HOST...: the function changes each host while none of these members runs.
while_stopped() {
  need_without "manifest-copy manifest-name pod-path" "${@:2}"
  at_once stop_member "${@:2}"
  each "$@"
  at_once start_member "${@:2}"
}
