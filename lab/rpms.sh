# Signed RPM repositories for empty machines with dnf, beside Kubernetes' Debian packages (empty-sources.sh). Stand-ins: the programs are real,
# and the names and releases are those of pkgs.k8s.io and of Docker's repository, but the lab packs them.

# The system's own repository, and Docker's as an operator adds it.
give_rpm_sources() { # host
  local name
  locked "$BUILT/sources.lock" make_rpms "$(sources_store)"
  for name in baseos docker-ce; do
    printf '[%s]\nname=%s\nbaseurl=%s\ngpgcheck=1\ngpgkey=%s/repodata/repomd.xml.key\n' $name $name "http://$NET.1:$REPOSITORY_PORT/$name"{,} |
      put "$1" /etc/yum.repos.d/$name.repo
  done
  inside "$1" dnf -qy install rpm openssl iptables tool-1 >/dev/null 2>&1 || die "dnf doesn't work on $1"
}

make_rpms() { # directory of the sources
  local recipe
  recipe=$(sha256sum <"$HERE/rpms.sh")
  [ "$(cat "$1/rpms" 2>/dev/null)" != "$recipe" ] || return 0
  command -v rpmsign >/dev/null && command -v createrepo_c >/dev/null || (install_packages rpm createrepo-c)
  echo "lab: making RPM packages (once, a minute)" >&2
  (set -e; fill_rpm_repositories "$1/packages" "$1/work") </dev/null >"$1.log" 2>&1 9>&- &
  wait $! || die "RPM packages can't be made; the end of $1.log: $(tail -5 "$1.log")"
  rm -r "$1/work" "$1.log"
  echo "$recipe" >"$1/rpms"
}

fill_rpm_repositories() { # the served directory, one to work in
  local root=$2/root name deb repository
  rm -rf "$2" "$1"/{baseos,docker-ce} "$1"/core*/*/*/rpm
  install -d -m 700 "$2/gpg"
  export GNUPGHOME=$2/gpg
  gpg --batch --passphrase '' --quick-generate-key lab rsa3072 sign never
  # The image has the files of these.
  for name in rpm openssl iptables tool; do make_rpm "$root" "$1/baseos" $name 1 1 Lab; done
  make_rpm "$root" "$1/baseos" tool 2 1 Lab
  make_rpm "$root" "$1/baseos" runc 1 1 Lab
  make_rpm "$root" "$1/baseos" podman 1 1 Lab 'Requires: runc'
  install -D -t "$root/usr/bin" "$(image_dir)"/usr/bin/{containerd,containerd-shim-runc-v2,ctr} "$(image_dir)/usr/sbin/runc"
  install -D -m 644 -t "$root/usr/lib/systemd/system" "$(image_dir)/usr/lib/systemd/system/containerd.service"
  echo 'disabled_plugins = ["cri"]' | install -D -m 644 /dev/stdin "$root/etc/containerd/config.toml"
  make_rpm "$root" "$1/docker-ce" containerd.io "$("$root/usr/bin/containerd" --version | grep -oE '[0-9]+\.[0-9]+\.[0-9]+' | head -1)" 3.1 Docker \
    $'Provides: containerd\nConflicts: runc'
  for deb in "$1"/core*/*/*/deb/*.deb; do
    name=$(dpkg-deb -f "$deb" Package)
    dpkg-deb -x "$deb" "$root"
    make_rpm "$root" "${deb%/deb/*}/rpm" "$name" "$(dpkg-deb -f "$deb" Version | cut -d- -f1)" 150500.1.1 Kubernetes \
      "$([ "$name" != kubelet ] || echo 'Requires: iptables kubernetes-cni')"
  done
  for repository in "$1"/{baseos,docker-ce} "$1"/core*/*/*/rpm; do
    rpmsign --define '_gpg_name lab' --define '__gpg /usr/bin/gpg' --addsign "$repository"/*/*.rpm
    createrepo_c --quiet "$repository"
    gpg --armor --export >"$repository/repodata/repomd.xml.key"
  done
  gpgconf --kill all
}

make_rpm() { # its files, repository, name, version, release, vendor, another line
  mkdir -p "$1"
  {
    printf 'Name: %s\nVersion: %s\nRelease: %s\nVendor: %s\n%s\n' "${@:3:4}" "${7:-}"
    printf 'Summary: lab\nLicense: Apache-2.0\nAutoReqProv: no\n%%description\n%%files\n'
    find "$1" -type f -printf '/%P\n' | sed 's|^/etc/|%config(noreplace) &|'
  } >"$1.spec"
  rpmbuild -bb --quiet --buildroot "$1" --define "_topdir $1.top" --define "_rpmdir $2" --define '_binary_payload w0.ufdio' --define '_build_id_links none' "$1.spec"
  rm -rf "$1"
}
