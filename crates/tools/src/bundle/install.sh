# Written by kopsrun. Installs packages of the bundle in this directory, and asks no other package source.
# Usage: install [--check] PACKAGE...   (--check changes nothing)
# shellcheck shell=sh disable=SC2154,SC2086 # $manager and $version are set above; $packages and $held are lists
set -eu
dir=$(dirname "$(readlink -f "$0")")
check='' held='' packages=''
[ "$1" != --check ] || { check=yes; shift; }
for name; do
  case $manager:$name in
    apt:kubeadm | apt:kubelet | apt:kubectl) packages="$packages $name=$version-*" held="$held $name" ;;
    dnf:kubeadm | dnf:kubelet | dnf:kubectl) packages="$packages $name-$version" ;;
    # dnf would upgrade it, and a newer OpenSSL alone can break sshd.
    dnf:*) rpm -q --quiet "$name" || packages="$packages $name" ;;
    *) packages="$packages $name" ;;
  esac
done
set -f

if [ "$manager" = dnf ]; then
  [ -n "$packages" ] || exit 0
  ln -sfn . "$dir/repodata"
  exec dnf -y --repofrompath="kopsrun-$version,$dir" --repo="kopsrun-$version" --nogpgcheck --refresh --setopt=install_weak_deps=0 \
    --setopt='disable_excludes=all,*' --setopt="kopsrun-$version.module_hotfixes=1" ${check:+--setopt=tsflags=test} install $packages
fi

export DEBIAN_FRONTEND=noninteractive
rm -rf "$dir/lists"
mkdir -p "$dir/lists/partial"
# The signatures were checked when the bundle was made, and its hashes before it was copied here.
echo "deb [trusted=yes] file:$dir ./" >"$dir/sources.list"
bundle_apt() {
  apt-get -qy -o Dir::Etc::sourcelist="$dir/sources.list" -o Dir::Etc::sourceparts=- -o Dir::State::lists="$dir/lists" \
    -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= -o APT::Sandbox::User=root -o DPkg::Lock::Timeout=600 "$@"
}
bundle_apt update
# An earlier run may have been killed in the middle of dpkg.
if [ -z "$check" ] && [ -n "$(ls /var/lib/dpkg/updates; dpkg --audit)" ]; then
  # It fails while dependencies are missing. apt installs them next.
  dpkg --force-confold --configure -a || true
  bundle_apt install --fix-broken --no-remove -o Dpkg::Options::=--force-confold
fi
bundle_apt install ${check:+--simulate} --no-install-recommends --no-remove --allow-downgrades --allow-change-held-packages \
  -o Dpkg::Options::=--force-confold $packages
[ -n "$check" ] || [ -z "$held" ] || apt-mark hold $held
