# Programs of Kubernetes that are newer than conda-forge's, built from their Go modules. There are no images of them: they serve for
# upgrades of the service layout.

# build_kubernetes VERSION DIRECTORY
build_kubernetes() {
  local version=$1 work=$2.build minor said=k8s.io/component-base/version
  [ ! -d "$2" ] || return 0
  minor=$(echo "$version" | cut -d. -f2)
  echo "lab: building Kubernetes $version (once, ten minutes)" >&2
  go_module "$work"
  (
    cd "$work" || exit 1
    # Its go.mod asks for its own libraries as v0.0.0, which doesn't exist.
    sed -n "s|^\s*\(k8s.io/[^ ]*\) => \./staging.*|-replace=\1=\1@v0.${version#v1.}|p" "$(go list -m -f '{{.GoMod}}' "k8s.io/kubernetes@$version")" | xargs go mod edit &&
      go get -tool k8s.io/kubernetes/cmd/kube{let,-apiserver,-controller-manager,-scheduler,-proxy}@"$version" &&
      go build -trimpath -gcflags all=-dwarf=false -ldflags "-s -w -X $said.gitVersion=$version -X $said.gitMajor=1 -X $said.gitMinor=$minor" -o bin/ tool
  ) </dev/null >"$STORE/built.log" 2>&1 9>&- || die "Kubernetes $version can't be built; the end of $STORE/built.log: $(tail -5 "$STORE/built.log")"
  mv "$work/bin" "$2"
  rm -rf "$work"
}
