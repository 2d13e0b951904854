# Says what some paths of a node are, and how its system is set up. Changes nothing. node_system.rs reads the output.
# Lists of words: $files, $programs (files or directories), $named (found in the runtime's settings), $commands and $tools (names), $keys
# (sysctls). $directories is where commands are looked for. $hashes: true or false.
# shellcheck shell=sh disable=SC2154,SC2086,SC1091,SC2016
export LC_ALL=C
paths='' binaries=''

# Sets $p. One release says /lib where the next says /usr/lib.
resolve() {
  p=$1
  case $p in *[!A-Za-z0-9/._@:+-]*) return 1 ;; esac
  [ -f "$p" ] || return
  top=${p#/}
  case $p in /bin/* | /sbin/* | /lib/*) [ ! -L "/${top%%/*}" ] || p=/usr$p ;; esac
  if [ -L "$p" ]; then
    link=$p p=$(readlink -f "$p")
    echo "link $link $p"
  fi
  paths="$paths $p ${p#/usr}"
}
add_file() { ! resolve "$1" || echo "file $p"; }
add_programs() { for one in "$1" "$1"/*; do ! resolve "$one" || binaries="$binaries $p"; done; }

for f in $files; do if [ -d "$f" ]; then echo "file $f"; else add_file "$f"; fi; done
for f in $programs; do add_programs "$f"; done
for f in $named; do
  if [ -d "$f" ]; then
    case $f in /etc/?*) echo "file $f" ;; */cni | */cni/bin) add_programs "$f" ;; esac
  elif [ -x "$f" ]; then add_programs "$f"; else add_file "$f"; fi
done
for name in $commands; do
  for d in $directories; do [ ! -f "$d/$name" ] || { add_programs "$d/$name"; break; }; done
done
for name in $tools; do
  p=$(command -v "$name") && p=$(readlink -f "$p") && paths="$paths $p ${p#/usr}" && echo "tool $name $p"
done
[ ! -L /etc/kubernetes/pki ] || echo "link /etc/kubernetes/pki $(readlink -f /etc/kubernetes/pki)"

binaries=$(printf '%s\n' $binaries | sort -u)
[ -z "$binaries" ] || stat -c 'program %n %s' $binaries
# coreutils takes six times as long as OpenSSL.
[ -z "$binaries" ] || ! $hashes || { openssl sha256 -r $binaries || sha256sum $binaries; } | sed 's/^/sha256 /; s/\*//'

paths="$paths $(echo /etc/sysctl.d/*.conf)"
if [ -e /etc/debian_version ]; then
  echo manager apt
  owned=$(dpkg-query -S $paths | sed -n 's/^\([^ :,]*\)[^ ]*: /\1 /p')
  echo "$owned" | sed 's/^/owner /'
  echo "$owned" | cut -d' ' -f1 | sort -u | xargs -r dpkg-query -W -f 'package ${Package} ${Version} ${db:Status-Want} ${Maintainer}\n' |
    sed -E 's/^(([^ ]+ ){4}).*[@.](debian\.(org|net)|ubuntu\.com).*/\1distribution/'
elif vendor=$(rpm -q --qf '%{VENDOR}' rpm); then
  echo manager dnf
  for p in $paths; do rpm -qf --qf "owner %{NAME} $p\npackage %{NAME} %{VERSION}-%{RELEASE} install %{VENDOR}\n" "$p"; done |
    sed "s| install $vendor\$| install distribution|"
fi 2>/dev/null
(. /etc/os-release && echo "release $ID ${VERSION_ID:-}")
echo "architecture $(uname -m)"
echo "selinux $(cat /sys/fs/selinux/enforce 2>/dev/null)"

# In the order in which systemd-sysctl applies them.
settings=$(grep -Hs '^[[:space:]]*[a-z-]' /etc/sysctl.d/*.conf | sed 's/^/sysctl /; s/:/ /; s/=/ /')
echo "$settings"
for key in $({ echo "$settings" | awk '{print $3}'; echo "$keys"; } | tr . /); do set -- "$@" "/proc/sys/${key#-}"; done
[ $# = 0 ] || grep -Hs '' "$@" | sed 's|^/proc/sys/|live |; s/:/ /'
grep -hs '^[a-z0-9]' /etc/modules-load.d/*.conf | tr - _ | while read -r name _; do
  if [ -d "/sys/module/$name" ]; then echo "module $name loaded"; else echo "module $name"; fi
done
exit 0
