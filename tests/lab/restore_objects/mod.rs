//! `restore objects` on a cluster that encrypts its Secrets. Needs root and the lab.
#![allow(clippy::print_stdout, reason = "plans and times are worth reading")]

mod chart;

use crate::cluster_check::ClusterCheck;
use crate::disasters::proven_set;
use crate::machines::FinishedCommand;
use crate::machines::empty::EmptyMachines;
use crate::machines::kubernetes::{KubeCluster, NEW, ObjectWriter};
use crate::settings::assert_no_write_failed;
use serde_json::json;
use std::time::Instant;

const NODES: [&str; 2] = ["node1", "node4"];

struct ShopCluster(KubeCluster);

impl ShopCluster {
    fn new(name: &str) -> Self {
        let lab = EmptyMachines::with_version(name, NEW, &NODES[..1], &NODES[1..]).0;
        lab.succeed(&["apply", "--yes"]);
        Self(KubeCluster::of_lab(lab))
    }

    #[track_caller]
    fn kubectl(&self, line: &str) -> String {
        self.0.kubectl(&Vec::from_iter(
            ["-n", "shop"].into_iter().chain(line.split(' ')),
        ))
    }

    #[track_caller]
    fn run_line(&self, line: &str) -> FinishedCommand {
        let ran = self.0.0.kopsrun(&Vec::from_iter(line.split(' ')));
        println!("{line}: {ran}");
        ran
    }

    fn apply_on_server(&self, text: &str) {
        self.kubectl(&format!(
            "apply --server-side -f {}",
            self.0.0.write("shop.yml", text).display()
        ));
    }

    fn create_objects(&self) {
        self.apply_on_server(include_str!("shop.yml"));
        self.kubectl(r#"patch db orders --subresource=status --type=merge -p {"status":{"instance":"i-4711"}}"#);
        let owner = json!([{ "apiVersion": "example.org/v1", "kind": "Database", "name": "orders", "controller": true, "uid": self.kubectl("get db orders -o jsonpath={.metadata.uid}") }]);
        let owned = ["ConfigMap", "Secret"].map(|kind| json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": "owned", "ownerReferences": owner } }));
        let many = (0..190).map(|index| json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": format!("map-{index}") }, "data": { "a": "b" } }));
        self.apply_on_server(&json!({ "apiVersion": "v1", "kind": "List", "items": Vec::from_iter(many.chain(owned)) }).to_string());
        self.kubectl("wait job/migrate --for=condition=Complete --timeout=120s");
        self.kubectl("rollout status sts/db --timeout=120s");
        self.kubectl("exec db-0 -- busybox touch /data/orders");
    }

    /// What must be the same after each restore.
    fn read_state(&self) -> [String; 6] {
        self.kubectl("rollout status sts/db --timeout=120s");
        let uid = self.kubectl("get db orders -o jsonpath={.metadata.uid}");
        assert_eq!(
            self.kubectl("get cm/owned secret/owned -o jsonpath={..ownerReferences[*].uid}"),
            format!("{uid} {uid}")
        );
        [
            "exec db-0 -- busybox ls /data",
            "get svc db -o jsonpath={.spec}",
            "get secret/card cm/texts -o jsonpath={..data}",
            "get db orders -o jsonpath={.status}",
            "get sa default -o jsonpath={.imagePullSecrets}",
            "get cm,role,pvc -o name",
        ]
        .map(|line| self.kubectl(line))
    }

    fn undo_deleted_namespace(&self) {
        let (before, begin) = (self.read_state(), Instant::now());
        // This is the order of `kubectl delete -f` if the Namespace is last in the file.
        self.kubectl("delete cm texts");
        self.kubectl("delete namespace shop --wait=false");
        self.run_line("restore objects --deleted namespace/shop --yes")
            .says(
                0,
                &[
                    "right before a deletion",
                    "would run again: shop/migrate",
                    "selected with it: configmaps/texts -n shop",
                    "the pods of 1 workload are Ready",
                ],
            );
        self.kubectl("rollout status sts/db --timeout=120s");
        println!("from the deletion to Ready pods: {:.0?}", begin.elapsed());
        assert_eq!(self.read_state(), before);
        assert_eq!(self.kubectl("get jobs -o name"), "job.batch/later\n");
        // Its first manager can change a field without a conflict.
        self.apply_on_server(
            "{apiVersion: v1, kind: ConfigMap, metadata: {name: map-0}, data: {a: c}}",
        );
        self.run_line("restore objects --deleted ns/shop --yes")
            .says(0, &["nothing was restored; kept 1 object"]);
    }

    fn undo_deleted_owners(&self) {
        let before = self.read_state();
        self.kubectl("delete db orders --cascade=orphan");
        self.run_line("restore objects --deleted db/orders -n shop --yes")
            .says(0, &["link secrets"]);
        assert_eq!(self.read_state(), before);
        self.kubectl("delete crd databases.example.org");
        self.0.until("the children go with their owner", || {
            self.kubectl("get cm/owned secret/owned --ignore-not-found")
                .is_empty()
        });
        self.run_line("restore objects --deleted")
            .says(0, &["k8s.io/databases.example.org"]);
        self.run_line("restore objects latest --deleted db/orders -n shop --yes")
            .says(0, &["restored 4 objects"]);
        assert_eq!(self.read_state(), before);
    }

    fn converge_after_kills(&self) {
        let before = self.read_state();
        self.kubectl("delete namespace shop");
        self.kubectl("delete pv disk");
        self.run_line("restore objects --deleted")
            .says(0, &["namespaces/shop"]);
        let line = "restore objects latest --deleted --all --yes";
        for moment in [
            ("step_succeeded", "namespaces", 0),
            ("step_started", "claims", 10),
            ("step_started", "owners", 30),
        ] {
            assert!(self.0.0.kill_at(&Vec::from_iter(line.split(' ')), moment));
        }
        self.run_line(line).says(0, &[]);
        assert_eq!(self.read_state(), before);
    }

    fn keep_secrets_from_a_new_owner_of_the_name(&self) {
        let kubectl = |line: &str| self.0.kubectl(&line.split(' ').collect::<Vec<_>>());
        kubectl("create namespace team");
        kubectl("-n team create secret generic key --from-literal=a=b");
        kubectl("-n team create quota one --hard=pods=1");
        kubectl("-n team create deployment five --image=lab/idle:1 --replicas=5");
        kubectl("delete namespace team");
        kubectl("create namespace team");
        kubectl("-n team create rolebinding thief --clusterrole=admin --user=mallory");
        kubectl("-n team create deployment spy --image=lab/idle:1 --replicas=0");

        self.run_line("restore objects --deleted namespace/team --yes")
            .says(5, &["made again after the backup", "--trust-namespace"]);
        assert_eq!(kubectl("-n team get secrets -o name"), "");

        // The quota admits one pod of five, so this application never comes back.
        self.run_line("restore objects latest --deleted namespace/team --trust-namespace --yes")
            .says(
                2,
                &[
                    "the latest backup set is history-",
                    "pods are MISSING for deployments/five -n team",
                    "exceeded quota",
                ],
            );
        assert_eq!(kubectl("-n team get pods -o name").lines().count(), 1);
        kubectl("delete namespace team");
    }

    fn replace_claim_that_was_made_again(&self) {
        let before = self.read_state();
        self.kubectl("scale sts/db --replicas=0");
        self.kubectl("delete pvc data-db-0");
        self.apply_on_server("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-db-0}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}");
        let failed = self.run_line("restore objects --deleted pvc/data-db-0 -n shop --yes");
        let text = failed.says(2, &["doesn't use its old volume"]).text();
        self.kubectl("delete pvc data-db-0");
        let text = self.0.0.remove_inventory_option(&text);
        let hinted = text
            .lines()
            .find_map(|line| line.split_once(": kopsrun restore"))
            .expect("a hint")
            .1;
        self.run_line(&format!("restore{hinted} --yes"))
            .says(0, &["1 claim bound"]);
        self.kubectl("scale sts/db --replicas=1");
        assert_eq!(self.read_state(), before);
    }

    fn read_earlier_set(&self, set: &str) {
        let before = self.read_state();
        self.run_line("backup show latest")
            .says(0, &[&format!("the latest backup set is {set}")]);
        self.kubectl("delete cm texts map-1");
        self.run_line(&format!("backup diff {set} --all --only configmaps"))
            .says(2, &["- /registry/configmaps/shop/texts"]);
        self.0.apply(
            &self
                .run_line(&format!("backup show {set} configmaps/shop/texts"))
                .stdout,
        );
        self.run_line("etcd compact --keep-revisions 0 --yes")
            .says(0, &[]);
        self.run_line("restore objects --deleted cm/map-1 -n shop --yes")
            .says(0, &["history has no cm/map-1", " s old"]);
        assert_eq!(self.read_state(), before);
        self.run_line(&format!(
            "restore objects {set} secret/card -n shop --yes --overwrite --trust-namespace"
        ))
        .says(0, &["OVERWRITE secrets: shop/card"]);
        assert_eq!(
            self.kubectl("get secret card -o go-template={{.data.pin|base64decode}}"),
            "before-the-backup"
        );
        self.run_line(&format!("restore objects {set} secret/card --yes"))
            .says(5, &["did you mean: secrets/card -n shop"]);
    }
}

#[test]
#[ignore = "make test-long"]
fn deletions_are_undone_while_others_write() {
    let shop = ShopCluster::new("objects");
    shop.create_objects();
    let (lab, set) = (&shop.0.0, proven_set(&shop.0.0));
    shop.kubectl(r#"patch secret card -p {"stringData":{"pin":"after-the-backup"}}"#);
    let writer = ObjectWriter::start(&shop.0);
    run_case!(shop.undo_deleted_namespace());
    assert_no_write_failed(writer, &shop.0);
    run_case!(shop.undo_deleted_owners());
    run_case!(shop.converge_after_kills());
    run_case!(shop.replace_claim_that_was_made_again());
    run_case!(shop.keep_secrets_from_a_new_owner_of_the_name());
    run_case!(shop.read_earlier_set(&set));
    let search = crate::machines::finish(
        lab.inside("grep")
            .args(["-rlE", "the-backup|YWZ0ZXItdGhl|YmVmb3JlLXRo"])
            .arg(lab.state()),
    );
    assert_eq!(search.code, 1, "{search}");
    let check = ClusterCheck::of(lab, &NODES[..1], &NODES);
    check.assert_healthy("the restores");

    shop.run_line(&format!("restore etcd {set} --yes"))
        .says(5, &["kopsrun restore objects", "--rollback"]);
    shop.kubectl("taint node node4 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute");
    shop.kubectl("label node node4 node-role.kubernetes.io/shop=newer");
    shop.kubectl("cordon node4");
    shop.run_line(&format!("restore etcd {set} --rollback --yes"))
        .says(
            0,
            &[
                "DOWNTIME: the API is down during the rollback",
                "2 of 2 nodes Ready",
            ],
        );
    let marks = shop.kubectl("get node node4 -o jsonpath={.metadata.labels}{.spec}");
    assert!(
        marks.contains("newer") && marks.contains(r#""unschedulable":true"#),
        "{marks}"
    );

    shop.kubectl("label node node4 node-role.kubernetes.io/shop-");
    shop.run_line("node uncordon node4").says(0, &[]);
    shop.kubectl("get job migrate");
    assert!(
        shop.kubectl("get node node4 -o jsonpath={.spec.taints}")
            .contains("out-of-service")
    );
    shop.run_line("node unfence node4 --yes").says(0, &[]);
    shop.kubectl("rollout status sts/db --timeout=120s");
    check.assert_healthy("the rollback");
}
