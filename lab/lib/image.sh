# The base images: one read-only root for all hosts of a system, built once by mmdebstrap and kept while this file stays the same.
# The system `default` is this machine's Debian release with a container runtime; `debian13` has none. systems.sh has the others.

IMAGE_PACKAGES=systemd,systemd-sysv,dbus,libpam-systemd,openssh-server,iproute2,iputils-ping,ca-certificates,procps,sudo,nftables,curl,openssl
RUNTIME_PACKAGES=containerd,runc,containernetworking-plugins
# Password of root and of the user opspw, for become with a password. Hosts can be reached from the lab's network only.
LAB_PASSWORD=kopsrun-lab
# Not needed on a host of a lab, and noise or seconds at boot.
IMAGE_MASKED="apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service fstrim.timer
getty@tty1.service console-getty.service systemd-networkd.service systemd-networkd.socket systemd-resolved.service systemd-timesyncd.service
modprobe@.service systemd-sysusers.service systemd-tmpfiles-setup-dev.service systemd-update-utmp.service systemd-update-utmp-runlevel.service"
# They are about disks and consoles, which a host doesn't have, and run at each boot and each `systemctl daemon-reload`.
IMAGE_MASKED_GENERATORS="cryptsetup debug getty gpt-auto hibernate-resume integritysetup rc-local run system-update veritysetup"

image_suite() { (. /etc/os-release && echo "${VERSION_CODENAME:?}"); }

# Where the image of this recipe is, or will be.
image_dir() { # [system]
  local name=${1:-default} recipes=("$HERE/lib/image.sh" "$HERE/lib/machine")
  case $name in default) name=$(image_suite) ;; debian13) ;; *) recipes+=("$HERE/systems.sh") ;; esac
  echo "$STORE/images/$name-$( { cat "${recipes[@]}"; dpkg --print-architecture; } | sha256sum | cut -c1-12)"
}

image() {
  local dir
  [[ " default debian13 $OTHER_SYSTEMS " == *" ${LAB_SYSTEM:-default} "* ]] || die "the systems are default debian13 $OTHER_SYSTEMS; not LAB_SYSTEM='$LAB_SYSTEM'"
  if [ "${1:-}" = --force ]; then
    dir=$(image_dir "${LAB_SYSTEM:-}")
    [ ! -d "$dir" ] || image_unused "$dir" || die "labs use this image: lab down --all first"
    rm -rf --one-file-system "$dir"
  fi
  each image_once default ${LAB_SYSTEM:+"$LAB_SYSTEM"}
}

image_once() { # system
  local build=build_other_image
  case $1 in default | debian13) build=build_image ;; esac
  [ -e "$(image_dir "$1")/.done" ] || locked "$STORE/image.lock" $build "$1"
}

image_unused() {
  ! grep -qsxF "$1" "$LABS"/*/image "$LABS"/*/hosts/*/image
}

build_image() { # system
  local dir new began suite=trixie packages=$IMAGE_PACKAGES
  [ "$1" != default ] || { suite=$(image_suite); packages+=,$RUNTIME_PACKAGES; }
  dir=$(image_dir "$1")
  [ ! -e "$dir/.done" ] || return 0
  began=$SECONDS
  case $(stat -f -c %T "$STORE") in
    overlayfs) die "$STORE lies on overlayfs, on which hosts can't have disks; set KOPSRUN_LAB_DIR to a directory on ext4, xfs or tmpfs" ;;
  esac
  echo "lab: building the base image of $suite (once, about a minute)" >&2
  new=$dir.new
  rm -rf --one-file-system "$new"
  mkdir -p "$(dirname "$new")"
  debian_sources | sed "s/ $(image_suite)/ $suite/; s/^/deb /; s/\$/ main/" >"$STORE/image.list"
  mmdebstrap --mode=root --variant=minbase --include="$packages" \
    --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
    "$suite" "$new" "$STORE/image.list" >"$STORE/image.log" 2>&1 9>&- </dev/null ||
    die "mmdebstrap failed; the end of $STORE/image.log: $(tail -5 "$STORE/image.log")"
  shape_image "$new"
  touch "$new/.done"
  mv "$new" "$dir"
  echo "lab: image ready after $((SECONDS - began)) s, $(du -sm "$dir" | cut -f1) MiB" >&2
}

shape_image() {
  local root=$1 unit python
  # What makes a machine itself is made for each host: keys of sshd, machine id.
  rm -f "$root"/etc/ssh/ssh_host_* "$root/var/lib/dbus/machine-id"
  : >"$root/etc/machine-id"
  : >"$root/etc/resolv.conf"
  for unit in $IMAGE_MASKED; do ln -sfn /dev/null "$root/etc/systemd/system/$unit"; done
  install -d "$root/etc/systemd/system-generators"
  for unit in $IMAGE_MASKED_GENERATORS; do ln -s /dev/null "$root/etc/systemd/system-generators/systemd-$unit-generator"; done
  # Half of a login's cost is sshd loading itself again, and four programs for a greeting. From OpenSSH 9.8 on, -r has no effect.
  echo 'SSHD_OPTS=-r' >"$root/etc/default/ssh"
  sed -i '/pam_motd\|pam_mail/d' "$root/etc/pam.d/sshd"
  # Only who needs it starts it.
  [ ! -e "$root/usr/bin/containerd" ] || chroot "$root" systemctl -q disable containerd
  printf '%s\n' 'UseDNS no' 'MaxStartups 200' 'MaxSessions 200' 'PermitRootLogin prohibit-password' >"$root/etc/ssh/sshd_config.d/lab.conf"
  install -m 755 "$HERE/lib/machine" "$root/usr/local/sbin/"
  printf '%s\n' '[Unit]' 'DefaultDependencies=no' 'Before=sysinit.target systemd-sysctl.service' '[Service]' 'Type=oneshot' 'RemainAfterExit=yes' \
    'ExecStart=/usr/local/sbin/machine' >"$root/etc/systemd/system/machine.service"
  SYSTEMD_LOG_LEVEL=err chroot "$root" systemctl -q add-wants sysinit.target machine.service
  # How apt of this machine was told to behave holds in hosts too; a proxy isn't reachable from them. A block that is opened would swallow the rest.
  grep -hs '^Acquire::' /etc/apt/apt.conf.d/* | grep -Ev 'Gzip|Languages|Proxy|\{' >"$root/etc/apt/apt.conf.d/99lab" || true
  add_pending_update "$root"
  chroot "$root" useradd -m -s /bin/bash ops
  chroot "$root" useradd -m -s /bin/bash opspw
  printf '%s:%s\n' root "$LAB_PASSWORD" opspw "$LAB_PASSWORD" | chroot "$root" chpasswd
  echo 'ops ALL=(ALL) NOPASSWD:ALL' >"$root/etc/sudoers.d/ops"
  echo 'opspw ALL=(ALL) ALL' >"$root/etc/sudoers.d/opspw"
  chmod 0440 "$root/etc/sudoers.d/ops" "$root/etc/sudoers.d/opspw"
  # kopsrun needs no Python on hosts; a lab without any proves it.
  python=$(find "$root" -xdev -name 'python3*' -path '*/bin/*' -print -quit)
  [ -z "$python" ] || die "a package brought Python into the image: $python"
}

# A machine in use nearly always has an update that nobody has installed yet. Debian's mirror may have none for a new image.
add_pending_update() { # root
  local source=$1/srv/pending package=$1/tmp/pending version
  mkdir -p "$source" "$package/DEBIAN"
  for version in 1 2; do
    printf 'Package: lab-pending\nVersion: %s\nArchitecture: all\nMaintainer: lab\nDescription: lab\n' $version >"$package/DEBIAN/control"
    dpkg-deb -Znone --build "$package" "$source/pending.deb" >/dev/null
    [ $version = 2 ] || chroot "$1" dpkg -i /srv/pending/pending.deb >/dev/null
  done
  printf 'Filename: ./pending.deb\nSize: %s\nSHA256: %.64s\n' "$(stat -c %s "$source/pending.deb")" "$(sha256sum <"$source/pending.deb")" |
    cat "$package/DEBIAN/control" - >"$source/Packages"
  rm -r "$package"
  echo 'deb [trusted=yes] file:/srv/pending ./' >>"$1/etc/apt/sources.list"
}
