# Follows updates.sh. A third party's source, a pin to an older version, and Kubernetes' source, which is gone.
for name in runtime huge; do package $name 1 old; done
package etcd-client 2 old
dpkg -i /srv/old/runtime.deb /srv/old/huge.deb /srv/old/etcd-client.deb >/dev/null
package runtime 2 docker
package etcd-client 1 docker
mkdir -p /tmp/p/DEBIAN /etc/apt/sources.list.d
printf 'Package: huge\nArchitecture: all\nMaintainer: lab\nDescription: lab\nInstalled-Size: 2000000000\n' >/tmp/p/DEBIAN/control
package huge 2 docker
echo 'deb [trusted=yes] file:/srv/docker ./' >/etc/apt/sources.list.d/docker.list
echo 'deb file:/srv/gone/core:/stable:/v1.30/deb/ /' >/etc/apt/sources.list.d/kubernetes.list
printf 'Package: etcd-client\nPin: version 1\nPin-Priority: 1000\n' >/etc/apt/preferences.d/old
