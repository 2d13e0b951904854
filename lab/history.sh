# The checker of what clients of etcd see: history.go, with porcupine.

PORCUPINE=v1.3.1
ETCD_CLIENT=v3.6.17

# A change of its source or of these versions builds it again.
fetch_history() {
  local version
  version=$(cat "$HERE"/history.{go,sh} | sha256sum | cut -c1-8)
  build_once history "$version"
  echo "$BUILT/history-$version/history"
}

build_history() {
  mkdir history && cp "$HERE/history.go" history/ &&
    go get github.com/anishathalye/porcupine@$PORCUPINE go.etcd.io/etcd/client/v3@$ETCD_CLIENT && go_build "" -mod=mod ./history
}
