#!/bin/bash
# by-hand.sh FUNCTION: the floors of benches/operations, and what comes before each measurement. PLANES has the control-plane hosts.
# A floor follows Kubernetes' documentation, one node at a time. It waits only until the node serves again, and checks nothing else.
# shellcheck disable=SC2016 # scripts for the hosts
set -euo pipefail
LAB_TOOL=$(dirname "$(readlink -f "$0")")/../../lab/lab
WORKER=node4
NEW=1.34.3
READY="{.status.conditions[?(@.type=='Ready')].status}"

lab() { "$LAB_TOOL" "$@"; }
kubectl() { lab sh node1 kubectl --kubeconfig /etc/kubernetes/admin.conf "$@"; }
patiently() { for _ in $(seq 600); do "$@" && return; sleep 0.3; done; return 1; }

# The script runs in /etc/kubernetes, and has the functions below.
on() { # host, script
  lab sh "$1" bash -ec "export DEBIAN_FRONTEND=noninteractive; $(declare -f patiently find_process wait_for_restart restart_pods edit_api_server install_held write_authority)
    cd /etc/kubernetes 2>/dev/null || cd /; $2"
}

find_process() { pgrep -f "^[^ ]*$1 "; }

wait_for_restart() { # old process of the API server or of etcd
  while kill -0 "$1" 2>/dev/null; do sleep 0.3; done
  patiently curl -skf -m 2 https://127.0.0.1:6443/readyz
}

# The kubelet starts the pods again. Only the first program is waited for.
restart_pods() { # programs
  local old program
  old=$(find_process "$1")
  for program; do pkill -f "^[^ ]*$program " || true; done
  wait_for_restart "$old"
}

# A changed manifest makes a new pod. A kubelet would delay a second restart by a signal.
edit_api_server() { # a command of sed
  local old
  old=$(find_process kube-apiserver)
  sed -e "${1:-}" -e "/^    restarted:/d; 0,/^  labels:/s//&\n    restarted: '$(date +%s%N)'/" manifests/kube-apiserver.yaml >new.yaml
  mv new.yaml manifests/kube-apiserver.yaml
  wait_for_restart "$old"
}

install_held() { # packages with versions
  apt-get -qy install --no-install-recommends --allow-change-held-packages "$@"
  apt-mark hold kubeadm kubelet kubectl
}

write_authority() {
  sed -i "s|certificate-authority-data: .*|certificate-authority-data: $(base64 -w0 pki/ca.crt)|" ./*.conf
}

write_inventory() {
  lab inventory --known-hosts "$PWD/known" >inventory.yml
  on node1 'sed -n "s/ *client-\(certificate\|key\)-data: //p" admin.conf | while read -r data; do base64 -d <<<"$data"; done' >admin.pem
}

is_settled() {
  local host
  for host in $PLANES; do
    on "$host" 'pgrep -f "^kube-controller-manager " && pgrep -f "^kube-scheduler " && curl -skf -m 2 https://127.0.0.1:6443/readyz' || return
  done
  [[ $(kubectl get nodes,pods -A -o "jsonpath={.items[*].status.conditions[?(@.type=='Ready')].status}") =~ ^(True ?)+$ ]]
}

settle() {
  patiently is_settled 2>/dev/null
  patiently kubectl -n kube-system rollout status daemonset/kube-proxy
}

# A kubelet delays each restart that follows another within ten minutes. A new kubelet has forgotten the earlier ones.
forget_restarts() {
  local host
  settle
  for host in $PLANES; do on "$host" 'systemctl restart kubelet; patiently curl -sf http://127.0.0.1:10248/healthz'; done
  sleep 3
  settle
}

is_upgraded() { # node
  [ "$(kubectl get node "$1" -o "jsonpath={.status.nodeInfo.kubeletVersion}$READY")" = "v${NEW}True" ]
}

upgrade_node() { # host, arguments of kubeadm upgrade
  on "$1" "sed -i 's/v1\.33/v1.34/' /etc/apt/sources.list.d/kubernetes.list; apt-get -q update
    apt-get -qy install --download-only --allow-change-held-packages {kubeadm,kubelet,kubectl}=$NEW-*"
  kubectl drain "$1" --ignore-daemonsets
  on "$1" "install_held kubeadm=$NEW-*; kubeadm upgrade $2 --etcd-upgrade=false --ignore-preflight-errors=all
    install_held {kubelet,kubectl}=$NEW-*; systemctl daemon-reload; systemctl restart kubelet"
  patiently is_upgraded "$1"
  patiently kubectl uncordon "$1"
}

# kubeadm upgrades kube-proxy too.
upgrade_control_plane() {
  upgrade_node node1 "apply --yes v$NEW"
  patiently kubectl -n kube-system rollout status daemonset/kube-proxy
}

# After an outage of the only API server, a kubelet may need a minute to see new pods again.
reconnect_worker() {
  on $WORKER 'systemctl restart kubelet; patiently curl -sf http://127.0.0.1:10248/healthz'
  sleep 3
  settle
}

upgrade_worker() { upgrade_node $WORKER node; }

offer_update() {
  on $WORKER 'mkdir -p /tmp/tool/DEBIAN /srv/updates; cd /srv/updates
    for version in 1 2; do
      printf "Package: tool\nVersion: $version\nArchitecture: all\nMaintainer: lab\nDescription: lab\n" >/tmp/tool/DEBIAN/control
      dpkg-deb --build /tmp/tool tool.deb
      [ $version = 2 ] || dpkg -i tool.deb
    done
    { cat /tmp/tool/DEBIAN/control; printf "Filename: ./tool.deb\nSize: %s\nSHA256: %.64s\n" "$(stat -c %s tool.deb)" "$(sha256sum tool.deb)"; } >Packages
    mv /etc/apt/sources.list.d /root/; echo "deb [trusted=yes] file:/srv/updates ./" >/etc/apt/sources.list'
  settle
}

has_rebooted() { # old boot ID
  [[ $(kubectl get node $WORKER -o "jsonpath={.status.nodeInfo.bootID}$READY") != @("$1"*|*False|*Unknown) ]]
}

patch_worker() {
  on $WORKER 'apt-get -q update'
  kubectl drain $WORKER --ignore-daemonsets
  on $WORKER 'apt-get -qy upgrade'
  lab reboot $WORKER
  patiently has_rebooted "$(kubectl get node $WORKER -o 'jsonpath={.status.nodeInfo.bootID}')"
  kubectl uncordon $WORKER
}

lose_machine() {
  settle
  lab in "$KOPSRUN" backup create -i inventory.yml
  lab in "$KOPSRUN" backup drill --depth=etcd -i inventory.yml
  on node1 'pkill -STOP -x etcd; tar -c /etc/{kubernetes,containerd,apt/keyrings,apt/sources.list.d,apt/apt.conf.d,sysctl.d} /var/lib/etcd \
    /var/lib/kubelet/{config.yaml,kubeadm-flags.env,pki}' >own.tar 2>/dev/null
  lab replace node1
  lab empty node1
  mkdir -p group_vars
  { lab empty-vars; echo 'kubelet_cgroup_driver: systemd'; } >group_vars/all.yml
}

# It is given the lost machine's own files and etcd data.
rebuild_machine() {
  on node1 'tar -xC /; systemctl restart systemd-sysctl; apt-get -q update
    apt-get -qy install --no-install-recommends -o Dpkg::Options::=--force-confold containerd {kubeadm,kubelet,kubectl}=1.33.4-*
    systemctl restart containerd kubelet
    patiently curl -skf -m 2 https://127.0.0.1:6443/readyz' <own.tar
  # A new pod shows that the controllers and both kubelets work again.
  patiently kubectl -n kube-system rollout restart daemonset/kube-proxy
  kubectl -n kube-system rollout status daemonset/kube-proxy
}

renew_certificates() {
  local host
  for host in $PLANES; do on "$host" 'kubeadm certs renew all; restart_pods kube-{apiserver,controller-manager,scheduler}'; done
}

write_keys() { # names
  local name keys=
  for name; do keys+="{name: $name, secret: $(printf %32s "$name" | base64)}, "; done
  # shellcheck disable=SC2028 # for the host's printf
  echo "umask 077; printf '%s\n' 'apiVersion: apiserver.config.k8s.io/v1' 'kind: EncryptionConfiguration' \
    'resources: [{resources: [secrets], providers: [{secretbox: {keys: [$keys]}}, {identity: {}}]}]' >pki/encryption.yaml"
}

encrypt_secrets() {
  local host
  for host in $PLANES; do
    on "$host" "$(write_keys old)
      edit_api_server 's|^    - kube-apiserver\$|&\n    - --encryption-provider-config=/etc/kubernetes/pki/encryption.yaml|'" &
  done
  wait
  for number in $(seq 200); do printf -- '---\n{apiVersion: v1, kind: Secret, metadata: {name: s%s}, stringData: {a: b}}\n' "$number"; done |
    kubectl create --validate=false -f -
  forget_restarts
}

rotate_secrets() {
  local host keys
  for keys in 'old new' 'new old' new; do
    [ "$keys" != new ] || kubectl get secrets -A -o json | kubectl replace --validate=false -f -
    # shellcheck disable=SC2086 # one or two names
    for host in $PLANES; do on "$host" "$(write_keys $keys); edit_api_server"; done
  done
}

# Both keys are trusted everywhere, and then the new ones sign. As with `certs rotate`, the old ones stay trusted.
rotate_authorities() {
  local host phase
  on node1 'mkdir -p /root/new/etcd; cd /root/new
    for ca in ca front-proxy-ca etcd/ca; do openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj "/CN=new-${ca//\//-}" -keyout $ca.key -out $ca.crt 2>/dev/null; done
    openssl genrsa -out sa.key 2048; openssl rsa -in sa.key -pubout -out sa.pub 2>/dev/null; tar -cC /root new' >new.tar
  for phase in trust sign; do
    for host in $PLANES $WORKER; do
      if [ $phase = trust ]; then trust_authorities "$host" <new.tar; else use_authorities "$host"; fi
      [ "$host" = $WORKER ] || on "$host" 'sed /cluster-signing-cert-file/s/ca.crt/signer.crt/ manifests/kube-controller-manager.yaml >new.yaml
        mv new.yaml manifests/kube-controller-manager.yaml
        restart_pods etcd; restart_pods kube-{apiserver,controller-manager,scheduler}'
      on "$host" 'systemctl restart kubelet; patiently curl -sf http://127.0.0.1:10248/healthz'
    done
  done
}

# The controller manager signs only with a file of one certificate.
trust_authorities() { # host
  on "$1" 'tar -xC /root; cp pki/ca.crt pki/signer.crt
    for file in {ca,front-proxy-ca,etcd/ca}.crt sa.pub; do [ ! -e pki/$file ] || cat /root/new/$file >>pki/$file; done
    write_authority'
}

use_authorities() { # host
  on "$1" 'if [ -e pki/ca.key ]; then
      for ca in ca front-proxy-ca etcd/ca; do cat /root/new/$ca.crt pki/$ca.crt >both.crt; mv both.crt pki/$ca.crt; cp /root/new/$ca.key pki/$ca.key; done
      cp /root/new/ca.crt pki/signer.crt; cp /root/new/sa.key pki/
      kubeadm certs renew all; write_authority
    fi
    own=/var/lib/kubelet/pki/kubelet-client-current.pem
    openssl x509 -in $own -x509toreq -key $own | openssl x509 -req -CA /root/new/ca.crt -CAkey /root/new/ca.key -days 365 >/root/kubelet.pem
    openssl pkey -in $own >>/root/kubelet.pem; cat /root/kubelet.pem >$own'
}

"$1"
