# Hosts of the system `virtual`: a kernel of their own under QEMU, with cgroup v2, modules, swap, AppArmor and a true reboot.
# Without acceleration, which few CI machines have. That is enough for a worker, and too slow for a control plane.

has_system() { [[ -e $STATE/hosts/$1/image && $(<"$STATE/hosts/$1/image") == */$2-* ]]; } # host, system

# What `lab up` has written becomes its disk, at the first start.
make_virtual_disk() { # host
  local dir n
  dir=$(host_dir "$1")
  [ ! -e "$dir/containers/disk.img" ] || return 0
  {
    printf '[Match]\nType=ether\nKind=!*\n[Network]\nAddress=%s/24\nGateway=%s\n' "$(address "$1")" "$NET.1"
    [ -e "$STATE/sources" ] || for n in $(seq 20); do
      [ "$n" = "$(number "$1")" ] || printf '[Route]\nDestination=%s\nGateway=%s\n' "$PODS.$n.0/24" "$NET.$((10 + n))"
    done
  } | put "$1" /etc/systemd/network/10-lab.network
  mke2fs -q -t ext4 -E lazy_itable_init=0,lazy_journal_init=0 -d "$dir/root" "$dir/containers/disk.new" 8G
  mv "$dir/containers/disk.new" "$dir/containers/disk.img"
}

# As `boot`. debugfs is the boot loader: it takes the kernel that the disk's /vmlinuz leads to.
boot_virtual() { # host
  local host=$1 dir disk file
  dir=$(host_dir "$host") disk=$dir/containers/disk.img
  join_cgroups "$host"
  make_virtual_disk "$host"
  # QEMU makes a cable of its own, which goes when it ends.
  locked "$STATE/lock" unwire "$host"
  printf '#!/bin/sh\nexec ip link set "$1" master br0 up\n' | install /dev/stdin "$dir/plug"
  while :; do
    e2fsck -p -E journal_only "$disk" || true
    for file in vmlinuz initrd.img; do
      debugfs -R "dump /$(debugfs -R "stat /$file" "$disk" | sed -n 's/^Fast link dest: "\(.*\)"/\1/p') $dir/$file" "$disk"
    done
    nsenter --net="/run/netns/$NETNS" qemu-system-x86_64 -accel tcg -cpu qemu64,+aes,+pclmulqdq,+ssse3,+sse4.1,+sse4.2,+popcnt -m 2G -nodefaults \
      -display none -no-reboot -serial "file:$dir/console" -device virtio-rng-pci -drive "file=$disk,format=raw,if=virtio,cache=unsafe" \
      -netdev "tap,id=lab,ifname=$(cable "$host"),script=$dir/plug,downscript=no" \
      -device "virtio-net-pci,netdev=lab,romfile=,mac=$(hardware_address "$(number "$host")")" \
      -kernel "$dir/vmlinuz" -initrd "$dir/initrd.img" -append "root=/dev/vda rw console=ttyS0 quiet mitigations=off $(! has_system "$host" virtual-selinux || echo security=selinux)"
    grep -q 'reboot: Restarting system' "$dir/console" || exit 0
  done
}
