//! A real chart with a CRD and an operator: Sealed Secrets. Its image can't be had, so its real program comes from the node's disk.

use super::{NODES, ShopCluster};
use crate::cluster_check::ClusterCheck;
use crate::machines::finish;
use serde_json::json;

const SEAL: &str = "$k get secret -l sealedsecrets.bitnami.com/sealed-secrets-key -o 'jsonpath={..tls\\.crt}' | base64 -d >seal.crt
    $k create secret generic card --from-literal=pin=4711 --dry-run=client -o json | $operator/kubeseal --cert seal.crt | $k apply -f -";
const UPGRADE: &str = "$helm upgrade sealed $checkout/helm/sealed-secrets -f values.json --wait";

/// `KOPSRUN_SEALED_SECRETS` is a checkout of that project, at the version in `lab/add-ons.sh`.
#[test]
#[ignore = "by hand: no package registry has the chart"]
#[allow(
    clippy::disallowed_methods,
    reason = "settings of tests come from the environment"
)]
fn chart_is_restored_and_upgraded() {
    let checkout = std::env::var("KOPSRUN_SEALED_SECRETS").expect("KOPSRUN_SEALED_SECRETS");
    let shop = ShopCluster::new("objects-chart");
    let lab = &shop.0.0;
    let [operator, programs] =
        ["fetch-operator", "fetch-kubernetes"].map(|verb| lab.run(&[verb]).trim_end().to_owned());
    std::fs::copy(
        format!("{operator}/controller"),
        lab.disk("node4").join("srv/controller"),
    )
    .expect("copied");
    let values = json!({
        "image": { "repository": "lab/idle", "tag": "1" }, "command": ["/srv/controller"],
        "additionalVolumes": [{ "name": "srv", "hostPath": { "path": "/srv" } }], "additionalVolumeMounts": [{ "name": "srv", "mountPath": "/srv" }],
    });
    lab.write("values.json", &values.to_string());
    let run_script = |script: &str| {
        let tools = format!("operator={operator} checkout={checkout} k='{programs}/kubectl -n shop' helm='{programs}/helm -n shop'; export KUBECONFIG=administrator/admin.conf
            $k config set-cluster \"$($k config get-clusters | tail -1)\" --server https://10.99.0.11:6443 >/dev/null");
        finish(
            lab.inside("sh")
                .args(["-ec", &format!("{tools}; {script}")]),
        )
        .says(0, &[])
        .stdout
        .clone()
    };
    // Only the first key opens the SealedSecret.
    let assert_unseals = || {
        shop.kubectl("delete secret card --ignore-not-found");
        assert_eq!(
            shop.kubectl("get secret card -o go-template={{.data.pin|base64decode}}"),
            "4711"
        );
        assert_eq!(
            shop.kubectl("get secret -l sealedsecrets.bitnami.com/sealed-secrets-key -o name")
                .lines()
                .count(),
            1
        );
    };
    run_script(&format!("{UPGRADE} --install --create-namespace; {SEAL}"));
    assert_unseals();

    run_script(
        "$helm uninstall sealed --wait; $k delete crd sealedsecrets.bitnami.com; $k delete namespace shop",
    );
    shop.run_line("restore objects --deleted --all --yes")
        .says(0, &["create clusterroles"]);
    shop.kubectl("rollout status deployment --timeout=120s");
    assert_unseals();
    let history = run_script(&format!(
        "{UPGRADE} --set keyrenewperiod=99h; $helm history sealed; $helm version"
    ));
    println!("{history}");
    assert!(history.contains("REVISION: 2"));
    assert_unseals();
    ClusterCheck::of(lab, &NODES[..1], &NODES).assert_healthy("the chart's restore");
}
