# Real programs that run on clusters, built with Go.

# An operator that keeps a key in a Secret, and makes another if that is missing at its start.
SEALED_SECRETS=v0.27.1

fetch_operator() {
  build_once operator $SEALED_SECRETS
  echo "$BUILT/operator-$SEALED_SECRETS"
}

build_operator() {
  local module=github.com/bitnami-labs/sealed-secrets
  go get -tool $module/cmd/{controller,kubeseal}@"$1" && go_build "" $module/cmd/{controller,kubeseal}
}

# A CNI plugin that keeps the pods' addresses in the API.
WHEREABOUTS=v0.9.2

fetch_whereabouts() {
  build_once whereabouts $WHEREABOUTS
  echo "$BUILT/whereabouts-$WHEREABOUTS/whereabouts"
}

build_whereabouts() {
  go get -tool "github.com/k8snetworkplumbingwg/whereabouts/cmd@$1" && go_build "" tool && mv bin/cmd bin/whereabouts
}

# It can enforce NetworkPolicies beside any other network add-on.
KUBE_ROUTER=v2.12.1

fetch_kube_router() {
  build_once kube_router $KUBE_ROUTER
  echo "$BUILT/kube_router-$KUBE_ROUTER/kube-router"
}

build_kube_router() { go get -tool "github.com/cloudnativelabs/kube-router/v2/cmd/kube-router@$1" && go_build "" tool; }

# --- more images for empty machines (empty.sh)

METALLB=v0.15.2

# images NAME: the lab's registry gets these images too.
provide_images() {
  case ${1:-} in
    conformance) provide_conformance ;;
    metallb) build_once metallb $METALLB; publish_once import_metallb_image ;;
    ipvs) [ -x /usr/sbin/ipset ] || install_packages ipset; publish_once import_ipvs_image ;;
    *) die "usage: lab images conformance|metallb|ipvs" ;;
  esac
}

build_metallb() { go get -tool go.universe.tf/metallb/{controller,speaker}@"$1" && go_build "" tool; }

import_metallb_image() { GARBAGE=100 image_of "$1" '[]' docker.io/lab/metallb:1 "$BUILT/metallb-$METALLB"/*; } # directory

# kube-proxy with the programs that it calls in that mode.
import_ipvs_image() { # directory
  image_of "$1" '[]' docker.io/lab/ipvs-proxy:1 /usr/sbin/ip{,6}tables{,-save,-restore} /usr/sbin/ipset \
    "$(kubernetes_programs "${EMPTY_VERSIONS%% *}")/kube-proxy"
}

# publish_once FUNCTION: the registry has what `FUNCTION DIRECTORY` imports. All labs with the same sources share its storage.
publish_once() {
  local mark
  [ -e "$STATE/sources.pids" ] || die "this lab has no registry: lab empty HOST... first"
  choose_sources ""
  mark=$(sources_store)/$1-$(cat "$HERE"/{add-ons,conformance}.sh | sha256sum | cut -c1-8)
  [ -e "$mark" ] || locked "$BUILT/sources.lock" publish_images "$1" "$mark"
}

publish_images() { # function, file that says that it is done
  local dir=$BUILT/publishing IMPORT=$1
  [ ! -e "$2" ] || return 0
  rm -rf "$dir"
  (set -e; with_importer "$dir" import_and_push) </dev/null >"$dir.log" 2>&1 9>&- || die "images can't be made; the end of $dir.log: $(tail -5 "$dir.log")"
  rm -rf "$dir" "$dir.log"
  touch "$2"
}

import_and_push() { # directory
  "$IMPORT" "$1"
  push_images "$1" "$NET.1:$REGISTRY_PORT" nsenter --net="/run/netns/$NETNS"
}
