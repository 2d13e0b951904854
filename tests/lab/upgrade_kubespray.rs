//! What `upgrade` does around kubespray's playbook, with a stand-in for it. `real_kubespray` has the original.

use crate::machines::kubernetes::{KubeCluster, NEW};

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/kubespray-checkout");
const MIRROR: &str = "https://reader:secret@mirror.example";
const VAULT: &str = "--vault-password-file=vault-password";

/// The stand-in has no second version, so kubespray repeats a node that it has not finished.
pub fn unfinished_node_is_repeated(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let etcd = lab.sh("node2", "etcd --version | sed -n 's/^etcd Version: //p'");
    lab.write("vault-password", "password");
    let mirror = lab.bare(&[
        "vault",
        "encrypt_string",
        VAULT,
        "--name=files_repo",
        MIRROR,
    ]);
    let mirror = mirror.says(0, &["!vault"]);
    let variables = format!(
        "kubespray_dir: {CHECKOUT}\netcd_version: {etcd}\n{}",
        mirror.stdout
    );
    lab.write("group_vars/k8s_cluster/kubespray.yml", &variables);
    let read_proxy = || {
        cluster.kubectl(&[
            "get",
            "-n=kube-system",
            "cm/kube-proxy",
            "-o=jsonpath={.data}",
        ])
    };
    assert!(read_proxy().contains("server: https://127.0.0.1:6443"));
    cluster.kubectl(&[
        "annotate",
        "node",
        "node2",
        "kopsrun.io/kubespray-unfinished=true",
    ]);

    let options = [
        "--limit=node2",
        "--soak=0",
        "--skip-check=backup",
        "--yes",
        VAULT,
    ];
    let ran = lab.succeed(&[&["upgrade", "--to", NEW], &options[..]].concat());

    assert!(!ran.text().contains("secret@"), "{ran}");
    assert_eq!(lab.sh("node2", "cat /tmp/stand-in-download"), MIRROR);
    let hash = "openssl x509 -pubkey -noout -in /etc/kubernetes/ssl/ca.crt | openssl pkey -pubin -outform der | sha256sum | cut -c-64";
    assert_eq!(
        lab.sh("node2", "tr -d : </tmp/stand-in-hash"),
        lab.sh("node2", hash)
    );
    let proxy = read_proxy();
    assert!(proxy.contains("server: https://127.0.0.1:6443"), "{proxy}");
    let node = cluster.kubectl(&[
        "get",
        "node",
        "node2",
        "-o=jsonpath={.metadata.annotations}{.spec}",
    ]);
    assert!(
        !node.contains("unfinished") && !node.contains("unschedulable"),
        "{node}"
    );
}
