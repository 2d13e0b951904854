# What apt would do. `upgrade`, `patch` and `doctor` share these functions; step files get them as `kopsrun_apt_functions`.
# shellcheck shell=sh

# "NAME NEW OLD" for each package that the output of `apt-get -s` installs. A new package has no OLD.
list_installs() {
  sed -n 's/^Inst \([^ ]*\) \(\[\([^]]*\)\] \)\{0,1\}(\([^ ]*\) .*/\1 \4 \3/p'
}

# The files with a pin of 1000 or more. Only such a pin makes apt replace a package with an older version.
list_strong_pins() {
  grep -lsiE '^Pin-Priority: *[0-9]{4}' /etc/apt/preferences /etc/apt/preferences.d/* || true
}

# The packages that `apt-get upgrade` would replace with an older version.
list_downgrades() {
  [ "$(list_strong_pins)" ] || return 0
  LC_ALL=C apt-get -s upgrade | list_installs | while read -r name new old; do
    dpkg --compare-versions "$new" ge "$old" || echo "$name"
  done
}

require_kib() { # directory, KiB
  free=$(df -Pk "$1" | awk 'END {print $4}')
  [ "$free" -ge "$2" ] && return
  echo "$1 has $((free / 1024)) MiB free, and the packages need $(($2 / 1024 + 1)) MiB there" >&2
  return 1
}

# Fails if a disk would fill up. dpkg doesn't check that, and stops in the middle of a package.
require_room() { # arguments of apt-get
  coming=$(LC_ALL=C apt-get -s "$@" | list_installs | awk '{print $1 "=" $2}')
  [ "$coming" ] || return 0

  # dpkg unpacks one package at a time beside its old files. Its own records need some room too.
  # shellcheck disable=SC2016,SC2086 # a format of dpkg, and a list of packages
  needed=$({ dpkg-query -Wf 'old ${Package} ${Installed-Size}\n'; apt-cache show $coming; } | awk '
    /^old / {old[$2] = $3}
    /^Package: / {name = $2}
    /^Installed-Size: / && !seen[name]++ {if ($2 > old[name]) more += $2 - old[name]; if (old[name] && $2 > largest) largest = $2}
    END {print more + largest + 20480}')
  require_kib /usr "$needed" || return

  # A kernel's initial RAM disk is built afterwards, and is in no package's size.
  case $coming in *linux-image-*)
    [ ! -d /boot ] || require_kib /boot "$(du -k /boot/vmlinuz-* /boot/initrd.img-* 2>/dev/null | sort -rn | awk '
      /vmlinuz/ && !kernel++ || /initrd/ && !disk++ {sum += $1} END {print sum + 0}')"
  esac
}
