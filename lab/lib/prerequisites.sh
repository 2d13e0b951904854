# Programs that the lab needs, installed by apt when they are missing.

PROGRAMS="systemd-nspawn:systemd-container mmdebstrap:mmdebstrap socat:socat nft:nftables ssh:openssh-client
ssh-keygen:openssh-client ip:iproute2 nsenter:util-linux pgrep:procps openssl:openssl dpkg-deb:dpkg"

need_programs() {
  local entry missing=
  for entry in $PROGRAMS; do
    PATH=$PATH:/usr/sbin:/sbin command -v "${entry%%:*}" >/dev/null || missing="$missing ${entry##*:}"
  done
  [ -z "$missing" ] || install_packages $missing
}

install_packages() {
  command -v apt-get >/dev/null || die "these Debian packages are missing, and there is no apt-get to install them: $*"
  echo "lab: installing $*" >&2
  locked "$STORE/apt.lock" apt_install "$@"
}

apt_install() {
  export DEBIAN_FRONTEND=noninteractive
  local quiet="-qq -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=300 --no-install-recommends"
  # shellcheck disable=SC2086
  apt-get install $quiet "$@" </dev/null >&2 9>&- && return 0
  apt-get update -qq </dev/null >&2 9>&- || die "apt-get update failed: is a Debian mirror reachable?"
  # shellcheck disable=SC2086
  apt-get install $quiet "$@" </dev/null >&2 9>&- || die "cannot install: $*"
}

# conda_install DIRECTORY NAME=VERSION...: programs that Debian doesn't have, as conda-forge builds them, in a directory of their own.
conda_install() {
  local at=$1 cache
  shift
  PATH=$PATH:$STORE/micromamba
  # In a shell of its own, so that the caller keeps its lock.
  command -v micromamba >/dev/null || (locked "$STORE/micromamba.lock" install_micromamba)
  mkdir -p "$STORE"
  cache=$(mktemp -d "$STORE/conda.XXXXXX")
  rm -rf "$at"
  MAMBA_ROOT_PREFIX=$cache micromamba create --yes --quiet --no-rc --override-channels --channel conda-forge --prefix "$at" "$@" \
    </dev/null >"$STORE/conda.log" 2>&1 9>&- || die "cannot install $*; the end of $STORE/conda.log: $(tail -5 "$STORE/conda.log")"
  rm -rf "$cache"
}

# Asked also where the program was built before: else only a new machine would show that `make test` has come to need it.
need_go() { # what is built
  [ -z "${LAB_WITHOUT_GO:-}" ] || die "$1 is built with Go, and LAB_WITHOUT_GO forbids that; a test that needs it belongs in make test-full"
}

# go_module DIRECTORY: an empty module there, and Go to build in it.
go_module() {
  export PATH=$PATH:$STORE/go/bin CGO_ENABLED=0 GOGC=400
  # In a shell of its own, so that the caller keeps its lock.
  command -v go >/dev/null || (locked "$STORE/go.lock" install_go)
  rm -rf "$1"
  mkdir -p "$1"
  go -C "$1" mod init lab 2>/dev/null
}

install_go() { command -v go >/dev/null || (conda_install "$STORE/go" go-nocgo=1.26); }

# As its makers say: https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html
install_micromamba() {
  local from=https://micro.mamba.pm/api/micromamba/linux-64/latest dir
  ! command -v micromamba >/dev/null || return 0
  [ "$(uname -m)" = x86_64 ] || from=${from/linux-64/linux-aarch64}
  echo "lab: installing micromamba in $STORE/micromamba" >&2
  dir=$(mktemp -d)
  curl -sSfL --retry 3 "$from" 9>&- | tar -C "$dir" -xj bin/micromamba 9>&- || die "micromamba can't be fetched from $from; install it by hand, then run this again"
  install -D -m 755 -t "$STORE/micromamba" "$dir/bin/micromamba"
  rm -rf "$dir"
}

# The sources of this machine that come from Debian, one "URI SUITE" a line.
debian_sources() {
  local lines
  lines=$(apt-get indextargets --format '$(REPO_URI) $(RELEASE)' 'Created-By: Packages' 'Origin: Debian' 'Component: main' 2>/dev/null | sort -u)
  if [ -z "$lines" ]; then
    apt-get update -qq </dev/null >&2 || die "apt-get update failed: is a Debian mirror reachable?"
    lines=$(apt-get indextargets --format '$(REPO_URI) $(RELEASE)' 'Created-By: Packages' 'Origin: Debian' 'Component: main' | sort -u)
  fi
  [ -n "$lines" ] || die "this machine has no apt sources of Debian; the lab needs Debian 12 or newer"
  echo "$lines"
}

# The mirror of Debian's main archive.
debian_mirror() {
  local suite
  suite=$(. /etc/os-release && echo "${VERSION_CODENAME:?}")
  debian_sources | awk -v suite="$suite" '$2 == suite {print $1; exit}'
}

# Sets APT to an apt-get with lists of its own, authenticated by Debian's keys: this machine's sources stay as they are.
own_apt() { # suite, an empty directory for it, kinds of sources
  local suite=$1 dir=$2 kind mirror
  shift 2
  mirror=$(debian_mirror)
  rm -rf "$dir"
  mkdir -p "$dir/lists/partial" "$dir/cache/archives/partial" "$dir/etc"
  for kind; do echo "$kind $mirror $suite main"; done >"$dir/etc/sources.list"
  APT="apt-get -qq -o Dir::Etc::sourcelist=$dir/etc/sources.list -o Dir::Etc::sourceparts=- -o Dir::State::lists=$dir/lists
    -o Dir::Cache=$dir/cache -o APT::Sandbox::User=root -o APT::Default-Release="
  $APT update
}

# What packages of APT hold, without installing them.
unpack_debs() { # directory, packages
  local dir=$1 deb
  shift
  mkdir -p "$dir"
  (cd "$dir" && $APT download "$@" && for deb in *.deb; do dpkg-deb -x "$deb" . && rm "$deb" || exit 1; done)
}
