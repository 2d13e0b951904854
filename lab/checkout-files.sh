# The programs that kubespray downloads (checkout.sh), laid out as an offline mirror of its sources and made once. They are real, but the lab
# packs them: the published archives can't be had. So their checksums differ from those in a checkout.

FILES_PORT=8082

files_store() { echo "$BUILT/files-$(sha256sum <"$HERE/checkout-files.sh" | cut -c1-8)"; }

fetch_files_once() {
  [ ! -d "$(files_store)" ] || return 0
  fetch_kubernetes_once
  fetch_runtime_once
  build_once crictl "$CRICTL"
  locked "$BUILT/files.lock" make_files "$(files_store)"
}

make_files() { # directory
  local new=$1.new work=$1.new/work version program
  [ ! -d "$1" ] || return 0
  echo "lab: packing the programs that kubespray downloads (once)" >&2
  rm -rf "$new"
  mkdir -p "$work"
  for version in $KUBERNETES_VERSIONS; do
    for program in kubelet kubeadm kubectl; do
      install -D -t "$new/dl.k8s.io/release/$version/bin/linux/amd64" "$(kubernetes_programs "$version")/$program"
    done
  done

  fetch_etcd_debian "$RUNTIME_SUITE" "$work/etcd" || die "cannot fetch etcd of Debian's $RUNTIME_SUITE: $(tail -2 "$STORE/etcd.log")"
  pack_etcd "$new" "$STORE/etcd/35"
  pack_etcd "$new" "$work/etcd"
  pack "$new/containerd.tar.gz" -C "$(runtime_store)" bin
  pack "$new/cni-plugins.tgz" -C "$(image_dir)/usr/lib/cni" loopback ptp bridge host-local portmap
  pack "$new/crictl.tar.gz" -C "$BUILT/crictl-$CRICTL" crictl
  install "$(PATH=$(image_dir)/usr/sbin:$(image_dir)/usr/bin command -v runc)" "$new/runc"
  # A stand-in: kubespray always installs it, but with `image_command_tool: crictl` it asks only for its completion.
  # shellcheck disable=SC2016
  printf '#!/bin/sh\n[ "$1" = completion ] || { echo "nerdctl is a stand-in in this lab: use crictl" >&2; exit 1; }\n' |
    install /dev/stdin "$work/nerdctl"
  pack "$new/nerdctl.tar.gz" -C "$work" nerdctl

  own_apt "$(image_suite)" "$work/apt" deb
  (cd "$work" && $APT download kmod && mv kmod_*.deb "$new/kmod.deb")
  rm -r "$work"
  (cd "$new" && find . -type f -printf '%P\n' | sort | xargs openssl sha256 -r) >"$1.sums"
  mv "$1.sums" "$new/SHA256SUMS"
  mv "$new" "$1"
}

pack() { tar --use-compress-program='gzip -1' --owner 0 --group 0 -cf "$@"; } # archive, arguments of tar

pack_etcd() { # directory, directory of its programs
  local name
  name=etcd-v$("$2/etcd" --version | sed -n 's/^etcd Version: //p')-linux-amd64
  cp -r "$2" "$1/work/$name"
  pack "$1/$name.tar.gz" -C "$1/work" "$name"
}

# The releases of etcd in the mirror, the older first.
mirrored_etcd_versions() { sed -n 's/.*etcd-v\(.*\)-linux.*/\1/p' "$(files_store)/SHA256SUMS" | sort -V; }

serve_files() { in_background "$(sources_store)/busybox" httpd -f -p "$NET.1:$FILES_PORT" -h "$(files_store)"; }
