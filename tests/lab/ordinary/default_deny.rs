//! A NetworkPolicy that denies all that no other one allows, enforced by kube-router.

use super::run;
use crate::likeness::SMALL;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, OLD};

const POLICIES: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: default-deny, namespace: kube-system}
spec: {podSelector: {}, policyTypes: [Ingress, Egress]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: dns, namespace: kube-system}
spec: {podSelector: {matchLabels: {k8s-app: kube-dns}}, ingress: [{}], egress: [{}]}
";
/// With that policy of the chain, a pod has no network until kube-router knows it, as with Calico.
const ENFORCE: &str = "set -e; apt-get -q update; apt-get -qy install ipset conntrack; iptables -P FORWARD DROP
systemd-run -u kube-router /opt/kube-router --kubeconfig /opt/admin.conf --run-router=false --run-service-proxy=false --enable-cni=false";

#[test]
#[ignore = "make test-long"]
fn the_test_pod_gets_through_or_the_last_lines_say_so() {
    let cluster = KubeCluster::of_lab(TestLab::with("deny", &format!("packages-{OLD}"), &SMALL));
    let lab = &cluster.0;
    let program = lab.run(&["fetch-kube-router"]);
    let admin = lab.disk("node1").join("etc/kubernetes/admin.conf");
    for host in SMALL {
        let place = lab.disk(host).join("opt");
        std::fs::copy(program.trim(), place.join("kube-router")).expect("the program");
        std::fs::copy(&admin, place.join("admin.conf")).expect("a kubeconfig");
        lab.sh(host, ENFORCE);
    }
    cluster.apply(POLICIES);
    let patch = |host: &str| {
        lab.sh(
            host,
            concat!("kernel=false\n", include_str!("../patch/updates.sh")),
        );
        run(
            &cluster,
            &format!("patch --limit {host} --yes --soak=0 --skip-check=backup --reboot=never"),
        )
    };
    let list_policies =
        || cluster.kubectl(&["get", "networkpolicies", "-n=kube-system", "-o=name"]);

    let verified = patch("node4");
    verified.says(0, &["resolved a name"]);
    assert!(!verified.text().contains("NOT verified"), "{verified}");
    cluster.until("the exemptions are gone", || {
        !list_policies().contains("kopsrun")
    });

    cluster.kubectl(&["delete", "-n=kube-system", "networkpolicy/dns"]);
    patch("node5").says(0, &["NOT verified: that pods work on node5"]);
}
