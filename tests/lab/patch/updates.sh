# Two package sources on the host's disk. libssl is the host's own with a higher version. The kernel is a stand-in: hosts of the lab
# can't boot one. Only where $kernel is true it has an update.
set -e
# A later chapter of a journey gives the same host updates again.
rm -rf /srv/old /srv/security /srv/updates
systemctl stop tailscaled myapp@1 2>/dev/null || true
systemctl reset-failed
package() { # name, version, source
  mkdir -p /tmp/p/DEBIAN /srv/$3
  [ -e /tmp/p/DEBIAN/control ] || printf 'Package: %s\nArchitecture: all\nMaintainer: lab\nDescription: lab\n' $1 >/tmp/p/DEBIAN/control
  echo "Version: $2" >>/tmp/p/DEBIAN/control
  deb=/srv/$3/$1.deb
  dpkg-deb -Znone --build /tmp/p $deb >/dev/null
  { cat /tmp/p/DEBIAN/control; printf 'Filename: ./%s.deb\nSize: %s\nSHA256: %.64s\n\n' $1 $(stat -c %s $deb) "$(sha256sum $deb)"; } >>/srv/$3/Packages
  rm -r /tmp/p
}
for name in linux-image-lab held tool; do package $name 1 old; done
dpkg -i /srv/old/*.deb >/dev/null
apt-mark hold held >/dev/null
package held 2 security
package tool 2 updates
if $kernel; then
  install -D /dev/null /tmp/p/boot/vmlinuz-2
  package linux-image-lab 2 security
fi
ssl=$(dpkg -S '*/libssl.so.3' | cut -d: -f1)
mkdir -p /tmp/p/DEBIAN
dpkg -L $ssl | grep '\.so' | xargs -I{} install -Dm 644 {} /tmp/p{}
dpkg -s $ssl | grep -v '^Status\|^Version' >/tmp/p/DEBIAN/control
version=$(dpkg-query -Wf '${Version}' $ssl)
case $version in *.*) version=9 ;; *) version=$((version + 1)) ;; esac
package $ssl $version security
# Both use libssl. Nobody knows what the first one carries.
for name in tailscaled myapp@1; do systemd-run --quiet --unit=$name sh -c 'sleep infinity | openssl dgst' >&2; done
[ ! -e /etc/apt/sources.list.d ] || mv /etc/apt/sources.list.d /root/
for source in security updates; do
  printf 'Origin: lab\nDate: %s\nSHA256:\n %.64s %s Packages\n' "$(date -Ru)" "$(sha256sum /srv/$source/Packages)" "$(stat -c %s /srv/$source/Packages)" >/srv/$source/Release
done
printf 'deb [trusted=yes] file:/srv/%s ./\n' security updates >/etc/apt/sources.list
echo $ssl
