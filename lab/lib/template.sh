# Finished clusters, kept switched off: a lab begins with a copy of one and only has to power it on. Every lab has a network of its own
# with the same addresses, so nothing in a copy has to be changed.

# clone LAYOUT HOST...: this lab with a cluster of that layout, from its template, which is made the first time.
clone() {
  local layout=$1 template host began_at began=$SECONDS
  shift
  need_hosts "$@"
  layout_of "$layout" >/dev/null
  [ -z "$(hosts)" ] || die "lab $LAB has hosts already: lab down first"
  image
  template=$(template_dir "$layout" "$@")
  [ -d "$template" ] || locked "$template.lock" make_template "$template" "$layout" "$@"
  touch "$template"
  mkdir -p "$STATE"
  cp -a "$template/lab/." "$STATE/"
  make_lab
  [ ! -e "$STATE/sources" ] || { choose_sources ""; serve_sources; }
  for host; do
    mkdir -p "$(host_dir "$host")"
    echo "$template/disks/$host" >"$(host_dir "$host")/template"
    cp "$template/known/$host" "$(host_dir "$host")/known"
  done
  began_at=$(date -u +%FT%TZ)
  each power_on "$@"
  each wait_ssh "$@"
  until_cloned_cluster_serves "$layout" "$began_at" "$@"
  echo "$layout on $*, ready after $((SECONDS - began)) s"
}

# "PROGRAM VERSION" of a layout's name.
layout_of() {
  case $1 in
    etcd-3* | kubernetes-v[0-9]* | kubespray-v[0-9]* | kubeadm-v[0-9]* | packages-v[0-9]* | balanced-v1.33.4 | checkout-v1.33.4) echo "${1%%-*} ${1#*-}" ;;
    *) die "no such layout: '$1'; there are etcd-VERSION, kubespray-VERSION, kubernetes-VERSION, kubeadm-VERSION, packages-VERSION, balanced-v1.33.4 and checkout-v1.33.4" ;;
  esac
}

# Another recipe, image, choice of hosts or pace of etcd is another template.
template_dir() {
  local sum sources= pace=${LAB_ETCD:-}
  # Its hosts trust the key of one repository.
  [[ $1 != packages-* && $1 != balanced-* ]] || sources=$(choose_sources "${1#*-}"; fetch_sources_once; cat "$HERE/empty.sh" "$(repository_certificate)" "$(sources_store)"/packages/*/*/*/deb/Release.key) || exit
  # kubespray sets the pace of its etcd.
  [[ $1 != checkout-* ]] || { pace=; sources=$(set -e; checkout_recipe "${1#*-}"); } || exit
  sum=$(echo "$pace $*$sources" | sha256sum | cut -c1-8)
  echo "$STORE/templates/$1-$(recipe)-$sum"
}

recipe() { { cat "$HERE"/lib/*; image_dir; } | sha256sum | cut -c1-8; }

# The hosts with the numbers 1 to 3 are members of etcd and control-plane nodes; the others are workers.
planes_among() { printf '%s\n' "$@" | grep '[^0-9][123]$'; }

make_template() { # directory, layout, hosts
  local dir=$1 layout=$2 program version began=$SECONDS
  shift 2
  [ ! -d "$dir" ] || return 0
  read -r program version <<<"$(layout_of "$layout")"
  mkdir -p "$BUILT"
  echo "lab: making the template $layout of $# hosts (once)" >&2
  (
    exec 9>&-
    # Also where a run before this one was interrupted.
    LAB=template-$(basename "$dir" | tr -d .)
    STATE=$LABS/$LAB NETNS=lab.$LAB
    export LAB
    unset LAB_DISK LAB_SYSTEM
    trap 'down; stop_orphaned_sources' EXIT
    down
    make_lab
    : >"$STATE/without-logind"
    each power_on "$@"
    each wait_ssh "$@"
    case $program in
      etcd) etcd "$version" "$@" ;;
      kubernetes | kubespray) KEYS=ec; etcd "$(etcd_beside "$version")" $(planes_among "$@"); "$program" "$version" "$@"; nodes_ready "" $# ;;
      kubeadm) kubeadm "$version" "$@" ;;
      packages) from_packages "$version" "$@" ;;
      balanced) BALANCED=yes from_packages "$version" "$@" ;;
      checkout) from_checkout "$version" "$@" ;;
    esac
    [ "$program" = etcd ] || let_go_of_leases "$@"
    each power_off "$@"
    keep_template "$dir" "$@"
  ) >"$dir.log" 2>&1 </dev/null || die "the template $layout can't be made; the end of $dir.log: $(tail -5 "$dir.log")"
  rm -f "$dir.log"
  echo "lab: template $layout ready after $((SECONDS - began)) s" >&2
}

# Whoever starts with a copy would wait until the leaders of before have been silent for long enough.
let_go_of_leases() {
  local host
  # Nodes may be ready before the controllers have made what each pod needs.
  (kubectl wait --for=create --timeout=120s serviceaccount/default) || die "the controllers don't work"
  for host; do inside "$host" sh -c 'systemctl stop kubelet; systemctl stop kube-controller-manager kube-scheduler 2>/dev/null; pkill -x "kube-controller|kube-scheduler"; exit 0'; done
  (kubectl delete lease --namespace kube-system kube-controller-manager kube-scheduler)
}

# Containers aren't kept: each copy begins with the images alone.
keep_template() { # directory, hosts
  local dir=$1 host root
  shift
  rm -rf --one-file-system "$dir.new"
  mkdir -p "$dir.new"/{disks,known,lab}
  for host; do
    root=$(host_dir "$host")/root
    rm -rf "$root"/var/lib/{cni,kubelet/pods} "$root"/var/log/{containers,pods,journal}
    unmount "$root"
    mv "$(host_dir "$host")/up" "$dir.new/disks/$host"
    cp "$(host_dir "$host")/known" "$dir.new/known/$host"
  done
  (cd "$STATE" && cp -a --parents id id.pub known_hosts mirrors image without-logind pki etcd etcd-version kubernetes kubeadm kubespray packages sources checkout planes \
    "$dir.new/lab/" 2>/dev/null) || true
  # Each host has programs of its own, which are the same everywhere: half a gigabyte a host on the disk and in memory.
  hardlink --quiet --content --minimum-size 1M "$dir.new/disks" "$(kubernetes_store)"/v* "$STORE"/etcd/* "$BUILT" 2>/dev/null || true
  mv "$dir.new" "$dir"
}

# Everything that a copy says of itself at first is what was true of the template: only what was said since counts.
until_cloned_cluster_serves() { # layout, when it was powered on, hosts
  local layout=$1 since=$2 host
  shift 2
  for host in $(members); do
    [ -e "$STATE/kubeadm" ] || inside "$host" systemctl start etcd || die "etcd doesn't start on $host; see: lab sh $host journalctl -u etcd"
  done
  case $layout in etcd-*) return 0 ;; esac
  for host in $(control_plane_nodes); do serving "$host"; done
  nodes_ready "$since" $(($# - $(members | wc -w) + $(control_plane_nodes | wc -w)))
  case $layout in kubespray-* | packages-* | balanced-* | checkout-*) addons_ready "$since" ;; esac
}
