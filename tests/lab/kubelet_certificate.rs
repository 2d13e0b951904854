//! A worker whose kubelet has missed the renewal of its client certificate. Needs root and the lab.

use crate::machines::kubernetes::KubeCluster;

const CURRENT: &str = "/var/lib/kubelet/pki/kubelet-client-current.pem";

/// Only `openssl ca` takes dates in the past.
const SIGN_EXPIRED: &str = r"set -e; cd $(mktemp -d); : >index; echo 01 >serial
printf '[ca]\ndefault_ca=c\n[c]\ndatabase=index\nserial=serial\nnew_certs_dir=.\ndefault_md=sha256\npolicy=p\nx509_extensions=x\n' >conf
printf '[p]\norganizationName=supplied\ncommonName=supplied\n[x]\nextendedKeyUsage=clientAuth\n' >>conf
openssl ecparam -name prime256v1 -genkey -noout -out key
openssl req -new -key key -subj /O=system:nodes/CN=system:node:node4 -out request
openssl ca -batch -notext -config conf -cert /etc/kubernetes/pki/ca.crt -keyfile /etc/kubernetes/pki/ca.key \
  -startdate 20200101000000Z -enddate 20210101000000Z -in request -out crt 2>/dev/null
cat crt key";

pub fn expired_one_is_named_and_renewed(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let is_ready = || {
        let line = cluster.kubectl(&["get", "node", "node4", "--no-headers"]);
        !line.contains("NotReady")
    };
    cluster.until("node4 is Ready", is_ready);
    let expired = lab.sh("node1", SIGN_EXPIRED);
    let install = format!("echo '{expired}' >{CURRENT}; systemctl restart kubelet");
    lab.sh("node4", &install);
    cluster.until("node4 is silent", || !is_ready());

    let hint = "kopsrun certs renew --within 0 --limit node4";
    let problem = "the kubelet's client certificate on node4 has expired";
    lab.kopsrun(&["status"]).says(2, &[problem, hint]);
    lab.kopsrun(&["doctor"])
        .says(2, &["its client certificate has expired", hint]);
    let renew = ["certs", "renew", "--within", "0", "--limit", "node4", "-y"];
    lab.kopsrun(&renew)
        .says(0, &["renewed 1 certificate in 1 file on 1 host"]);
    assert!(is_ready());
    lab.kopsrun(&["status"]).says(0, &["2 of 2 nodes ready"]);
    lab.kopsrun(&renew)
        .says(0, &["no certificate needs renewal"]);
}
