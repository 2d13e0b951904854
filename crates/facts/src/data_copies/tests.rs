//! The objects here are stand-ins: they have the fields of each system's API types that a rule reads.

use super::rules::{CopyHomes, SystemSets, parse_rules};
use super::*;
use crate::node::selector::HOSTNAME;
use crate::test_objects::{make_node, make_pod};
use serde_json::{Value as Json, json};

/// Judges the objects by the built-in rule of `system`. The node `dead` is not Ready.
fn judge_objects(system: &str, object: Json, copies: &[Json], engines: &[Json]) -> ApplicationData {
    let rules = parse_rules(&[]).expect("the built-in rules");
    let rule = &rules[system];
    let mut sets = SystemSets::new(system, rule);
    let mut object = object;
    object["metadata"] = json!({ "namespace": "default", "name": "db" });
    sets.add_set(&object);

    let nodes = ["a", "b", "c", "d", "x"].map(|name| {
        let mut node = make_node(name, json!({}));
        let hostname = (HOSTNAME.to_owned(), format!("{name}.example"));
        node.metadata.labels = Some([hostname].into());
        node
    });
    for copy in copies {
        sets.add_copy(copy, &CopyHomes::new(&nodes));
    }
    for engine in engines {
        sets.add_progress(engine, rule.progress.as_ref().expect("a source"));
    }
    ApplicationData {
        sets: sets.into_sets().into_iter().collect(),
        ..ApplicationData::default()
    }
}

fn find_set(data: &ApplicationData) -> &DataSet {
    data.sets.values().next().expect("a set")
}

fn is_worse(now: &ApplicationData, before: &ApplicationData) -> bool {
    find_set(now).is_worse_than(Some(find_set(before)))
}

/// Returns a Ready pod on each node, with a claim of the node's name.
fn make_members(label: &str, nodes: &[&str]) -> Vec<Json> {
    let make_member = |node: &&str| {
        let volume = json!({ "name": "data", "persistentVolumeClaim": { "claimName": node } });
        let mut pod = json!(make_pod("db", node, json!({ "volumes": [volume] })));
        pod["metadata"]["labels"][label] = json!("db");
        pod["metadata"]["ownerReferences"][0]["kind"] = json!("Cluster");
        pod
    };
    nodes.iter().map(make_member).collect()
}

/// The last node has the primary.
fn make_postgres(nodes: &[&str], target: &str) -> ApplicationData {
    let status =
        json!({ "readyInstances": nodes.len(), "currentPrimary": "db-1", "targetPrimary": target });
    let cluster = json!({ "spec": { "instances": 3 }, "status": status });
    let mut pods = make_members("cnpg.io/cluster", nodes);
    pods[nodes.len() - 1]["metadata"]["labels"]["cnpg.io/instanceRole"] = json!("primary");
    judge_objects("CloudNativePG", cluster, &pods, &[])
}

/// `replicas` are the nodes with a healthy replica. That of the node `c` is rebuilt if it is missing.
fn make_longhorn(state: &str, robustness: &str, replicas: &[&str]) -> ApplicationData {
    let metadata = json!({ "namespace": "default" });
    let make_replica = |node: &str, since: &str| json!({ "metadata": metadata, "spec": { "volumeName": "db", "nodeID": node, "healthyAt": since, "failedAt": "" } });
    let healthy = replicas.iter().map(|node| make_replica(node, "2026-01-01"));
    let mut all: Vec<_> = healthy.collect();
    let mut rebuilds = Json::Null;
    if !replicas.contains(&"c") {
        all.push(make_replica("c", ""));
        rebuilds = json!({ "tcp://10.0.0.3:10000": { "progress": 40 } });
    }

    let engine = json!({ "metadata": metadata, "spec": { "volumeName": "db" }, "status": { "rebuildStatus": rebuilds } });
    let claim = json!({ "namespace": "shop", "pvcName": "data" });
    let status = json!({ "state": state, "robustness": robustness, "kubernetesStatus": claim });
    let volume = json!({ "spec": { "numberOfReplicas": 3 }, "status": status });
    judge_objects("Longhorn", volume, &all, &[engine])
}

fn make_disks(node: &str) -> NodeDisks {
    NodeDisks {
        nodes: [node.to_owned()].into(),
        claims: [format!("default/{node}")].into(),
    }
}

#[test]
fn a_longhorn_volume_is_safe_only_in_two_states() {
    let all = ["a", "b", "c"];
    let before = make_longhorn("attached", "healthy", &all);
    assert_eq!(
        before.describe_outages(&["a"]),
        ["shop/data: 3 copies, 2 while a is down"]
    );
    assert!(!is_worse(
        &make_longhorn("detached", "unknown", &all),
        &before
    ));
    assert!(is_worse(
        &make_longhorn("attaching", "unknown", &all),
        &before
    ));

    let rebuilding = make_longhorn("attached", "degraded", &["a", "b"]);
    assert!(is_worse(&rebuilding, &before));
    assert!(!is_worse(&rebuilding, &rebuilding));
    assert_eq!(
        find_set(&rebuilding).describe(),
        "shop/data has 2 of 3 copies (attached and degraded, 40% rebuilt)"
    );
}

#[test]
fn a_longhorn_volume_that_was_never_used_is_left_out() {
    let status = json!({ "state": "detached", "actualSize": 0 });
    assert!(judge_objects("Longhorn", json!({ "status": status }), &[], &[]).is_empty());
}

#[test]
fn a_copy_on_a_dead_node_does_not_count() {
    let data = make_longhorn("attached", "healthy", &["a", "dead"]);
    assert_eq!(data.list_last_copies(&make_disks("a")), ["shop/data"]);
    assert!(data.list_last_copies(&make_disks("dead")).is_empty());
    assert_eq!(data.list_rebuilt_from("a").len(), 1);
    assert!(data.list_rebuilt_from("c").is_empty());
    assert_eq!(
        data.describe_outages(&["a", "c"])[0],
        "DOWNTIME: shop/data: 1 of 3 copies, 0 while a is down"
    );
}

#[test]
fn only_new_warnings_of_ceph_count() {
    let make_ceph = |warnings: &[&str]| {
        let details = warnings.iter().map(|name| {
            (
                *name,
                json!({ "message": "7/90 objects degraded, 3 pgs degraded" }),
            )
        });
        let details: BTreeMap<_, _> = details.collect();
        let ceph = json!({ "health": "HEALTH_WARN", "details": details, "lastChecked": "noon" });
        let pods = make_members("app", &["a", "b"]);
        judge_objects("Rook", json!({ "status": { "ceph": ceph } }), &pods, &[])
    };
    let before = make_ceph(&["MON_DISK_LOW"]);
    assert_eq!(find_set(&before).checked_at.as_deref(), Some("noon"));
    assert_eq!(find_set(&before).status, "HEALTH_WARN");
    assert!(!is_worse(
        &make_ceph(&["MON_DISK_LOW", "OSD_FLAGS"]),
        &before
    ));

    let degraded = make_ceph(&["PG_DEGRADED"]);
    assert!(is_worse(&degraded, &before));
    assert!(before.list_last_copies(&make_disks("a")).is_empty());
    for warning in ["PG_DEGRADED", "POOL_NO_REDUNDANCY", "OBJECT_UNFOUND"] {
        let data = make_ceph(&[warning]);
        assert_eq!(
            data.list_last_copies(&make_disks("a")).len(),
            1,
            "{warning}"
        );
    }
    assert_eq!(
        find_set(&degraded).describe(),
        "default/db has 2 members (PG_DEGRADED, 3 pgs degraded)"
    );
}

#[test]
fn a_switchover_or_a_missing_instance_is_worse() {
    let before = make_postgres(&["a", "b", "c"], "db-1");
    assert!(!find_set(&before).is_worse_than(None));
    assert!(is_worse(&make_postgres(&["a", "b", "c"], "db-2"), &before));

    let mut short = make_postgres(&["a", "b"], "db-1");
    assert!(is_worse(&short, &before));
    short.keep_better(before.clone());
    assert_eq!(short, before);
}

#[test]
fn elasticsearch_must_be_green_whatever_its_start() {
    let make_cluster = |health: &str| {
        let pods = make_members("elasticsearch.k8s.elastic.co/cluster-name", &["a", "b"]);
        let spec = json!({ "nodeSets": [{ "count": 1 }, { "count": 1 }] });
        let cluster = json!({ "spec": spec, "status": { "health": health } });
        judge_objects("Elasticsearch", cluster, &pods, &[])
    };
    assert_eq!(find_set(&make_cluster("green")).wanted, Some(2));
    assert!(is_worse(&make_cluster("yellow"), &make_cluster("green")));
    assert!(!is_worse(&make_cluster("green"), &make_cluster("yellow")));
    for (health, is_awaited) in [("green", false), ("yellow", true), ("red", true)] {
        let data = make_cluster(health);
        assert_eq!(find_set(&data).has_unknown_shards(), is_awaited);
    }
}

#[test]
fn a_member_of_sharded_data_is_never_spare() {
    let mut pods = make_members("strimzi.io/cluster", &["a", "b", "c"]);
    for (pod, name) in pods.iter_mut().zip(["kafka", "kafka", "kafka-exporter"]) {
        pod["metadata"]["labels"]["strimzi.io/name"] = json!(format!("db-{name}"));
    }
    let kafka = judge_objects("Strimzi", json!({}), &pods, &[]);
    assert!(
        kafka
            .find_spare_copy("default/a", &make_disks("a"))
            .is_none()
    );
    let notes = kafka.describe_outages(&["a", "b"]);
    assert_eq!(
        notes[0],
        "default/db: 2 members, 1 while one of its nodes is down"
    );
    assert!(notes[1].contains("in sync"), "{notes:?}");

    let postgres = make_postgres(&["a", "b"], "db-1");
    assert!(
        postgres
            .find_spare_copy("default/a", &make_disks("a"))
            .is_some()
    );
}

#[test]
fn a_replica_that_may_lag_does_not_stand_for_its_primary() {
    let data = make_postgres(&["a", "b", "c"], "db-1");

    assert!(
        data.find_spare_copy("default/c", &make_disks("c"))
            .is_none()
    );
    assert_eq!(data.list_last_copies(&make_disks("c")), ["default/db"]);
    assert!(data.list_last_copies(&make_disks("a")).is_empty());
    assert_eq!(
        data.describe_removal(&make_disks("c"))[0],
        "LOST: default/db: 3 copies, 2 without c, maybe without the latest writes"
    );
}

#[test]
fn monitors_need_a_majority() {
    let ceph = json!({ "status": { "ceph": { "health": "HEALTH_OK", "lastChecked": "noon" } } });
    let make_monitors = |nodes: &[&str]| {
        let mut pods = make_members("app", nodes);
        for pod in &mut pods {
            pod["metadata"]["labels"]["app"] = json!("rook-ceph-mon");
        }
        judge_objects("Rook", ceph.clone(), &pods, &[])
    };
    let describe = |nodes| make_monitors(nodes).describe_outages(&["a"]).remove(0);

    assert_eq!(
        describe(&["a", "b", "c"]),
        "default/db: 3 members, 2 while a is down"
    );
    assert_eq!(
        describe(&["a", "b", "dead"]),
        "DOWNTIME: default/db: 2 of 3 members, no majority of monitors while a is down"
    );
    assert_eq!(
        make_monitors(&["a", "b", "dead"]).list_lost_majorities(&make_disks("a")),
        ["default/db has no majority of monitors"]
    );
}

#[test]
fn a_member_of_another_role_is_no_survivor() {
    let ceph = json!({ "status": { "ceph": { "health": "HEALTH_OK", "lastChecked": "noon" } } });
    let elastic = json!({ "status": { "health": "green" } });
    let kafka = |is_broker: bool| {
        json!({
            "strimzi.io/cluster": "db",
            "strimzi.io/name": "db-kafka",
            "strimzi.io/broker-role": is_broker.to_string(),
            "strimzi.io/controller-role": (!is_broker).to_string(),
        })
    };
    let search = |has_data: bool| {
        json!({
            "elasticsearch.k8s.elastic.co/cluster-name": "db",
            "elasticsearch.k8s.elastic.co/node-data": "false",
            "elasticsearch.k8s.elastic.co/node-data_hot": has_data.to_string(),
            "elasticsearch.k8s.elastic.co/node-master": (!has_data).to_string(),
        })
    };
    let osd = json!({ "app": "rook-ceph-osd" });
    let monitor = json!({ "app": "rook-ceph-mon" });

    for (system, object, only, others, role) in [
        ("Rook", ceph, osd, monitor, "OSD"),
        ("Strimzi", json!({}), kafka(true), kafka(false), "broker"),
        (
            "Elasticsearch",
            elastic,
            search(true),
            search(false),
            "data pod",
        ),
    ] {
        let mut pods = make_members("app", &["a", "b", "c", "d"]);
        for (pod, labels) in pods.iter_mut().zip([&only, &others, &others, &others]) {
            pod["metadata"]["labels"] = labels.clone();
        }
        let data = judge_objects(system, object, &pods, &[]);

        assert_eq!(data.list_last_copies(&make_disks("a")), ["default/db"]);
        assert!(data.list_last_copies(&make_disks("b")).is_empty());
        assert_eq!(
            data.describe_outages(&["a", "b"])[0],
            format!("DOWNTIME: default/db: 4 members, no {role} while a is down")
        );
    }
}

#[test]
fn the_node_of_a_failed_member_may_be_repaired() {
    let mut pods = make_members("elasticsearch.k8s.elastic.co/cluster-name", &["dead", "b"]);
    pods[0]["metadata"]["labels"]["elasticsearch.k8s.elastic.co/node-master"] = json!("true");
    let cluster = json!({ "spec": { "nodeSets": [{ "count": 2 }] } });

    let data = judge_objects("Elasticsearch", cluster, &pods, &[]);

    assert!(data.list_rebuilt_from("dead").is_empty());
    assert_eq!(data.list_rebuilt_from("b").len(), 1);
}

#[test]
fn a_drained_node_still_has_the_data_of_its_pinned_pod() {
    let mut pods = make_members("app", &["a", "b"]);
    pods[0]["spec"] = json!({ "containers": [], "nodeSelector": { HOSTNAME: "a.example" } });
    pods[0]["status"] = json!({ "phase": "Pending" });
    let ceph =
        json!({ "health": "HEALTH_WARN", "details": { "PG_DEGRADED": {} }, "lastChecked": "noon" });

    let data = judge_objects("Rook", json!({ "status": { "ceph": ceph } }), &pods, &[]);

    assert_eq!(data.list_last_copies(&make_disks("a")), ["default/db"]);
}

#[test]
fn a_pod_that_only_has_the_labels_is_no_copy() {
    let list_last = |field: &str, value: Json| {
        let mut pods = make_members("cnpg.io/cluster", &["a", "b"]);
        pods[1]["metadata"]["labels"]["role"] = json!("primary");
        pods[1]["metadata"][field] = value;
        let data = judge_objects("CloudNativePG", json!({}), &pods, &[]);
        data.list_last_copies(&make_disks("a")).len()
    };

    assert_eq!(list_last("annotations", json!({})), 0);
    assert_eq!(
        list_last("annotations", json!({ "kubernetes.io/config.mirror": "1" })),
        1
    );
    assert_eq!(list_last("ownerReferences", json!([])), 1);
}

#[test]
fn a_copy_on_a_network_volume_outlives_its_node() {
    let data = make_postgres(&["a"], "db-1");
    assert_eq!(data.list_last_copies(&make_disks("a")), ["default/db"]);

    let no_claims = NodeDisks::new(["a"], []);
    assert!(data.list_last_copies(&no_claims).is_empty());
}

#[test]
fn the_loss_of_machines_names_what_is_left_and_what_is_lost() {
    let data = make_postgres(&["a", "b", "c"], "db-1");
    let make_volume = |claim: &str| LocalVolume {
        name: String::new(),
        description: String::new(),
        claim: Some(("default".to_owned(), claim.to_owned())),
        workloads: BTreeSet::new(),
    };
    let predict = |local: &[&str], lost: &[&str]| {
        let mut volumes = BTreeMap::new();
        for node in local {
            volumes.insert(node.to_string(), vec![make_volume(node)]);
        }
        DataPlacement::new(&data, volumes).predict_loss(&lost.iter().copied().collect())
    };

    let one = predict(&["a", "b", "c", "logs"], &["a", "logs"]);
    assert_eq!(one.reduced, ["default/db keeps 2 of 3"]);
    assert_eq!(one.lost, ["default/logs".to_owned()].into());
    let all = ["a", "b", "c"];
    assert_eq!(
        predict(&all, &["c"]).reduced,
        ["default/db keeps 2 of 3, maybe without the latest writes"]
    );
    assert_eq!(predict(&all, &all).lost, ["default/db".to_owned()].into());
    assert_eq!(
        predict(&[], &all),
        DataLoss::default(),
        "network volumes stay"
    );

    // The affinity of one volume selects two nodes, so its data may be on either.
    let shared = ["a", "x"].map(|node| (node.to_owned(), vec![make_volume("a")]));
    let placement = DataPlacement::new(&data, shared.into());
    for node in ["a", "x"] {
        assert_eq!(placement.predict_loss(&[node].into()).reduced, one.reduced);
    }
}

#[test]
fn nodes_that_share_a_set_never_go_at_once() {
    let mut data = make_postgres(&["a", "b", "c"], "db-1");
    assert_eq!(data.keep_apart(&["a", "b", "x"], &[]), ["a", "x"]);
    assert_eq!(data.keep_apart(&["b", "x"], &["c"]), ["x"]);

    data.unread
        .insert("Rook".to_owned(), UnreadReason::default());
    assert_eq!(data.keep_apart(&["x", "y"], &[]), ["x"]);
}

#[test]
fn a_tenants_object_is_data_and_counts_only_in_its_namespace() {
    let mut pods = make_members("cnpg.io/cluster", &["a", "b"]);
    pods[1]["metadata"]["namespace"] = json!("other");
    let status = json!({ "phase": "{{ 6 * 7 }}", "currentPrimary": "a", "targetPrimary": "a" });
    let cluster = json!({ "spec": { "instances": 2 }, "status": status });
    let data = judge_objects("CloudNativePG", cluster, &pods, &[]);
    assert_eq!(
        find_set(&data).describe(),
        "default/db has 1 of 2 copies ({{ 6 * 7 }})"
    );

    let empty = judge_objects("CloudNativePG", json!({}), &[], &[]);
    assert!(!find_set(&empty).is_safe);
}

#[test]
fn a_verdict_with_an_unknown_part_is_not_safe() {
    let is_safe = |field: &str, status: Json| {
        let rule = json!({ "resource": "a.b", "copies": { "resource": "pods" }, field: "item.status.value" });
        let rules = parse_rules(&[json!({ "Redis": rule })]).expect("a rule");
        let mut sets = SystemSets::new("Redis", &rules["Redis"]);
        sets.add_set(&json!({ "status": status }));
        sets.into_sets()[0].1.is_safe
    };
    assert!(is_safe("warnings", json!({ "value": [] })));
    assert!(!is_safe("warnings", json!({})));
    assert!(is_safe("checked_at", json!({ "value": "noon" })));
    assert!(!is_safe("checked_at", json!({})));
}

#[test]
fn a_wrong_rule_is_refused_by_name() {
    let refuse = |rule: Json| {
        let refusal = parse_rules(&[json!({ "Redis": rule })]).expect_err("a refusal");
        assert!(refusal.message.contains("the rule Redis"), "{refusal:?}");
        refusal.message
    };
    let pods = json!({ "resource": "pods" });
    assert!(
        refuse(json!({ "resource": "a.b", "copies": pods, "save_when": "" })).contains("save_when")
    );
    assert!(
        refuse(json!({ "resource": "a.b", "copies": pods, "safe_when": ["1 +"] }))
            .contains("`1 +`")
    );
    assert!(
        refuse(json!({ "resource": "a.b", "copies": { "resource": "c.b" } })).contains("`node`")
    );
}
