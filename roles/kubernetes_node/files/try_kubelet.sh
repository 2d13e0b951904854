# Starts the kubelet ("$@") for a moment, without the cluster and without pods. Fails with the reason why it doesn't work.
# shellcheck shell=sh
systemctl stop kubelet.service
dir=/var/lib/kopsrun/kubelet-trial
clean_up() {
  systemctl kill -s KILL kopsrun-trial.service
  systemctl stop kopsrun-trial.service
  umount "$dir/root"
  rm -rf --one-file-system "$dir"
} 2>/dev/null
clean_up
trap clean_up EXIT
mkdir -p "$dir/pods" && chmod 700 "$dir" && : >"$dir/log" || exit
systemd-run -q --collect --unit kopsrun-trial -p RuntimeMaxSec=60 -p "StandardError=file:$dir/log" "$@" \
  --kubeconfig= --bootstrap-kubeconfig= --rotate-certificates=false --rotate-server-certificates=false --root-dir="$dir/root" --cert-dir="$dir/pki" \
  --pod-manifest-path="$dir/pods" --enable-server=false --read-only-port=0 --healthz-port=0 --authentication-token-webhook=false \
  --authorization-mode=AlwaysAllow --anonymous-auth=true --cloud-provider= --image-gc-high-threshold=100 || exit
# It says so when the runtime has answered, and the cgroups and the kernel's settings are accepted (initializeRuntimeDependentModules in kubelet.go).
until grep -q 'Starting Kubelet Plugin Manager' "$dir/log"; do
  if ! systemctl -q is-active kopsrun-trial.service; then
    { echo 'it has ended without a message'; grep -E '^([EF][0-9]|Error|error)|"err":' "$dir/log"; } | tail -n 1 | sed 's/^[EF][0-9][^]]*] //' | cut -c -500 >&2
    exit 1
  fi
  sleep 0.05
done
