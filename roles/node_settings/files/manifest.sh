# Applies $manifest. Workloads that it changes and that aren't ready after $timeout seconds get their earlier pods back.
# shellcheck shell=sh disable=SC2154
set -eu
trap 'rm -rf "$manifest" "$manifest".*' EXIT
kube() { kubectl --kubeconfig /etc/kubernetes/admin.conf --cache-dir "$manifest.cache" "$@"; }
apply() { kube apply --server-side --force-conflicts --validate=false -f "$manifest" "$@" >/dev/null; }
list_workloads() {
  kube get -f "$manifest" --ignore-not-found --no-headers -o custom-columns=A:.kind,B:.metadata.namespace,C:.metadata.name,D:.metadata.generation \
    2>/dev/null | awk '$1 ~ /^(DaemonSet|Deployment|StatefulSet)$/ { print $1, $2, $3, $4 }'
}

# A dry run can't know the namespaces and definitions that the manifest itself brings.
said=$(apply --dry-run=server 2>&1) || ! echo "$said" | grep -vE 'not found|no matches for kind|ensure CRDs are installed|^Warning' >&2 || exit 1
list_workloads >"$manifest.before"
apply 2>/dev/null || { sleep 5 && apply; }
list_workloads >"$manifest.after"
failed=
while read -r kind namespace name generation; do
  ! grep -qxF "$kind $namespace $name $generation" "$manifest.before" || continue
  said=$(kube -n "$namespace" rollout status "$kind/$name" --timeout "${timeout}s" 2>&1) && continue
  case $said in *'only available for'*) continue ;; esac
  failed=yes
  if kube -n "$namespace" rollout undo "$kind/$name" >/dev/null 2>&1; then
    echo "$kind $namespace/$name did not become ready, and has its earlier pods back" >&2
  else
    echo "$kind $namespace/$name is not ready" >&2
  fi
done <"$manifest.after"
[ -z "$failed" ]
