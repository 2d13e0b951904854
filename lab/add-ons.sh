# A real operator. It keeps a key in a Secret, and makes another if that is missing at its start.

SEALED_SECRETS=v0.27.1

fetch_operator() {
  build_once operator $SEALED_SECRETS
  echo "$BUILT/operator-$SEALED_SECRETS"
}

build_operator() {
  local module=github.com/bitnami-labs/sealed-secrets
  go get -tool $module/cmd/{controller,kubeseal}@"$1" && go_build "" $module/cmd/{controller,kubeseal}
}
