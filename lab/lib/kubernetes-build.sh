# What is newer than conda-forge's, built from Go modules when a lab first asks for it: Kubernetes from 1.35 on, and the containerd and CoreDNS
# that its clusters have.

BUILT=$STORE/built
NEW_CONTAINERD=v2.4.3
NEW_COREDNS=v1.15.0
# Those of kubeadm's Corefile. The others bring the libraries of all clouds.
COREDNS_PLUGINS="errors health ready kubernetes metrics forward cache loop reload loadbalance"

is_built() { [[ " $KUBERNETES_VERSIONS $OLD_VERSIONS " != *" $1 "* ]]; } # version of Kubernetes

# build_once NAME VERSION: the programs that `build_NAME VERSION` leaves in bin/ of an empty module are in $BUILT/NAME-VERSION.
build_once() {
  need_go "$1 $2"
  [ -d "$BUILT/$1-$2" ] || locked "$BUILT/$1-$2.lock" build_in_module "$@"
}

build_in_module() {
  local dir=$BUILT/$1-$2 began=$SECONDS
  [ ! -d "$dir" ] || return 0
  echo "lab: building $1 $2 (once, some minutes)" >&2
  go_module "$dir.build"
  (cd "$dir.build" && "build_$1" "$2") </dev/null >"$dir.log" 2>&1 9>&- || die "$1 $2 can't be built; the end of $dir.log: $(tail -5 "$dir.log")"
  mv "$dir.build/bin" "$dir"
  rm -rf "$dir.build" "$dir.log"
  echo "lab: $1 $2 ready after $((SECONDS - began)) s" >&2
}

# Without inlining, the compiler has much less to do.
go_compile() { # command of go, flags of the linker, arguments
  go "$1" -trimpath -gcflags 'all=-dwarf=false -l' -ldflags "-s -w $2" -o bin/ "${@:3}"
}

go_build() { go_compile build "$@"; } # flags of the linker, arguments

# Kubernetes' go.mod asks for its own libraries as v0.0.0, which doesn't exist.
pin_kubernetes_libraries() { # version
  sed -n "s|^\s*\(k8s.io/[^ ]*\) => \./staging.*|-replace=\1=\1@v0.${1#v1.}|p" "$(go list -m -f '{{.GoMod}}' "k8s.io/kubernetes@$1")" | xargs go mod edit
}

# The flags of the linker that tell a program of Kubernetes its version.
version_flags() { # version
  local package=k8s.io/component-base/version
  echo "-X $package.gitVersion=$1 -X $package.gitMajor=1 -X $package.gitMinor=$(minor_of "$1")"
}

build_kubernetes() {
  pin_kubernetes_libraries "$1" &&
    go get -tool k8s.io/kubernetes/cmd/kube{let,adm,ctl,-apiserver,-controller-manager,-scheduler,-proxy}@"$1" &&
    go_build "$(version_flags "$1")" tool
}

build_containerd() {
  local module=github.com/containerd/containerd/v2
  go get -tool $module/cmd/containerd{,-shim-runc-v2}@"$1" && go_build "-X $module/version.Version=$1" -tags no_btrfs,no_devmapper,no_zfs tool
}

build_coredns() {
  local module=github.com/coredns/coredns plugin
  mkdir coredns
  {
    printf 'package main\nimport "%s/coremain"\n' $module
    for plugin in $COREDNS_PLUGINS; do printf 'import _ "%s/plugin/%s"\n' $module "$plugin"; done
    echo 'func main() { coremain.Run() }'
  } >coredns/main.go
  go get "$module@$1" && go_build "" -mod=mod ./coredns
}

# --- what a cluster of a built version has

# The etcd of the lab that goes with a version of Kubernetes.
etcd_beside() { if is_built "$1"; then echo 36; elif (($(minor_of "$1") < 22)); then echo 3.4.13; else echo 35; fi; }

coredns_tag() { if is_built "$(kubernetes_version)"; then echo $NEW_COREDNS; else echo v$COREDNS_VERSION; fi; }

# Where the images are that the hosts of this lab begin with: for a built version, its own beside those that all have.
images_store() {
  local version
  version=$(kubernetes_version)
  is_built "$version" || { kubernetes_store; return; }
  echo "$(kubernetes_store)/images-$version-$(sha256sum "$HERE/lib/kubernetes-build.sh" | cut -c1-8)"
}

build_cluster_once() {
  build_once kubernetes "$(kubernetes_version)"
  build_once containerd $NEW_CONTAINERD
  build_once coredns $NEW_COREDNS
  fetch_etcd_once 36
  [ -d "$(images_store)" ] || locked "$STORE/kubernetes.lock" more_images "$(images_store)" "$(kubernetes_store)" import_built_images
}

more_images() { # directory, the one whose images it has too, function that imports the others
  [ ! -d "$1" ] || return 0
  rm -rf "$1.new"
  mkdir -p "$1.new/containerd"
  share_images "$2/containerd" "$1.new/containerd"
  (set -e; with_importer "$1.new" "$3") </dev/null >"$STORE/kubernetes.log" 2>&1 9>&- ||
    die "images can't be made; the end of $STORE/kubernetes.log: $(tail -5 "$STORE/kubernetes.log")"
  mv "$1.new" "$1"
}

import_built_images() { # directory
  local version
  version=$(kubernetes_version)
  plane_images "$1" "$version" "$(kubernetes_programs "$version")"
  image_of "$1" '[]' "registry.k8s.io/kube-proxy:$version" "$(kubernetes_programs "$version")/kube-proxy" /usr/sbin/nft
  image_of "$1" '[]' "registry.k8s.io/etcd:$(etcd_tag 36)" "$STORE"/etcd/36/etcd*
  # kubeadm gives it 170 MiB.
  GARBAGE=100 image_of "$1" '["coredns"]' "registry.k8s.io/coredns/coredns:$NEW_COREDNS" "$BUILT/coredns-$NEW_COREDNS/coredns"
}

install_new_containerd() { # root
  install -m 755 "$BUILT/containerd-$NEW_CONTAINERD"/* "$1/usr/local/bin/"
  install -d "$1/etc/systemd/system/containerd.service.d"
  printf '[Service]\nExecStart=\nExecStart=/usr/local/bin/containerd\n' >"$1/etc/systemd/system/containerd.service.d/new.conf"
}
