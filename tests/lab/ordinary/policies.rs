//! Policies and leftovers that most clusters gain over the years. Each has stopped somebody's drain or upgrade.

use super::run;
use crate::cluster_check::ClusterCheck;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NEW, OLD};

const NODES: [&str; 3] = ["node1", "node4", "node5"];
const QUICKLY: &str = "--yes --soak=0 --skip-check=backup";

/// The backend never answers, which the plan must not need to know.
const WEBHOOK: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
  - name: guard.example.org
    clientConfig: {service: {namespace: guard, name: guard}}
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: guard}}
    rules: [{operations: [CREATE], apiGroups: [''], apiVersions: [v1], resources: [pods]}]
    admissionReviewVersions: [v1]
    sideEffects: None
";

/// Gives containerd an update: its own files, with a higher revision. Its installation restarts it.
const CONTAINERD_UPDATE: &str = r#"set -e
mkdir -p /tmp/p/DEBIAN /srv/runtime
dpkg -L containerd | while read -r file; do [ ! -f "$file" ] || install -D -m "$(stat -Lc %a "$file")" "$file" "/tmp/p$file"; done
dpkg -s containerd | sed '/^Status:/d; /^Conffiles:/d; /^ \/etc/d; /^Version:/s/$/+1/' >/tmp/p/DEBIAN/control
for part in conffiles postinst; do cp /var/lib/dpkg/info/containerd.$part /tmp/p/DEBIAN/$part; done
cd /srv/runtime
dpkg-deb -Znone --build /tmp/p containerd.deb
{ cat /tmp/p/DEBIAN/control; printf 'Filename: ./containerd.deb\nSize: %s\nSHA256: %.64s\n' $(stat -c %s containerd.deb) "$(sha256sum containerd.deb)"; } >Packages
echo 'deb [trusted=yes] file:/srv/runtime ./' >/etc/apt/sources.list.d/runtime.list"#;

fn wait_for_workloads(cluster: &KubeCluster) {
    let available = ["wait", "--for=condition=Available", "--timeout=50s"];
    cluster.kubectl(&[&available[..], &["deployments", "--all", "-A"]].concat());
}

fn a_webhook_keeps_its_only_backend(cluster: &KubeCluster) {
    cluster.apply(WEBHOOK);
    let node = "-o=jsonpath={.items[0].spec.nodeName}";
    let node = cluster.kubectl(&["get", "pods", "-n=guard", node]);
    run(cluster, &format!("node drain {node} --yes"))
        .says(5, &["needs the webhook guard.example.org"]);
    assert!(!cluster.cordoned(&node));
    cluster.kubectl(&["delete", "validatingwebhookconfiguration/guard"]);
}

fn a_pod_that_pod_security_would_reject_stays(cluster: &KubeCluster) {
    let label = "pod-security.kubernetes.io/enforce";
    cluster.kubectl(&["label", "namespace/guard", &format!("{label}=restricted")]);
    run(cluster, &format!("upgrade --to {NEW} {QUICKLY}"))
        .says(5, &["Deployment guard/guard", "violates PodSecurity"]);
    cluster.kubectl(&["label", "namespace/guard", &format!("{label}-")]);
}

fn containerd_is_updated(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.sh("node5", CONTAINERD_UPDATE);
    let patch = format!("patch --package containerd --limit node5 {QUICKLY}");
    run(cluster, &patch).says(0, &["1 node patched"]);
    let version = lab.sh("node5", "dpkg-query -W containerd");
    assert!(version.trim().ends_with("+1"), "{version}");
    let program = "readlink /proc/$(systemctl show -p MainPID --value containerd)/exe";
    assert_eq!(lab.sh("node5", program).trim(), "/usr/bin/containerd");
}

#[test]
#[ignore = "make test-long"]
fn policies_and_leftovers_stop_only_what_would_do_harm() {
    let lab = TestLab::with("policies", &format!("packages-{OLD}"), &NODES);
    let cluster = KubeCluster::of_lab(lab);
    cluster.apply(include_str!("policies.yml"));
    wait_for_workloads(&cluster);
    cluster.kubectl(&["wait", "--for=condition=Complete", "job/report"]);
    cluster.kubectl(&["delete", "pod/held", "--wait=false"]);

    a_webhook_keeps_its_only_backend(&cluster);
    a_pod_that_pod_security_would_reject_stays(&cluster);
    run(&cluster, &format!("upgrade --to {NEW} {QUICKLY}")).says(0, &[]);
    assert_eq!(cluster.kubelets(), [NEW; 3].join(" "));
    containerd_is_updated(&cluster);
    wait_for_workloads(&cluster);

    // These would stop the check's own pod, or are faults that `doctor` rightly names.
    cluster.kubectl(&["delete", "validatingadmissionpolicybinding/owners"]);
    cluster.kubectl(&["delete", "apiservice/v1beta1.metrics.k8s.io"]);
    let release = r#"-p={"metadata":{"finalizers":null}}"#;
    cluster.kubectl(&["patch", "pod/held", release]);
    ClusterCheck::new(&cluster, &NODES[..1], &NODES).assert_healthy("an upgrade under policies");
}
