# What `kopsrun patch` reads on a host. It follows apt_functions.sh and the functions of the role os_packages, and one function is called at the end.
# $security is true or false; $restartable are patterns of the services that may be restarted.
# shellcheck shell=sh disable=SC2154

# A source that doesn't answer must not look as if it had no updates.
update_lists() { # options
  case $manager in apt) $apt -o APT::Update::Error-Mode=any "$@" update ;; dnf) $dnf "$@" makecache --refresh ;; esac >/dev/null
}

# apt's files, or dnf's ids.
list_sources() {
  case $manager in
    apt) find /etc/apt/sources.list /etc/apt/sources.list.d -maxdepth 1 -name '*.list' -o -name '*.sources' 2>/dev/null | grep -xE '[A-Za-z0-9_./-]+' | sort ;;
    dnf) $dnf repolist --enabled | awk '$1 != "repo" {print $1}' ;;
  esac
}

only_source() { # source
  case $manager in
    apt) echo "-o Dir::Etc::SourceList=$1 -o Dir::Etc::SourceParts=- -o APT::Get::List-Cleanup=0 -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache=" ;;
    dnf) echo "--repo=$1" ;;
  esac
}

# The installed packages that a broken source had when it last worked, or "unknown".
list_offered() { # source
  if [ "$manager" = dnf ]; then
    case $1 in *[Kk]ubernetes*) echo kubelet ;; *) echo unknown ;; esac
    return
  fi
  # shellcheck disable=SC2016,SC2046 # a format of apt, and options
  lists=$(apt-get indextargets $(only_source "$1") --format '$(FILENAME)' 'Identifier: Packages' 2>/dev/null) || true
  if [ "$lists" ]; then
    # shellcheck disable=SC2016,SC2086 # a format of dpkg, and a list of files
    { dpkg-query -Wf '${db:Status-Status} ${Package}\n'; /usr/lib/apt/apt-helper cat-file $lists; } |
      awk '/^installed / {has[$2]} /^Package: / && $2 in has && !seen[$2]++ {print $2}'
  elif grep -E '^[^#]*[a-z]:/' "$1" | grep -qvE 'kubernetes-xenial|core:?/stable:?/v1\.[0-9]+/deb'; then
    echo unknown
  else
    echo kubelet
  fi
}

# "broken SOURCE CAUSE" and "offers SOURCE PACKAGE" for each source that can't be read.
refresh() {
  ! update_lists 2>/dev/null || return 0
  found=
  for source in $(list_sources); do
    # shellcheck disable=SC2046 # options
    ! said=$(update_lists $(only_source "$source") 2>&1) || continue
    found=yes
    echo "broken $source $(echo "$said" | grep -m 1 -E 'GPG error|signature|Failed to fetch|Curl error|Status code|^E: ' || echo "$said" | tail -n 1)"
    list_offered "$source" | sed "s|^|offers $source |"
  done
  [ "$found" ] || update_lists
}

version() { # package
  case $manager in
    apt) dpkg-query -Wf '${db:Status-Status} ${Version}\n' "$1" 2>/dev/null | sed -n 's/^installed //p' ;;
    dnf) rpm -q --qf '= %{EVR}\n' "$1" | sed -n 's/^= //p' ;;
  esac | sort -V | tail -n 1
}

# "update NAME OLD NEW" for each. With $security, "unclassified NAME" for an update from a source that marks no security updates,
# and "unclassified-system" if the system itself has only such sources.
updates() {
  there=$(for name in $named; do [ -z "$(version "$name")" ] || echo "$name"; done)
  [ -z "$named" ] || [ "$there" ] || return 0
  for name in $there; do echo "has $name"; done
  if [ "$manager" = apt ]; then apt_updates; else dnf_updates; fi
}

apt_updates() {
  # shellcheck disable=SC2086 # a list of packages
  if [ "$named" ]; then list=$($apt -s --allow-downgrades --allow-change-held-packages --only-upgrade install $there); else list=$($apt -s --allow-downgrades --with-new-pkgs upgrade); fi
  if $security; then
    marking=$(list_marking_indexes)
    [ "$marking" ] || echo unclassified-system
  fi
  echo "$list" | list_installs | while read -r name new old; do
    # A pin may ask for an older version.
    if [ -z "$old" ] || dpkg --compare-versions "$new" le "$old"; then continue; fi
    if ! $security || has_security_update "$name" "$old"; then
      echo "update $name $old $new"
    elif ! apt-cache madison "$name" | sed 's/.* | //' | grep -qxF -e "${marking:-none}"; then
      echo "unclassified $name"
    fi
  done
}

# apt's indexes of each origin that has one for security updates.
list_marking_indexes() {
  apt-cache policy | awk '
    /^ *-?[0-9]+ .* Packages$/ {sub(/^ *-?[0-9]+ /, ""); last = $0; origin[last] = last}
    /^ +release / && match($0, /[ ,]o=[^,]+/) {origin[last] = substr($0, RSTART + 1, RLENGTH - 1)}
    END {for (one in origin) if (one ~ /security/) marks[origin[one]]; for (one in origin) if (origin[one] in marks) print one}'
}

check_update() { # options
  # shellcheck disable=SC2086 # a list of packages
  list=$($dnf check-update "$@" ${named:+"$no_excludes"} $there) || [ $? = 100 ] || return
  echo "$list" | columns
}

dnf_updates() {
  # shellcheck disable=SC2046 # an option or none
  chosen=$(check_update $(! $security || echo --security))
  echo "$chosen" | grep . | while read -r name new; do echo "update $name $(version "$name" | grep . || echo none) $new"; done
  $security || return 0

  marking=$(grep -ls 'type="updateinfo"' /var/cache/dnf/*/repodata/repomd.xml /var/cache/libdnf5/*/repodata/repomd.xml | sed 's|.*/\([^/]*\)-[0-9a-f]*/repodata/.*|\1|')
  all=$(check_update)
  base=$($dnf repoquery --qf '%{repoid}\n' glibc)
  [ -z "$base" ] || echo "$base" | grep -qxF -e "${marking:-none}" || echo unclassified-system
  {
    echo "$marking" | sed 's/^/marks /'
    echo "$chosen" | sed 's/^/chosen /'
    $dnf repoquery --upgrades ${named:+"$no_excludes"} --qf 'offer %{name}.%{arch} %{repoid}\n'
    echo "$all" | sed 's/^/all /'
  } | awk '$1 == "marks" {marks[$2]} $1 == "chosen" || $1 == "offer" && $3 in marks {known[$2]} $1 == "all" && NF > 1 && !($2 in known) {print "unclassified", $2}'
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
    apt) $apt -s --allow-downgrades --with-new-pkgs upgrade | sed -n '/kept back:/,/^[^ ]/{/^ /p}' ;;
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
