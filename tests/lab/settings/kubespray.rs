//! Where kubespray writes the settings, `apply` only reports. Its key is rotated all the same.

use super::{API_SERVER, MATCHES, apply, assert_in_line, declare};
use crate::likeness::{SMALL, assert_healthy, start_cluster};
use crate::machines::kubernetes::KubeCluster;
use serde_json::json;

const KEYS: &str = "/etc/kubernetes/ssl/secrets_encryption.yaml";
/// What kubespray writes for `kube_encrypt_secret_data: true`.
const FIRST_KEY: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers:
    - secretbox:
        keys:
        - name: key
          secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=
    - identity: {}
";

#[test]
#[ignore = "make test-long"]
fn differences_are_only_reported_and_kubesprays_key_is_rotated() {
    let cluster = start_cluster("settings-spray", "kubespray", &SMALL);
    differences_are_reported(&cluster);
    key_is_rotated(&cluster);
    assert_healthy(&cluster, "a rotation");
}

fn differences_are_reported(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let files = || lab.sh("node1", "find /etc/kubernetes -type f -exec sha256sum {} +");
    let before = files();
    let api_server = json!({
        "extraArgs": [{ "name": "profiling", "value": "true" }],
        "extraEnvs": [{ "name": "GOGC", "value": "50" }],
        "extraVolumes": [{ "name": "a", "hostPath": "/srv/a", "mountPath": "/b" }],
    });
    let variables = json!({
        "kubeadm_cluster_configuration": { "apiServer": api_server },
        "supplementary_addresses_in_ssl_keys": ["api.example.org"],
        "kubelet_configuration": { "maxPods": 150 },
    });
    declare(lab, &variables);
    let own = lab.write("host_vars/node5/domain.yml", "dns_domain: other.local");
    let reported = [
        "node1: kube-apiserver lacks --profiling=true",
        "node1: kube-apiserver lacks the declared value of the environment variable GOGC",
        "node1: kube-apiserver lacks a mount of /srv/a at /b",
        "node1: kube-apiserver's certificate lacks api.example.org",
        "node1, node4, node5: the kubelet lacks maxPods: 150",
        "node5: the kubelet lacks clusterDomain",
        "kubespray writes this cluster's settings",
    ];
    let ran = apply(lab, &[]);
    assert!(!ran.says(2, &reported).text().contains(MATCHES), "{ran}");
    assert_eq!(files(), before);
    std::fs::remove_file(own).expect("removed");
    declare(lab, &json!({}));
}

fn key_is_rotated(cluster: &KubeCluster) {
    let lab = &cluster.0;
    cluster.kubectl(&["create", "secret", "generic", "older", "--from-literal=a=b"]);
    lab.sh("node1", &format!("umask 077; echo '{FIRST_KEY}' >{KEYS}
        sed 's,^    - kube-apiserver$,&\\n    - --encryption-provider-config={KEYS},' {API_SERVER} >/root/new; mv /root/new {API_SERVER}"));
    let flag =
        "cat /proc/[0-9]*/cmdline 2>/dev/null | grep -ac 'encryption-provider-confi[g]=' || :";
    cluster.until("the API server has the key", || {
        lab.sh("node1", flag) != "0"
    });
    cluster.kubectl(&["create", "secret", "generic", "card", "--from-literal=a=b"]);
    let prefix = |text: &str| {
        let value = lab.etcdctl("node1", &["get", "/registry/secrets/default/card"]);
        assert!(value.contains(text), "{value}");
    };
    prefix("k8s:enc:secretbox:v1:key:");
    declare(
        lab,
        &json!({ "kube_encrypt_secret_data": true, "kube_encryption_resources": ["secrets", "configmaps"], "kube_encryption_algorithm": "aescbc" }),
    );
    let reported = [
        "etcd has Secrets in plain text",
        "has configmaps, which are not",
        "is aescbc, but",
    ];
    lab.kopsrun(&["apply", "--plan"]).says(2, &reported);
    declare(lab, &json!({ "kube_encrypt_secret_data": true }));
    lab.succeed(&["secrets", "rotate", "--yes", "--soak=1s"])
        .says(0, &["kubespray may overwrite the file"]);
    prefix("k8s:enc:secretbox:v1:kopsrun-1-");
    let read = ["get", "secret", "card", "-o=jsonpath={.data.a}"];
    assert_eq!(cluster.kubectl(&read), "Yg==");
    assert_in_line(lab);
}
