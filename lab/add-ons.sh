# The manifests of network add-ons as their makers publish them, out of their Go modules. Only for plans: their images can't be had.

CALICO=v1.11.0-cni-plugin.0.20250813170300-a0db560f0520
CILIUM=v1.20.5

fetch_add_ons() {
  fetch_programs_once "$(kubernetes_version)"
  build_once manifests "$FLANNEL-${CALICO##*-}-$CILIUM"
  echo "$BUILT/manifests-$FLANNEL-${CALICO##*-}-$CILIUM"
}

module_dir() { go mod download -json "$1" | sed -n 's/^\s*"Dir": "\(.*\)",$/\1/p'; } # module@version

build_manifests() {
  local chart helm
  chart=$(module_dir "github.com/cilium/cilium@$CILIUM")/install/kubernetes/cilium
  helm=("$(kubernetes_programs "$(kubernetes_version)")/helm" template cilium "$chart" --namespace kube-system)
  install -D -m 644 -t bin "$(module_dir "github.com/flannel-io/flannel@$FLANNEL")/Documentation/kube-flannel.yml" \
    "$(module_dir "github.com/projectcalico/calico@$CALICO")"/manifests/{calico,operator-crds,tigera-operator,custom-resources}.yaml &&
    "${helm[@]}" >bin/cilium.yaml && "${helm[@]}" --set ipam.mode=kubernetes >bin/cilium-node-ranges.yaml
}
