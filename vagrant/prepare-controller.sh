#!/bin/sh
# What inventory.yml needs beside the machines: an SSH key, and the network add-on. `vagrant up` runs this. What is there stays.
set -eu
mkdir -p "$(dirname "$0")/.vagrant"
cd "$(dirname "$0")/.vagrant"
[ -e id ] || ssh-keygen -q -t ed25519 -N '' -f id
[ ! -e kube-flannel.yml ] || exit 0
curl -fsSL -o flannel.download https://github.com/flannel-io/flannel/releases/download/v0.27.4/kube-flannel.yml
# flannel would take the interface of the default route, which has 10.0.2.15 on every machine of VirtualBox.
awk '1; sub(/--kube-subnet-mgr$/, "--iface-regex=^192[.]168[.]56[.]") {print; found = 1} END {exit !found}' flannel.download >flannel.new
mv flannel.new kube-flannel.yml
rm flannel.download
