//! Tests of the refusals that keep a recovery from discarding or starting the wrong data.

use super::lost_control_plane::{
    describe_unused_options, find_interrupted_rebuild, is_old_server_back,
};
use super::{DisasterFacts, RecoveryAction};
use crate::replace_node::ReplaceOptions;
use kopsrun_backup::KnownCluster;
use kopsrun_backup::snapshot::StoredDatabase;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::etcd::wal::WalIdentity;
use kopsrun_facts::backup_catalog::{ListedSet, SetCatalog};
use kopsrun_facts::creation::CreationState;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_state::{ClusterState, PlanResult, PlantedState};
use kopsrun_step_engine::test_cluster::{TestCluster, view_of};
use serde_json::json;

/// Returns a member of a recorded cluster. No recording has a database, so the tests plant that in
/// another cluster.
pub(super) fn load_member(name: &str) -> (RestoreHost, WalIdentity) {
    let cluster = PlantedState::load_cluster("units-healthy");
    let member = PlantedState::new(&cluster.cx)
        .result(|state| state.host(name).member_with_data(EtcdClusterKind::Main));
    member.expect("a member with data")
}

/// Plants a database at this revision. `None` stands for a damaged one.
pub(super) fn plant_database(state: &mut PlantedState, host: &RestoreHost, revision: Option<i64>) {
    let database = revision.map(|revision| StoredDatabase {
        peers: Vec::new(),
        revision,
        applied: None,
        voters: Vec::new(),
        learners: Vec::new(),
        removed: Vec::new(),
    });
    let database = database.ok_or_else(|| "a page is missing".to_owned());
    state.plant(
        &["hosts", &host.name, "stored_database", &host.data_dir],
        database,
    );
}

pub(super) fn make_facts<'a>(
    cluster: &'a TestCluster,
    state: &'a ClusterState,
) -> DisasterFacts<'a> {
    DisasterFacts {
        site: &cluster.cx.site,
        state,
        fenced: &[],
        late_nodes: &[],
        hosts: &[],
        data: Vec::new(),
        known: None,
        runs: &[],
    }
}

#[test]
fn an_idle_disk_that_is_ahead_or_damaged_is_left_to_the_operator() {
    let cluster = TestCluster::new();
    let (host, identity) = load_member("node3");
    let check = |state: &ClusterState| {
        make_facts(&cluster, state).check_idle_disk(&host, identity, &view_of("++"), 100)
    };

    let mut state = PlantedState::new(&cluster.cx);
    plant_database(&mut state, &host, Some(100));
    state.result(check);

    for (revision, expected) in [
        (
            Some(101),
            "node3 has data up to revision 101, but the running etcd is only at revision 100",
        ),
        (None, "the etcd data on node3 is damaged: a page is missing"),
    ] {
        let mut state = PlantedState::new(&cluster.cx);
        plant_database(&mut state, &host, revision);
        let text = state.refusal(check);
        assert!(text.contains(expected), "{text}");
        assert!(text.contains("replace-node node3 --discard-data"), "{text}");
    }
}

#[test]
fn no_survivor_is_chosen_among_different_clusters() {
    let cluster = TestCluster::new();
    let mut data = ["node1", "node2", "node3"].map(load_member);
    data[1].1.cluster = 1;
    let mut state = PlantedState::new(&cluster.cx);
    state.plant(&["backup_sets", "all"], SetCatalog::default());
    for ((host, _), revision) in data.iter().zip([Some(100), Some(5), None]) {
        plant_database(&mut state, host, revision);
    }

    let text = state.refusal(|state| {
        let mut facts = make_facts(&cluster, state);
        facts.data = data.to_vec();
        facts.without_quorum(&[], &mut Vec::new())
    });
    assert!(
        text.contains("the hosts have data of different etcd clusters"),
        "{text}"
    );
}

#[test]
fn a_newer_backup_replaces_only_disks_of_its_own_etcd_cluster() {
    let cluster = PlantedState::load_cluster("units-healthy");
    let hosts = ["node1".to_owned()];
    let known = KnownCluster::default();
    let choose = |state: &ClusterState| {
        let mut facts = make_facts(&cluster, state);
        facts.hosts = &hosts;
        facts.known = Some(&known);
        facts.newer_backup(Some(50), &mut Vec::new())
    };

    let plant_set = |cluster_id: u64| {
        let verification = json!({
            "at": "2026-12-01T10:00:00Z", "manifest_sha256": "", "etcd_version": "", "revision": 100, "keys": 1,
            "hash_compared": true, "seconds": 1.0,
        });
        let set = ListedSet {
            name: "cluster-1".to_owned(),
            cluster_id: format!("{cluster_id:x}"),
            revision: 100,
            verification: Some(serde_json::from_value(verification).expect("a verification")),
            ..ListedSet::default()
        };
        let catalog = json!({ "sets": [set], "damaged": [], "has_stores": false });
        let mut state = PlantedState::new(&cluster.cx);
        state.plant_json(&["backup_sets", "all"], catalog);
        state.plant_json(&["hosts", "node1", "old_etcd_data"], json!([]));
        state
    };

    let (_, identity) = load_member("node1");
    let chosen = plant_set(identity.cluster).result(choose);
    assert_eq!(chosen.as_deref(), Some("cluster-1"));

    let text = plant_set(1).refusal(choose);
    let expected = "the data on node1 can't be compared with backup set cluster-1: it has a different cluster id";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn only_an_empty_database_without_a_log_holds_no_data() {
    let cluster = TestCluster::new();
    let (host, _) = load_member("node1");
    let log = vec![host.service.wal_dir()];
    let paths = format!("{log:?}");
    let is_empty = |missing: &[String], revision: Option<i64>| {
        let mut state = PlantedState::new(&cluster.cx);
        let key = ["hosts", "node1", "missing_paths", paths.as_str()];
        state.plant(&key, missing.to_vec());
        plant_database(&mut state, &host, revision);
        state.result(|state| make_facts(&cluster, state).is_left_by_failed_join(&host))
    };

    assert!(is_empty(&log, Some(0)));
    assert!(!is_empty(&log, Some(2)), "a database with data");
    assert!(!is_empty(&log, None), "a damaged database");
    assert!(!is_empty(&[], Some(0)), "a log that can't be read");
}

const CONTROL_PLANE: [&str; 3] = ["node1", "node2", "node3"];

/// Returns a set of a kubeadm cluster that was taken at this second.
fn make_set(second: i64, is_verified: bool) -> ListedSet {
    let verification = json!({
        "at": "2026-12-01T10:00:00Z", "manifest_sha256": "", "etcd_version": "", "revision": 1, "keys": 1,
        "hash_compared": true, "seconds": 1.0,
    });
    ListedSet {
        name: format!("cluster-{second}"),
        taken: jiff::Timestamp::from_second(second).expect("a time"),
        revision: second,
        verification: is_verified
            .then(|| serde_json::from_value(verification).expect("a verification")),
        has_stacked_control_plane: true,
        ..ListedSet::default()
    }
}

pub(super) fn plant_machine(state: &mut PlantedState, host: &str, lines: &str) {
    let machine = CreationState::parse(host, lines);
    state.plant(&["hosts", host, "creation_state"], machine);
    state.plant_json(&["hosts", host, "old_etcd_data"], json!([]));
}

/// Returns a state in which all control-plane machines are empty, and only a store has the `sets`.
fn plant_loss(cluster: &TestCluster, sets: &[ListedSet]) -> PlantedState {
    let mut state = PlantedState::new(&cluster.cx);
    for host in CONTROL_PLANE {
        plant_machine(&mut state, host, "");
    }
    let catalog = json!({ "sets": sets, "damaged": [], "has_stores": true });
    state.plant_json(&["backup_sets", "all"], catalog);
    state.plant(&["backup_sets", "controller"], SetCatalog::default());
    state
}

/// Returns the action for a cluster without any etcd data, and its notes.
fn choose_action(
    cluster: &TestCluster,
    state: &ClusterState,
) -> PlanResult<(RecoveryAction, String)> {
    let hosts = CONTROL_PLANE.map(str::to_owned);
    let known = KnownCluster::default();
    let mut facts = make_facts(cluster, state);
    facts.hosts = &hosts;
    facts.known = Some(&known);

    let mut notes = Vec::new();
    let action = facts.without_quorum(&[], &mut notes)?;
    Ok((action, notes.join("\n")))
}

#[test]
fn empty_machines_are_rebuilt_from_the_newest_verified_complete_set() {
    let cluster = PlantedState::load_cluster("kubeadm-healthy");
    let incomplete = ListedSet {
        has_stacked_control_plane: false,
        ..make_set(3, true)
    };
    let cases = [
        (make_set(3, true), true, "cluster-3", "are empty"),
        (make_set(3, false), true, "cluster-2", "but not verified"),
        (make_set(3, false), false, "cluster-3", "no verified set"),
        (incomplete, true, "cluster-2", "lacks the files or keys"),
    ];

    for (newer, is_older_verified, chosen, note) in cases {
        let mut state = plant_loss(&cluster, &[make_set(2, is_older_verified), newer]);
        let (action, notes) = state.result(|state| choose_action(&cluster, state));
        assert_eq!(action, RecoveryAction::Rebuild(chosen.to_owned()));
        assert!(notes.contains(note), "{notes}");
    }
}

#[test]
fn a_rebuild_needs_all_control_plane_machines_reachable_and_empty() {
    let cluster = PlantedState::load_cluster("kubeadm-healthy");

    let mut state = plant_loss(&cluster, &[make_set(1, true)]);
    plant_machine(&mut state, "node2", "trace /etc/kubernetes/pki/ca.crt");
    let text = state.refusal(|state| choose_action(&cluster, state));
    assert!(
        text.contains("kopsrun restore etcd cluster-1 --plan"),
        "{text}"
    );

    let mut state = plant_loss(&cluster, &[make_set(1, true)]);
    state.plant_failure(&["hosts", "node3", "connection"]);
    let text = state.refusal(|state| choose_action(&cluster, state));
    assert!(text.contains("none is reachable for node3"), "{text}");
}

#[test]
fn only_the_mark_of_its_first_machine_shows_an_unfinished_rebuild() {
    let cluster = TestCluster::new();
    let find = |id: &str, origin: Option<&str>| {
        let mark = json!({ "init_host": "node1", "init_machine": "a", "origin": origin });
        let mut state = PlantedState::new(&cluster.cx);
        plant_machine(&mut state, "node1", &format!("id {id}\nmark {mark}"));
        state.result(|state| {
            let machine = state.host("node1").creation_state()?;
            find_interrupted_rebuild(std::slice::from_ref(machine), state)
        })
    };

    assert_eq!(find("a", Some("cluster-1")).as_deref(), Some("cluster-1"));
    assert_eq!(find("b", Some("cluster-1")), None, "another machine");
    assert_eq!(find("a", None), None, "a new cluster");
}

#[test]
fn options_of_a_replacement_that_a_recovery_cannot_use_are_named() {
    let mut options = ReplaceOptions::default();
    assert_eq!(describe_unused_options(&options), None);

    options.fenced = true;
    options.drain.timeout = 5;
    let text = describe_unused_options(&options).expect("a warning");
    assert!(text.ends_with(": --fenced, --drain-timeout"), "{text}");
}

#[test]
fn an_old_server_overrules_a_rebuild_that_has_only_set_marks() {
    const MARK: &str = r#"mark {"init_host":"node1","init_machine":"a","origin":"set"}"#;
    const NODE: &str = "trace /etc/kubernetes/kubelet.conf";
    let is_back = |first: &str, second: &str| {
        is_old_server_back(&[
            CreationState::parse("node1", first),
            CreationState::parse("node2", second),
        ])
    };

    assert!(is_back(MARK, NODE));
    assert!(!is_back(MARK, ""));
    // The last step removes the mark of the first machine last.
    assert!(!is_back(&format!("{MARK}\n{NODE}"), NODE));
}

#[test]
fn no_survivor_is_chosen_while_newer_data_lies_aside() {
    const ASIDE: &str = "/var/lib/etcd/member.before-1";
    let cluster = TestCluster::new();
    let hosts = ["node1".to_owned()];
    let survivor = load_member("node3");
    let plant = |revision| {
        let mut state = PlantedState::new(&cluster.cx);
        state.plant(&["backup_sets", "all"], SetCatalog::default());
        state.plant_json(&["hosts", "node1", "old_etcd_data"], json!([[ASIDE, 1]]));
        plant_database(&mut state, &survivor.0, Some(100));
        let mut aside = load_member("node1").0;
        ASIDE.clone_into(&mut aside.data_dir);
        plant_database(&mut state, &aside, Some(revision));
        state
    };
    let choose = |state: &ClusterState| {
        let mut facts = make_facts(&cluster, state);
        facts.hosts = &hosts;
        facts.data = vec![survivor.clone()];
        facts.without_quorum(&[], &mut Vec::new())
    };

    assert_eq!(
        plant(100).result(choose),
        RecoveryAction::FromSurvivor(None)
    );
    let text = plant(101).refusal(choose);
    assert!(
        text.contains(&format!("mv -T {ASIDE} /var/lib/etcd/member;")),
        "{text}"
    );
    assert!(text.contains("recover --from node3"), "{text}");
}
