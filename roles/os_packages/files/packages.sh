# Functions for apt and dnf. kopsrun looks for updates with the built-in copy.
# $manager is apt or dnf, or empty; $named are the packages that the operator has named; $unread are broken sources that nothing needs.
# shellcheck shell=sh disable=SC2154
set -e
export LC_ALL=C DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
state=/var/lib/kopsrun/patch
case $manager in apt | dnf) ;; *)
  if [ -e /etc/debian_version ]; then manager=apt; elif command -v dnf >/dev/null; then manager=dnf; else echo "it has neither apt nor dnf" >&2; exit 1; fi
esac
apt="apt-get -qy -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold"
dnf="dnf -qy --setopt=skip_if_unavailable=False"
for source in $unread; do dnf="$dnf --disablerepo=$source"; done
# dnf 4 knows the first word, dnf 5 the second.
no_excludes='--setopt=disable_excludes=all,*'

upgrade() { # options and packages
  case $manager in
    apt) $apt --no-remove --only-upgrade ${named:+--allow-change-held-packages} install "$@" ;;
    dnf) $dnf ${named:+"$no_excludes"} upgrade "$@" ;;
  esac
}

is_interrupted() { [ "$manager" = apt ] && [ "$(dpkg --audit; ls /var/lib/dpkg/updates)" ]; }

download() { # packages
  # apt refuses until dpkg has finished, and that waits for the drain.
  ! is_interrupted || return 0
  case $manager in apt) upgrade --download-only "$@" ;; dnf) upgrade --downloadonly "$@" ;; esac >/dev/null
}

# apt forgets the hold of a package that it upgrades.
install() { # packages
  if [ "$manager" = apt ]; then
    apt-mark showhold >>$state/held
    trap 'xargs -r apt-mark hold <$state/held >/dev/null && rm $state/held' EXIT
    ! is_interrupted || dpkg --force-confdef --force-confold --configure -a
  fi
  [ $# = 0 ] || upgrade "$@"
}
