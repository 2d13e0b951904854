# Functions for the connected machine. They write only below $work: nothing is installed, and the machine's package lists stay as they are.
# kopsrun sets $work, $manager, $platform, $repository (empty: the machine's own sources have Kubernetes) and $minor.
# shellcheck shell=sh disable=SC2154,SC1091
set -eu
export LC_ALL=C
umask 022
cd "$work"

fail() { echo "$*" >&2; exit 1; }

# The machine's sources, without another entry for Kubernetes' repository: two entries with different keys are an error.
copy_sources() { # directory, files
  mkdir "$1"
  to=$1
  shift
  for file; do
    [ ! -f "$file" ] || { [ -n "$repository" ] && grep -qF "$repository/" "$file"; } || cp "$file" "$to/"
  done
}

# With an empty list of installed packages, apt downloads every dependency.
apt_versions() {
  mkdir -p lists/partial cache/archives/partial
  : >status
  cat >apt.conf <<TEXT
Dir::State::lists "$work/lists"; Dir::State::status "$work/status"; Dir::State::extended_states "$work/extended_states";
Dir::Cache "$work/cache"; Dir::Cache::archives "archives"; Dir::Etc::sourceparts "$work/sources"; Dir::Log "$work";
Debug::NoLocking "true"; APT::Install-Recommends "false";
#clear APT::Update::Pre-Invoke;
#clear APT::Update::Post-Invoke;
#clear APT::Update::Post-Invoke-Success;
TEXT
  copy_sources sources /etc/apt/sources.list.d/*
  if [ -n "$repository" ]; then
    /usr/lib/apt/apt-helper -o APT::Sandbox::User="$(id -un)" download-file "$repository/$minor/deb/Release.key" "$work/key.asc" >&2
    echo "deb [signed-by=$work/key.asc] $repository/$minor/deb/ /" >sources/kopsrun-bundle.list
  fi
  apt-get -c apt.conf -qq update >&2
  apt-cache -c apt.conf madison kubeadm | cut -d'|' -f2 | tr -d ' ' | sed 's/-.*//'
}

apt_download() { # version, other packages
  version=$1
  shift
  apt-get -c apt.conf -qqy install --download-only "kubeadm=$version-*" "kubelet=$version-*" "kubectl=$version-*" "$@" >&2
  for file in cache/archives/*.deb; do
    # apt would read the % of an epoch as part of a URL.
    name=$(basename "$file" | tr % _)
    mv "$file" "packages/$name"
    dpkg-deb --field "packages/$name"
    printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$name" "$(wc -c <"packages/$name")" "$(sha256 "packages/$name")"
  done >packages/Packages
  for file in packages/kubeadm_*.deb packages/containerd*.deb; do dpkg-deb --extract "$file" tools; done
}

# In an empty root, dnf downloads every dependency. It checks their signatures there, too.
own_dnf() {
  release=/
  ! dnf --version | grep -q dnf5 || release=$(. /etc/os-release; echo "$VERSION_ID")
  # shellcheck disable=SC2046 # an option or none
  dnf -qy --installroot="$work/root" --releasever="$release" --setopt=reposdir="$work/sources" --setopt=keepcache=1 \
    --setopt=install_weak_deps=0 --setopt='disable_excludes=all,*' \
    $(. /etc/os-release; echo "${PLATFORM_ID:+--setopt=module_platform_id=$PLATFORM_ID}") "$@"
}

dnf_versions() {
  command -v createrepo_c >/dev/null || fail "createrepo_c is missing; install it: dnf install createrepo_c"
  mkdir -p root/etc/dnf
  [ ! -d /etc/dnf/vars ] || cp -r /etc/dnf/vars root/etc/dnf/
  copy_sources sources /etc/yum.repos.d/*.repo
  [ -z "$repository" ] || printf '[kopsrun-bundle]\nname=Kubernetes\nbaseurl=%s/\ngpgcheck=1\ngpgkey=%s/repodata/repomd.xml.key\n' \
    "$repository/$minor/rpm" "$repository/$minor/rpm" >sources/kopsrun-bundle.repo
  own_dnf repoquery --queryformat '%{version}\n' kubeadm
}

dnf_download() { # version, other packages
  version=$1
  shift
  own_dnf install --downloadonly "kubeadm-$version" "kubelet-$version" "kubectl-$version" "$@" >&2
  find root -name '*.rpm' -exec mv -t packages {} +
  # A bundle has no subdirectories here. On the nodes, `repodata` is a link to the packages' directory.
  createrepo_c --quiet --no-database packages >&2
  mv packages/repodata/* packages/
  rmdir packages/repodata
  for file in packages/kubeadm-[0-9]*.rpm packages/containerd*.rpm; do rpm2archive - <"$file" | tar -xzf - -C tools; done
}

list_versions() { "${manager}_versions"; }

# Prints the names of the files.
download_packages() {
  mkdir packages tools
  "${manager}_download" "$@"
  ls packages
}

list_images() { tools/usr/bin/kubeadm config images list --config kubeadm.yaml; }

# The containerd of the bundle runs for this one image, with its own socket and directories. It can't start containers.
download_image() { # name, file
  owner="uid = $(id -u)
gid = $(id -g)"
  cat >containerd.toml <<TEXT
version = 2
root = "$work/containerd"
state = "$work/state"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.cri.v1.images", "io.containerd.cri.v1.runtime", "io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri",
  "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.overlayfs", "io.containerd.snapshotter.v1.zfs"]
[grpc]
address = "$work/socket"
$owner
[ttrpc]
address = "$work/socket.ttrpc"
$owner
TEXT
  rm -f socket
  # The limit ends it even if this script is killed.
  timeout 2h tools/usr/bin/containerd --config containerd.toml </dev/null >containerd.log 2>&1 &
  daemon=$!
  echo $daemon >containerd.pid
  trap 'rm -f containerd.pid; kill $daemon 2>/dev/null && wait $daemon || true' EXIT
  until [ -S socket ]; do
    kill -0 $daemon 2>/dev/null || fail "containerd doesn't start: $(tail -n 3 containerd.log)"
    sleep 0.1
  done
  ctr() { tools/usr/bin/ctr --address "$work/socket" "$@"; }
  ctr content fetch --hosts-dir "$work/mirrors" --platform "$platform" "$1" >/dev/null
  # shellcheck disable=SC2046 # an option or none
  ctr images export $(local_flag export) --platform "$platform" "$2" "$1"
}

# A download that was interrupted has left its containerd.
remove_work() {
  [ ! -s containerd.pid ] || kill "$(cat containerd.pid)" 2>/dev/null || true
  rm -rf "$work" || { sleep 2; rm -rf "$work"; }
}
