# Kubernetes' own conformance tests, and the images that they start.

CONFORMANCE=v1.34.3

# The lab's registry gets the images. Prints the directory of e2e.test and of its runner, ginkgo.
provide_conformance() {
  build_once conformance $CONFORMANCE
  [ -x /usr/bin/dig ] && [ -x /usr/bin/nc.openbsd ] || install_packages bind9-dnsutils netcat-openbsd
  publish_once import_conformance_images
  echo "$BUILT/conformance-$CONFORMANCE"
}

build_conformance() {
  local said=k8s.io/component-base/version minor=${1#v1.} tests=k8s.io/kubernetes/test flags
  flags="-X $said.gitVersion=$1 -X $said.gitMajor=1 -X $said.gitMinor=${minor%.*}"
  # Its go.mod asks for its own libraries as v0.0.0, which doesn't exist.
  sed -n "s|^\s*\(k8s.io/[^ ]*\) => \./staging.*|-replace=\1=\1@v0.$minor|p" "$(go list -m -f '{{.GoMod}}' "k8s.io/kubernetes@$1")" | xargs go mod edit &&
    go get -t $tests/{e2e,images/agnhost}@"$1" &&
    go_build "$flags" -mod=mod $tests/images/agnhost k8s.io/sample-apiserver github.com/onsi/ginkgo/v2/ginkgo &&
    go test -c -vet=off -trimpath -gcflags 'all=-dwarf=false -l' -ldflags "-s -w $flags" -o bin/ $tests/e2e
}

# Stand-ins for the published images, under their names: agnhost and the sample API server are the real programs, the others are Debian's.
import_conformance_images() { # directory
  local names=registry.k8s.io/e2e-test-images root=$1/image/root built=$BUILT/conformance-$CONFORMANCE debian=$1/debian
  local GARBAGE=100 busybox=$1/debian/bin/busybox
  own_apt "$(image_suite)" "$1/apt" deb
  # The shell of the static busybox would call its own nc, which lacks options.
  unpack_debs "$debian" busybox nginx libnginx-mod-stream

  link_applets "$root" "$busybox"
  image_of "$1" '[], "Cmd": ["sh"]' $names/busybox:1.37.0-1 "$busybox"

  link_applets "$root" "$busybox"
  mkdir "$root/uploads"
  ln -s usr/local/bin/agnhost "$root/agnhost"
  ln -s agnhost "$root/agnhost-2"
  ln -sf ../usr/local/bin/nc.openbsd "$root/bin/nc"
  ln -s ../usr/local/bin/bash "$root/bin/bash"
  openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=localhost -keyout "$root/localhost.key" -out "$root/localhost.crt"
  image_of "$1" '["/agnhost"], "Cmd": ["pause"]' "$names/agnhost:2.56 $names/jessie-dnsutils:1.7" "$built/agnhost" "$busybox" \
    /usr/bin/{bash,curl,dig,getent,nc.openbsd}

  link_applets "$root" "$busybox"
  echo 'It works!' | install -D -m 644 /dev/stdin "$root/usr/local/apache2/htdocs/index.html"
  echo 'daemon off; error_log stderr; events {} http { access_log off; server { listen 80; root /usr/local/apache2/htdocs; } }' |
    install -D -m 644 /dev/stdin "$root/etc/nginx/nginx.conf"
  image_of "$1" '[], "Cmd": ["nginx"]' "$(echo $names/httpd:2.4.3{8,9}-4 $names/nginx:1.1{4,5}-4)" "$debian/usr/sbin/nginx" "$busybox"

  image_of "$1" '["sample-apiserver"]' $names/sample-apiserver:1.29.2 "$built/sample-apiserver"
  image_of "$1" '[]' registry.k8s.io/etcd:3.6.4-0 "$STORE"/etcd/35/etcd*
}

# The next image has busybox's commands under their own names, and a /tmp for all users.
link_applets() { # root of the image, busybox
  local applet
  install -d "$1/bin"
  install -d -m 1777 "$1/tmp"
  for applet in $("$2" --list | grep -vx sh); do ln -s ../usr/local/bin/busybox "$1/bin/$applet"; done
}
