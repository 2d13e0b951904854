# Stand-ins for other systems than Debian, each a changed copy of the image debian13. They have the real programs in which those systems
# differ, but neither their packages nor their policies. Not in lib/, where every change makes all templates again.

OTHER_SYSTEMS="ubuntu dnf4 dnf5 flatcar virtual virtual-selinux"

build_other_image() { # system
  local dir
  dir=$(image_dir "$1")
  [ ! -e "$dir/.done" ] || return 0
  build_image debian13
  echo "lab: building the image $1 (once, about a minute)" >&2
  rm -rf --one-file-system "$dir.new"
  cp -a "$(image_dir debian13)" "$dir.new"
  (set -e; "shape_$1" "$dir.new") </dev/null >"$dir.log" 2>&1 9>&- &
  wait $! || die "the image $1 can't be made; the end of $dir.log: $(tail -5 "$dir.log")"
  mv "$dir.new" "$dir"
  rm "$dir.log"
}

# With this machine's network. NAME/forky is a package of the next Debian, with the libraries that it needs.
add_packages() { # root, packages
  local root=$1
  shift
  [[ $* != */forky* ]] || echo "deb $(debian_mirror) forky main" >"$root/etc/apt/sources.list.d/next.list"
  printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
  # shellcheck disable=SC2016
  DEBIAN_FRONTEND=noninteractive unshare --mount sh -ec 'mount -t proc proc "$0/proc"; mount --rbind /dev "$0/dev"; touch "$0/etc/hosts"
    for file in hosts resolv.conf; do mount --bind "/etc/$file" "$0/etc/$file"; done
    chroot "$0" apt-get -q -o Acquire::Languages=none update
    chroot "$0" apt-get -qy --no-install-recommends -o Dpkg::Options::=--force-unsafe-io -o APT::Solver=3.0 -o APT::Solver::Strict-Pinning=false \
      -o APT::Default-Release=trixie install "$@"
    chroot "$0" apt-get distclean' "$root" "$@"
  rm -f "$root"/{usr/sbin/policy-rc.d,etc/apt/sources.list.d/next.list}
}

name_system() { # root, ID, ID_LIKE, VERSION_ID
  printf 'NAME=%s\nPRETTY_NAME="%s %s (stand-in)"\nID=%s\nID_LIKE="%s"\nVERSION_ID="%s"\n' "$2" "$2" "$4" "$2" "$3" "$4" >"$1/usr/lib/os-release"
}

remove_apt() { # root
  rm -rf "$1"/usr/bin/{apt,dpkg}* "$1"/etc/{apt,dpkg,debian_version} "$1"/var/lib/{apt,dpkg}
}

# Ubuntu 26.04 has sudo-rs, and uutils in place of GNU's coreutils.
shape_ubuntu() { # root
  local program
  add_packages "$1" sudo-rs/forky rust-coreutils/forky
  for program in "$1"/usr/lib/cargo/bin/{sudo,coreutils/*}; do
    [ ! -e "$1/usr/bin/${program##*/}" ] || ln -sf "${program#"$1"}" "$1/usr/bin/"
  done
  chroot "$1" sudo --version | grep sudo-rs
  chroot "$1" stat --version | grep uutils
  name_system "$1" ubuntu debian 26.04
}

shape_dnf4() { # root
  add_packages "$1" dnf dnf-plugins-core rpm gpg gpg-agent iptables
  rm -f "$1"/usr/lib/python3/dist-packages/dnf-plugins/{local,system_upgrade}.py
  shape_for_rpm "$1" rocky "rhel centos fedora" 10
}

shape_dnf5() { # root
  add_packages "$1" dnf5/forky rpm/forky gpg gpg-agent iptables
  ln -sf dnf5 "$1/usr/bin/dnf"
  rm -f "$1"/etc/dnf/libdnf5-plugins/local.conf
  shape_for_rpm "$1" fedora "" 44
}

# rpm knows only what the lab's repositories have (rpms.sh).
shape_for_rpm() { # root, ID, ID_LIKE, VERSION_ID
  name_system "$@"
  remove_apt "$1"
  mkdir -p "$1"/etc/{dnf/vars,yum.repos.d,rpm}
  echo "$4" >"$1/etc/dnf/vars/releasever"
  # Debian's rpm has a database for each user.
  echo '%_dbpath /var/lib/rpm' >"$1/etc/rpm/macros"
  echo 'Defaults secure_path = /sbin:/bin:/usr/sbin:/usr/bin' | install -m 440 /dev/stdin "$1/etc/sudoers.d/path"
}

# No package manager, and a /usr that can't be changed.
shape_flatcar() { # root
  add_packages "$1" iptables
  remove_apt "$1"
  name_system "$1" flatcar coreos 4459.2.0
  mkdir -p "$1"/{opt/bin,etc/systemd/system/machine.service.d}
  printf '[Service]\nExecStart=mount --bind -o ro /usr /usr\n' >"$1/etc/systemd/system/machine.service.d/usr.conf"
}

# For QEMU (virtual.sh). dpkg takes minutes there, so the image has the runtime already.
shape_virtual() { # root
  mkdir -p "$1/etc/initramfs-tools/conf.d"
  printf '%s\n' MODULES=list COMPRESS=zstd COMPRESSLEVEL=1 RESUME=none >"$1/etc/initramfs-tools/conf.d/lab"
  add_packages "$1" initramfs-tools zstd udev kmod e2fsprogs apparmor iptables containerd
  printf '%s\n' virtio_pci virtio_blk ext4 >>"$1/etc/initramfs-tools/modules"
  add_packages "$1" linux-image-cloud-amd64
  rm "$1"/etc/systemd/system/{sysinit.target.wants/machine,systemd-networkd,modprobe@}.service "$1/etc/systemd/system/systemd-networkd.socket"
  chroot "$1" systemctl -q enable systemd-networkd
  chroot "$1" systemctl -q disable containerd
  switch_logind_off "$1"
}

# Debian's policy instead of AppArmor. It only logs.
shape_virtual-selinux() { # root
  shape_virtual "$1"
  add_packages "$1" selinux-policy-default selinux-utils
  sed -i 's/^SELINUX=.*/SELINUX=permissive/' "$1/etc/selinux/config"
}
