# A package source with containerd 2: the programs in /root/bin, and the other files of the host's package.
set -e
mkdir -p /tmp/p/DEBIAN /srv/next
dpkg -L containerd | grep 'containerd.service$' | xargs -I{} install -Dm 644 {} /tmp/p{}
install -D -t /tmp/p/usr/bin /root/bin/*
{ dpkg -s containerd | grep '^Package\|^Architecture\|^Maintainer\|^Depends\|^Description'; echo 'Version: 2.1.0'; } >/tmp/p/DEBIAN/control
deb=/srv/next/containerd.deb
dpkg-deb -Znone --build /tmp/p $deb >/dev/null
{ cat /tmp/p/DEBIAN/control; printf 'Filename: ./containerd.deb\nSize: %s\nSHA256: %.64s\n' "$(stat -c %s $deb)" "$(sha256sum $deb)"; } >/srv/next/Packages
rm -r /tmp/p /root/bin
echo 'deb [trusted=yes] file:/srv/next ./' >/etc/apt/sources.list.d/next.list
