# A cluster that the real kubespray makes: its cluster.yml, from the checkout in KOPSRUN_KUBESPRAY, on empty machines (empty.sh).
# The hosts 1 and 2 are control-plane nodes and etcd members, host 3 is only an etcd member, and the others are workers.

CHECKOUT_VERSION=v1.33.4

need_checkout() {
  [[ ${KOPSRUN_KUBESPRAY:-} == /* && -e $KOPSRUN_KUBESPRAY/cluster.yml ]] ||
    die "KOPSRUN_KUBESPRAY must be the absolute path of a checkout of kubespray; not '${KOPSRUN_KUBESPRAY:-}'"
}

# All that a template of this layout depends on, beside lib/.
checkout_recipe() { # version
  need_checkout
  choose_sources "$1"
  fetch_sources_once
  fetch_files_once
  cat "$HERE"/{empty,checkout}.sh "$(files_store)/SHA256SUMS"
  sources_store
  (cd "$KOPSRUN_KUBESPRAY" && find roles playbooks inventory/sample -type f -print0 | LC_ALL=C sort -z | xargs -0 cat | sha256sum)
}

from_checkout() { # version, hosts
  local version=${1:-} inventory=$STATE/mycluster
  shift || true
  need_checkout
  [[ $version == "$CHECKOUT_VERSION" && $# -ge 4 && $(planes_among "$@" | xargs) == "${*:1:3}" ]] ||
    die "usage: lab checkout $CHECKOUT_VERSION node1 node2 node3 node4..."
  choose_sources "$version"
  fetch_files_once
  mkdir -p "$STATE/checkout"
  cp -r --no-preserve=mode "$KOPSRUN_KUBESPRAY/inventory/sample/group_vars" "$STATE/checkout/"
  # The first host of each group is not the first by name: releases of kubespray differ in which of the two they take first.
  echo "$2 $1" >"$STATE/planes"
  echo "$2 $1 $3" >"$STATE/etcd"
  prepare_for_checkout "$@"

  write_group_vars "$inventory"
  inventory >"$inventory/inventory.yml"
  (run_in_checkout kopsrun ansible-playbook -i "$inventory/inventory.yml" --vault-password-file "$inventory/vault-password" cluster.yml) ||
    die "kubespray's cluster.yml has failed"
  cp -r "$inventory/credentials" "$STATE/checkout/"
  nodes_ready "" $(($# - 1))
  addons_ready ""
}

# As kubespray's users do, so that its ansible.cfg counts. That would cache the facts of all labs in one directory.
run_in_checkout() { # command
  cd "$KOPSRUN_KUBESPRAY" || exit
  ANSIBLE_CACHE_PLUGIN_CONNECTION=$STATE/facts enter_network "$@"
}

# Empty machines with what kubespray expects of a system, and a host of the lab lacks.
prepare_for_checkout() { # hosts
  local host
  empty_machines "$CHECKOUT_VERSION" "$@"
  rm "$STATE/kubeadm"
  for host; do
    put "$host" /root/kmod.deb <"$(files_store)/kmod.deb"
    inside "$host" sh -c 'dpkg --install /root/kmod.deb && rm /root/kmod.deb' >/dev/null || die "kmod can't be installed on $host"
    echo kernel/net/netfilter/nf_tables.ko | put "$host" "/lib/modules/$(uname -r)/modules.builtin"
    # A stand-in: Ansible's modprobe reads /proc/modules, which a kernel without modules doesn't have.
    [ -e /proc/modules ] || put "$host" /usr/lib/python3/dist-packages/lab.pth <<'TEXT'
import builtins; builtins.open = lambda file, *a, _open=open, **k: _open("/dev/null" if file == "/proc/modules" else file, *a, **k)
TEXT
  done
}

# group-vars DIRECTORY: what lies beside a user's inventory. The checkout's sample variables, the lab's own, and the vault password.
write_group_vars() {
  local dir=${1:?usage: lab group-vars DIRECTORY}
  [ -e "$STATE/checkout" ] || die "kubespray has not made the cluster of lab $LAB: lab clone checkout-$CHECKOUT_VERSION HOST... first"
  choose_sources ""
  mkdir -p "$dir"
  cp -r "$STATE/checkout/." "$dir/"
  echo "$LAB_PASSWORD" | install -m 600 /dev/stdin "$dir/vault-password"
  PATH=$(kopsrun_path) kopsrun vault encrypt-string --vault-password-file "$dir/vault-password" --name files_repo \
    "http://$NET.1:$FILES_PORT" >"$dir/group_vars/all/vault.yml" || die "kopsrun can't encrypt a variable; is it built?"
  echo "kube_version: ${CHECKOUT_VERSION#v}" >"$dir/group_vars/all/version.yml"
  offline_vars >"$dir/group_vars/all/mirror.yml"
  # Hosts of etcd read some of them too. In k8s_cluster they override the sample.
  cluster_vars | tee "$dir/group_vars/all/lab.yml" >"$dir/group_vars/k8s_cluster/lab.yml"
}

# An inventory can't override the tables of checksums, only the value that kubespray takes from each.
offline_vars() {
  local name old new
  { read -r old; read -r new; } < <(mirrored_etcd_versions)
  cat <<TEXT
# As in kubespray, it follows the version of Kubernetes.
etcd_version: "{{ '$old' if kube_version is version('1.34', '<') else '$new' }}"
containerd_version: $("$(runtime_store)/bin/containerd" --version | grep -oE '[0-9]+(\.[0-9]+){2}' | head -1)
image_command_tool: crictl
nginx_image_tag: "1"
containerd_registries_mirrors:
$(for name in registry.k8s.io docker.io; do
    echo "  - {prefix: $name, mirrors: [{host: 'http://$NET.1:$REGISTRY_PORT', capabilities: [pull, resolve]}]}"
  done)
dl_k8s_io_url: "{{ files_repo }}/dl.k8s.io"
$(for name in kubelet kubeadm kubectl; do
    echo "${name}_binary_checksum: \"{{ mirror_checksums['dl.k8s.io/release/v' ~ kube_version ~ '/bin/linux/amd64/$name'] }}\""
  done)
etcd_download_url: "{{ files_repo }}/etcd-v{{ etcd_version }}-linux-amd64.tar.gz"
etcd_binary_checksum: "{{ mirror_checksums['etcd-v' ~ etcd_version ~ '-linux-amd64.tar.gz'] }}"
$(download_vars cni binary cni-plugins.tgz)
$(download_vars crictl binary crictl.tar.gz)
$(download_vars runc binary runc)
$(download_vars nerdctl archive nerdctl.tar.gz)
$(download_vars containerd archive containerd.tar.gz)
mirror_checksums:
$(sed -E 's/^(\w+) \*(.*)/  \2: sha256:\1/' "$(files_store)/SHA256SUMS")
TEXT
}

download_vars() { # program, kubespray's word for its file, file
  printf '%s_download_url: "{{ files_repo }}/%s"\n' "$1" "$3"
  printf "%s_%s_checksum: \"{{ mirror_checksums['%s'] }}\"\n" "$1" "$2" "$3"
}

cluster_vars() {
  cat <<TEXT
# The registry has no Calico, node-local DNS or DNS autoscaler.
kube_network_plugin: custom_cni
custom_cni_manifests: [$(sources_store)/network.yml]
enable_nodelocaldns: false
enable_dns_autoscaler: false
upstream_dns_servers: [$NET.1]
# Hosts share the kernel, the cgroups and the disk of one machine.
kube_proxy_mode: nftables
kube_proxy_conntrack_max_per_core: 0
kube_proxy_conntrack_tcp_established_timeout: 0s
kube_proxy_conntrack_tcp_close_wait_timeout: 0s
containerd_base_runtime_spec_rlimit_nofile: 4096
containerd_disable_apparmor: true
containerd_extra_runtime_args: {restrict_oom_score_adj: true, cni.bin_dirs: [/opt/cni/bin]}
kubelet_fail_swap_on: false
kubelet_swap_behavior: NoSwap
kubelet_make_iptables_util_chains: false
kubelet_image_gc_high_threshold: 100
kubelet_config_extra_args:
  evictionHard: {memory.available: 1Mi, nodefs.available: 1Mi, imagefs.available: 1Mi}
kubeadm_ignore_preflight_errors: [SystemVerification, ExternalEtcdVersion, Swap, NumCPU]
TEXT
}
