# What `kopsrun patch` reads on a host. It follows the functions of the role os_packages, and one function is called at the end.
# $security is true or false; $restartable are patterns of the services that may be restarted.
# shellcheck shell=sh disable=SC2154

refresh() {
  # A source that doesn't answer must not look as if it had no updates.
  case $manager in apt) $apt -o APT::Update::Error-Mode=any update ;; dnf) $dnf makecache --refresh ;; esac >/dev/null
}

version() { # package
  case $manager in
    apt) dpkg-query -Wf '${db:Status-Status} ${Version}\n' "$1" 2>/dev/null | sed -n 's/^installed //p' ;;
    dnf) rpm -q --qf '= %{EVR}\n' "$1" | sed -n 's/^= //p' ;;
  esac | sort -V | tail -n 1
}

# "update NAME OLD NEW" for each.
updates() {
  there=$(for name in $named; do [ -z "$(version "$name")" ] || echo "$name"; done)
  [ -z "$named" ] || [ "$there" ] || return 0
  for name in $there; do echo "has $name"; done
  if [ "$manager" = apt ]; then
    # shellcheck disable=SC2086 # a list of packages
    if [ "$named" ]; then list=$($apt -s --allow-change-held-packages --only-upgrade install $there); else list=$($apt -s --with-new-pkgs upgrade); fi
    echo "$list" | sed -n 's/^Inst \([^ ]*\) \[\([^]]*\)\] (\([^ ]*\) .*/\1 \2 \3/p' | while read -r name old new; do
      ! $security || has_security_update "$name" "$old" || continue
      echo "update $name $old $new"
    done
  else
    # shellcheck disable=SC2046,SC2086 # an option or none, and a list of packages
    list=$($dnf check-update $(! $security || echo --security) ${named:+"$no_excludes"} $there) || [ $? = 100 ]
    echo "$list" | columns | while read -r name new; do echo "update $name $(version "$name" | grep . || echo none) $new"; done
  fi
}

# "NAME.ARCH VERSION" of `dnf check-update`. repoquery has a format, but knows no version locks. The table has headings and broken lines,
# which differ from one dnf to the next, so only the names of installed packages count, each with the word that follows it.
columns() {
  { rpm -qa --qf 'installed %{NAME}\n'; sed '/^Obsoleting/,$d' | tr -s ' ' '\n' | grep .; } |
    awk 'NF == 2 {known[$2]; next} package {print package, $1; package = ""; next} {name = $1} sub(/\.[^.]*$/, "", name) && name in known {package = $1}'
}

# The newest version may come from another source than the fix that it includes.
has_security_update() { # package, installed version
  for fixed in $(apt-cache madison "$1" | awk -F '|' '$3 ~ /security/ { print $2 }'); do
    ! dpkg --compare-versions "$fixed" gt "$2" || return 0
  done
  return 1
}

boot() {
  # Debian asks for a reboot only where unattended-upgrades is installed. This socket is as old as the boot.
  if [ -e /run/reboot-required ] || [ "$(find /boot -maxdepth 1 -name 'vmlinuz-*' -cnewer /run/systemd/notify 2>/dev/null)" ] ||
    { [ "$manager" = dnf ] && dnf -C needs-restarting -r 2>/dev/null | grep -q 'Reboot is required'; }; then echo reboot; fi
}

# "kept NAME" for updates that are held, or need a package removed.
kept() {
  [ "$named" ] || case $manager in
    apt) $apt -s --with-new-pkgs upgrade | sed -n '/kept back:/,/^[^ ]/{/^ /p}' ;;
    dnf) { $dnf check-update | columns; $dnf check-update "$no_excludes" --disableplugin=versionlock | columns; } | cut -d' ' -f1 | sort | uniq -u ;;
  esac | xargs -rn 1 echo kept
}

may_restart() { # unit
  set -f
  for pattern in $restartable; do
    # shellcheck disable=SC2254 # it is a pattern
    case $1 in $pattern | $pattern.service) ! systemctl show -p RefuseManualStop -p RefuseManualStart -- "$1" | grep -q yes; return ;; esac
  done
  return 1
}

# Services that use a program or library which was replaced. An unknown one may carry the network or disks, and gets it at the next boot.
sort_services() { # units
  for unit; do
    if may_restart "$unit"; then echo "restart $unit"; else echo "stale $unit"; fi
  done
}

# "fixed" or "open" for each pair. What isn't installed isn't affected.
# Epoch, version and release one by one: rpm before 4.16 takes them for one number.
rpm_is_at_least() {
  for part in 's/^[^:]*$/0/; s/:.*//' 's/.*://; s/-[^-]*$//' 's/^[^-]*$/0/; s/.*-//'; do
    order=$(rpm --eval "%{lua:print(rpm.vercmp('$(echo "$1" | sed "$part")', '$(echo "$2" | sed "$part")'))}")
    [ "$order" = 0 ] || break
  done
  [ "$order" -ge 0 ]
}

compare() { # package, version with the fix, ...
  while [ $# -gt 0 ]; do
    own=$(version "$1")
    # Of rpm's kernels the one that runs counts.
    case $manager:$1:$own in dnf:kernel:?* | dnf:kernel-core:?* | dnf:kernel-modules*:?*) own=$(uname -r); own=${own%.*} ;; esac
    if [ -z "$own" ]; then echo absent
    elif [ -z "$2" ]; then echo unfixed
    elif [ "$manager" = apt ] && dpkg --compare-versions "$own" ge "$2"; then echo fixed
    elif [ "$manager" = dnf ] && rpm_is_at_least "$own" "$2"; then echo fixed
    else echo open; fi
    shift 2
  done
}

changelogs() {
  case $manager in apt) zcat /usr/share/doc/*/changelog.Debian.gz 2>/dev/null ;; dnf) rpm -qa --changelog ;; esac | grep -aoE 'CVE-[0-9]+-[0-9]+' | sort -u
}
