#!/bin/sh
# provision.sh PUBLIC_KEY: what kopsrun leaves to a machine's owner. Vagrant runs this as root on each machine.
set -eu
install -d -m 700 -o vagrant -g vagrant /home/vagrant/.ssh
grep -qsxF "$1" /home/vagrant/.ssh/authorized_keys || echo "$1" >>/home/vagrant/.ssh/authorized_keys
chown vagrant: /home/vagrant/.ssh/authorized_keys

systemctl -q mask swap.target
systemd-detect-virt -qc || swapoff -a
# Only this computer reaches the machines.
! systemctl -q is-active firewalld || systemctl disable --now firewalld

# As kubeadm's install guide has it.
if [ -e /sys/fs/selinux/enforce ]; then
  setenforce 0
  sed -i 's/^SELINUX=enforcing/SELINUX=permissive/' /etc/selinux/config
fi

# Red Hat's family has no containerd of its own.
[ ! -d /etc/yum.repos.d ] || [ -e /etc/yum.repos.d/docker-ce.repo ] ||
  curl -fsSL -o /etc/yum.repos.d/docker-ce.repo https://download.docker.com/linux/rhel/docker-ce.repo
