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
  local tests=k8s.io/kubernetes/test
  pin_kubernetes_libraries "$1" &&
    go get -t $tests/{e2e,images/agnhost}@"$1" &&
    go_build "$(version_flags "$1")" -mod=mod $tests/images/{agnhost,nonewprivs} k8s.io/sample-apiserver github.com/onsi/ginkgo/v2/ginkgo &&
    go_compile test "$(version_flags "$1")" -c -vet=off $tests/e2e
}

# Stand-ins for the published images, under their names: agnhost, nonewprivs and the sample API server are the real programs,
# the others are Debian's.
import_conformance_images() { # directory
  local names=registry.k8s.io/e2e-test-images built=$BUILT/conformance-$CONFORMANCE debian=$1/debian
  local GARBAGE=100 busybox=$1/debian/bin/busybox
  own_apt "$(image_suite)" "$1/apt" deb
  # The shell of the static busybox would call its own nc, which lacks options.
  unpack_debs "$debian" busybox nginx libnginx-mod-stream

  write_busybox_files "$1/busybox" "$busybox"
  FILES=$1/busybox COMMAND='["sh"]' image_of "$1" '[]' $names/busybox:1.37.0-1 "$busybox"

  write_agnhost_files "$1/agnhost" "$busybox"
  FILES=$1/agnhost COMMAND='["pause"]' image_of "$1" '["/agnhost"]' "$names/agnhost:2.56 $names/jessie-dnsutils:1.7" \
    "$built/agnhost" "$busybox" /usr/bin/{bash,curl,dig,getent,nc.openbsd}

  write_web_files "$1/web" "$busybox"
  FILES=$1/web COMMAND='["nginx"]' image_of "$1" '[]' "$(echo $names/httpd:2.4.3{8,9}-4 $names/nginx:1.1{4,5}-4 $names/nautilus:1.7)" \
    "$debian/usr/sbin/nginx" "$busybox"

  install -D -m 4755 "$built/nonewprivs" "$1/setuid/nonewprivs"
  FILES=$1/setuid image_of "$1" '["/nonewprivs"]' $names/nonewprivs:1.3 "$busybox"

  image_of "$1" '["sample-apiserver"]' $names/sample-apiserver:1.29.2 "$built/sample-apiserver"
  image_of "$1" '[]' registry.k8s.io/etcd:3.6.4-0 "$STORE"/etcd/35/etcd*
}

# busybox's commands under their own names, and a /tmp for all users.
write_busybox_files() { # directory, busybox
  local applet
  install -d "$1/bin"
  install -d -m 1777 "$1/tmp"
  for applet in $("$2" --list | grep -vx sh); do ln -s ../usr/local/bin/busybox "$1/bin/$applet"; done
}

write_agnhost_files() { # directory, busybox
  write_busybox_files "$@"
  mkdir "$1/uploads"
  ln -s usr/local/bin/agnhost "$1/agnhost"
  ln -s agnhost "$1/agnhost-2"
  ln -sf ../usr/local/bin/nc.openbsd "$1/bin/nc"
  ln -s ../usr/local/bin/bash "$1/bin/bash"
  openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=localhost -keyout "$1/localhost.key" -out "$1/localhost.crt"
}

write_web_files() { # directory, busybox
  write_busybox_files "$@"
  echo 'It works!' | install -D -m 644 /dev/stdin "$1/usr/local/apache2/htdocs/index.html"
  echo '{"image": "nautilus.jpg"}' >"$1/usr/local/apache2/htdocs/data.json"
  echo 'daemon off; error_log stderr; events {} http { access_log off; server { listen 80; root /usr/local/apache2/htdocs; } }' |
    install -D -m 644 /dev/stdin "$1/etc/nginx/nginx.conf"
}
