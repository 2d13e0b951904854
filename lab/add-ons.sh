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

# A real operator with its chart. It keeps a key in a Secret, and makes another if that is missing at its start.
SEALED_SECRETS=v0.27.1

fetch_operator() {
  build_once operator $SEALED_SECRETS
  echo "$BUILT/operator-$SEALED_SECRETS"
}

build_operator() {
  local module=github.com/bitnami-labs/sealed-secrets
  go get -tool $module/cmd/{controller,kubeseal}@"$1" && go_build "" $module/cmd/{controller,kubeseal} &&
    cp -r --no-preserve=mode "$(module_dir "$module@$1")/helm/sealed-secrets" bin/chart
}
