# Debian's dnf with a source of two updates, of which one is excluded.
set -e
mv /root/sources.list.d /etc/apt/
apt-get -q update && apt-get -qy --no-install-recommends install dnf rpm createrepo-c
for name in held tool; do for version in 1 2; do
  printf 'Name: %s\nVersion: %s\nRelease: 1\nSummary: lab\nLicense: MIT\nBuildArch: noarch\n%%description\n%%files\n' $name $version >spec
  rpmbuild -bb --define '_rpmdir /srv/rpms' spec
done; done
createrepo_c /srv/rpms
mkdir -p /etc/yum.repos.d
printf '[lab]\nname=lab\nbaseurl=file:///srv/rpms\ngpgcheck=0\n' >/etc/yum.repos.d/lab.repo
dnf -y install held-1 tool-1
echo exclude=held >>/etc/yum.repos.d/lab.repo
