use super::*;
use kopsrun_facts::data_copies::{DataCopy, DataSet};
use kopsrun_facts::pod_census::PodCensus;

use kopsrun_facts::placement::{PodPlacement, StrandedPod};
use kopsrun_facts::test_objects::{make_node, make_pod};
use kopsrun_facts::volumes::{ClaimedVolumes, LocalVolume};
use kopsrun_step_engine::test_cluster::TestCluster;
use serde_json::json;

fn worker() -> RemoveFacts {
    RemoveFacts::for_test("node4")
}

fn remove() -> RemoveOptions {
    RemoveOptions {
        goal: RemoveGoal::Remove,
        ..RemoveOptions::default()
    }
}

fn plan(facts: &RemoveFacts, options: &RemoveOptions) -> Result<PlanPart, OperationError> {
    check_rules(facts, options).map_err(OperationError::from)?;
    Ok(RemoveFindings::for_test(&TestCluster::new(), facts.clone(), options.clone()).plan_part())
}

fn refused(facts: &RemoveFacts, options: &RemoveOptions) -> String {
    plan(facts, options).err().expect("refused").message
}

fn steps(facts: &RemoveFacts, options: &RemoveOptions) -> Vec<String> {
    let steps = plan(facts, options).expect("a plan").planned;
    steps.into_iter().map(|step| step.id).collect()
}

#[test]
fn a_budget_holds_up_only_a_machine_that_still_runs() {
    let mut facts = worker();
    let waits = &mut facts.at_stake.outlook.endless_waits;
    waits.insert("it requires all pods".to_owned());
    assert!(refused(&facts, &RemoveOptions::default()).contains("for ever"));

    facts.other_machine = true;
    assert!(facts.check_budgets(&remove()).is_ok());
}

#[test]
fn a_node_goes_only_when_its_kubelet_cannot_come_back() {
    assert_eq!(
        steps(&worker(), &remove()),
        [
            "cordon",
            "drain",
            "volumes",
            "stop-kubelet",
            "delete-node",
            "reset",
            "remove-keys"
        ]
    );
    assert_eq!(
        steps(&worker(), &RemoveOptions::default()),
        ["cordon", "drain"]
    );

    let dead = RemoveFacts {
        ready: "Unknown".to_owned(),
        unreachable: Some(OperationError::new("no connection")),
        ..worker()
    };
    assert!(refused(&dead, &remove()).contains("unreachable over SSH"));
    let fenced = RemoveOptions {
        fenced: true,
        ..remove()
    };
    // The pods are already lost, so PodDisruptionBudgets don't apply.
    assert_eq!(
        steps(&dead, &fenced),
        ["cordon", "forget-pods", "volumes", "delete-node"]
    );

    // `--fenced` is not believed while the kubelet reports to the API server.
    for says in ["True", "False"] {
        let alive = RemoveFacts {
            ready: says.to_owned(),
            unreachable: Some(OperationError::new("no connection")),
            ..worker()
        };
        assert!(refused(&alive, &fenced).contains("is still running"));
        let moved = RemoveFacts {
            unreachable: None,
            other_machine: true,
            ..alive
        };
        assert!(refused(&moved, &fenced).contains("a different machine"));
    }

    let unknown = RemoveFacts {
        in_inventory: false,
        ..worker()
    };
    assert!(refused(&unknown, &remove()).contains("not in the inventory"));
}

#[test]
fn new_machine_at_another_address_needs_the_old_one_fenced() {
    let same_address = RemoveFacts {
        ready: "Unknown".to_owned(),
        other_machine: true,
        losses: vec!["default/bare".to_owned()],
        ..worker()
    };
    let notes = plan(&same_address, &remove()).expect("a plan").notes;
    assert!(notes.iter().any(|note| note.contains("default/bare")));

    let moved = RemoveFacts {
        former_address: Some("10.0.0.14".to_owned()),
        ..same_address
    };
    assert!(refused(&moved, &remove()).contains("may still run at 10.0.0.14"));

    let fenced = RemoveOptions {
        fenced: true,
        ..remove()
    };
    assert_eq!(
        steps(&moved, &fenced),
        ["cordon", "forget-pods", "volumes", "delete-node"]
    );
}

#[test]
fn others_at_work_are_not_disturbed() {
    let mut facts = worker();
    facts.others_at_work = vec!["kured restarts node5".to_owned()];
    assert!(refused(&facts, &RemoveOptions::default()).contains("kured"));
    let despite = RemoveOptions {
        despite_others: true,
        ..RemoveOptions::default()
    };
    let notes = plan(&facts, &despite).expect("a plan").notes;
    assert!(notes.iter().any(|note| note.contains("kured")));
}

#[test]
fn control_planes_and_full_clusters_are_refused() {
    let control_plane_node = RemoveFacts {
        is_control_plane: true,
        ..worker()
    };
    assert!(refused(&control_plane_node, &remove()).contains("control-plane node"));
    // A control-plane node may be drained: its control-plane components stay.
    assert!(plan(&control_plane_node, &RemoveOptions::default()).is_ok());

    let mut alone = worker();
    alone.at_stake.stranded.push(StrandedPod {
        pod: "default/web-1".to_owned(),
        workload: "Deployment default/web".to_owned(),
        description: "default/web-1 (taint)".to_owned(),
    });
    let mut drain = RemoveOptions::default();
    assert!(
        refused(&alone, &drain)
            .contains("no other node can take these pods of node4: default/web-1 (taint)")
    );
    drain.drain.allow_downtime = true;
    let part = plan(&alone, &drain).expect("a plan");
    assert_eq!(part.effects.stranded_workloads, ["Deployment default/web"]);
}

/// Returns a worker with one of two copies in a local volume.
fn make_database_worker(is_other_healthy: bool) -> RemoveFacts {
    let mut facts = worker();
    facts.at_stake.volumes.push(LocalVolume {
        name: "PersistentVolume db".to_owned(),
        description: "PersistentVolume db".to_owned(),
        claim: Some(("shop".to_owned(), "db-node4".to_owned())),
        workloads: BTreeSet::new(),
    });

    let make_copy = |node: &str, is_healthy| DataCopy {
        node: Some(node.to_owned()),
        is_healthy,
        claims: vec![format!("shop/db-{node}")],
        ..DataCopy::default()
    };
    let set = DataSet {
        name: "shop/db".to_owned(),
        copies: vec![
            make_copy("node4", true),
            make_copy("node5", is_other_healthy),
        ],
        is_safe: true,
        ..DataSet::default()
    };
    facts.data.sets.insert("db".to_owned(), set);
    facts
}

#[test]
fn a_spare_copy_needs_no_consent_and_the_last_one_does() {
    let part = plan(&make_database_worker(true), &remove()).expect("a plan");
    let notes = part.notes.join("\n");
    assert!(
        notes.contains("shop/db: 2 copies, 1 without node4"),
        "{notes}"
    );
    assert!(!notes.contains("LOST"), "{notes}");
    assert_eq!(part.planned[0].id, "gate");
    assert_eq!(part.effects.reduced_data, ["db"]);

    let last = make_database_worker(false);
    let refusal = plan(&last, &remove()).err().expect("a refusal").to_line();
    assert!(refusal.contains("last copy of shop/db"), "{refusal}");

    let in_place = RemoveOptions {
        replaced: true,
        ..remove()
    };
    let part = plan(&last, &in_place).expect("a plan");
    assert!(part.notes.join("\n").contains("DOWNTIME: shop/db"));
    assert!(part.effects.reduced_data.is_empty());
}

#[test]
fn data_that_still_exist_are_given_up_only_with_consent() {
    let mut facts = worker();
    facts.at_stake.volumes.push(LocalVolume {
        name: "PersistentVolume db".to_owned(),
        description: "PersistentVolume db".to_owned(),
        claim: Some(("default".to_owned(), "data".to_owned())),
        workloads: BTreeSet::new(),
    });

    let is_lost = |facts: &RemoveFacts, options: &RemoveOptions| {
        let part = plan(facts, options).expect("a plan");
        assert!(
            part.notes
                .iter()
                .any(|note| note.contains("PersistentVolume db"))
        );
        part.effects
            .left_to_do
            .iter()
            .any(|hint| hint.contains("kubectl delete pvc -n default data"))
    };

    assert!(refused(&facts, &remove()).contains("PersistentVolume db"));
    assert!(is_lost(
        &facts,
        &RemoveOptions {
            abandon_volumes: true,
            ..remove()
        }
    ));

    let same_name = RemoveOptions {
        replaced: true,
        ..remove()
    };
    assert!(!is_lost(&facts, &same_name), "in place");

    facts.ready = "Unknown".to_owned();
    facts.other_machine = true;
    assert!(is_lost(&facts, &same_name), "the disks are gone already");

    facts.unreachable = Some(OperationError::new("off"));
    facts.other_machine = false;
    assert!(
        refused(
            &facts,
            &RemoveOptions {
                fenced: true,
                ..remove()
            }
        )
        .contains("PersistentVolume db")
    );
}

#[test]
fn what_stays_on_the_node_is_named_and_needs_no_consent() {
    let owned_pod = |app: &str, kind: &str| {
        let spec = json!({
            "volumes": [{ "name": "data", "hostPath": { "path": format!("/srv/{app}") } }],
            "containers": [{ "name": app, "volumeMounts": [{ "name": "data", "mountPath": "/data" }] }],
        });
        let mut pod = make_pod(app, "node4", spec);
        kind.clone_into(&mut pod.metadata.owner_references.as_mut().expect("an owner")[0].kind);
        pod
    };

    let nodes = [make_node("node4", json!({}))];
    let volumes = ClaimedVolumes::default();
    let pods = [owned_pod("agent", "DaemonSet"), owned_pod("router", "Node")];
    let mut facts = worker();
    let census = PodCensus::from_pods(&pods);
    let placement = PodPlacement::new(&nodes, &census, &volumes);
    facts.at_stake = NodeLosses::find(&remove(), "node4", &nodes, &pods, &volumes, &placement, &[]);

    let notes = plan(&facts, &remove()).expect("a plan").notes.join("\n");
    for wanted in [
        "hostPath /srv/agent",
        "hostPath /srv/router",
        "manifests: default/router-node4",
    ] {
        assert!(notes.contains(wanted), "{wanted}: {notes}");
    }
}

/// A drain may select pods. A removal may not, because the other pods would be lost without notice.
#[test]
fn a_node_is_removed_with_all_its_pods() {
    let mut some = remove();
    some.drain.selector = "app=web".to_owned();
    assert!(refused(&worker(), &some).contains("--pod-selector"));
}

#[test]
fn an_api_server_without_an_answer_is_called_unknown() {
    let with_other = |readiness| RemoveFacts {
        is_control_plane: true,
        other_api_servers: vec![
            ("node2".to_owned(), Some(false)),
            ("node3".to_owned(), readiness),
        ],
        ..RemoveFacts::for_test("node1")
    };

    let unknown = refused(&with_other(None), &remove());
    assert!(unknown.contains("(no answer from node3)"), "{unknown}");
    let unready = refused(&with_other(Some(false)), &remove());
    assert!(unready.contains("no other control-plane node"), "{unready}");
    assert!(check_rules(&with_other(Some(true)), &remove()).is_ok());
}

#[test]
fn the_data_of_a_member_that_has_left_earlier_is_deleted() {
    let facts = RemoveFacts {
        has_unlisted_etcd_data: true,
        ..worker()
    };
    assert!(steps(&facts, &remove()).contains(&"remove-data".to_owned()));
}
