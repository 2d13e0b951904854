use super::*;
use jiff::Timestamp;
use kopsrun_backup::snapshot::objects::ResourceDifference;
use kopsrun_facts::backup_catalog::SetCatalog;
use kopsrun_facts::certs::shared_files::NewerFiles;
use kopsrun_facts::test_objects::make_backup_set;
use kopsrun_state::PlantedState;
use kopsrun_step_engine::test_cluster::TestCluster;

const KEY: &str = "/etc/kubernetes/pki/sa.key";

#[test]
fn a_key_that_a_living_host_has_replaced_is_not_brought_back() {
    let cluster = TestCluster::new();
    let set = make_backup_set(&["node1", "node2"], &[KEY]);
    let paths = format!("{:?}", list_shared_files(&set.manifest.nodes[0]));
    let mut state = PlantedState::new(&cluster.cx);
    state.plant_failure(&["hosts", "node1", "machine"]);
    state.plant(&["backup_sets", "all"], SetCatalog::default());
    let check = |state: &ClusterState| -> PlanResult<()> {
        let changes = compare_set(&cluster.cx.site, &set, &["node1".to_owned()], None, state)?;
        Ok(changes.check_keys(&set.manifest.nodes[1])?)
    };

    let fact = ["hosts", "node1", "newer_files", paths.as_str()];
    let mut now = set.manifest.nodes[0].clone();
    state.plant(&fact, NewerFiles::from_archive(&now));
    state.result(check);

    now.files[0].sha256 = "bb".to_owned();
    state.plant(&fact, NewerFiles::from_archive(&now));
    let text = state.refusal(check);
    let expected = format!("the service account key {KEY}, which is different on node1");
    assert!(text.contains(&expected), "{text}");

    // The key counts only if it is among the files that the host gets.
    let check_below = |top: &str, state: &ClusterState| -> PlanResult<()> {
        let changes = compare_set(&cluster.cx.site, &set, &["node1".to_owned()], None, state)?;
        Ok(changes.check_archive(&set.manifest.nodes[1], &[top.to_owned()], None)?)
    };
    state.result(|state| check_below("/etc/ssl/etcd", state));
    let text = state.refusal(|state| check_below("/etc/kubernetes/pki", state));
    assert!(text.contains(&expected), "{text}");
}

#[test]
fn only_a_rotation_that_began_after_the_set_is_known_to_be_lost() {
    let set = make_backup_set(&["node1"], &[KEY]);
    let check = |seconds: i64| {
        let started = set.manifest.taken + jiff::SignedDuration::from_secs(seconds);
        check_rotation(&set, ROTATE_SECRETS, started, Path::new("/runs/1"))
    };

    // A rotation takes sets of its own, which may have its keys.
    assert!(check(-60).is_ok());
    let why = check(60).expect_err("a refusal");
    assert!(why.message.contains("OLD KEYS: `secrets rotate`"), "{why}");
}

#[test]
fn a_loss_that_cannot_be_counted_is_unknown() {
    let cluster = TestCluster::new();
    let set = make_backup_set(&[], &[]);
    let mut state = PlantedState::new(&cluster.cx);
    let mut describe = |revision: i64| {
        let latest = LatestEtcdData {
            revision: Some((revision, "found on etcd1".to_owned())),
            ..LatestEtcdData::default()
        };
        state.result(|state| {
            let mut unknown = Vec::new();
            let notes = loss::describe_loss(&set, &latest, &mut unknown, state)?;
            Ok((notes.concat(), unknown))
        })
    };

    let (text, unknown) = describe(100);
    assert!(text.starts_with("LOST: everything since "), "{text}");
    assert_eq!(unknown, ["how much was written"]);

    let (text, _) = describe(130);
    assert!(
        text.ends_with("at least 30 writes (found on etcd1), counting any by kopsrun itself"),
        "{text}"
    );
}

#[test]
fn objects_are_counted_without_those_that_always_change() {
    let add_keys = |count: usize| ResourceDifference {
        added: vec!["/registry/x".to_owned(); count],
        ..ResourceDifference::default()
    };
    let differences = [("leases", 9), ("pods", 1), ("secrets", 2)]
        .map(|(resource, count)| (resource.to_owned(), add_keys(count)));

    assert_eq!(
        loss::describe_objects(&differences.into(), true),
        "undone: 3 objects created, 0 changed, 0 deleted (most in secrets, pods)"
    );
}

#[test]
fn a_binding_that_comes_back_is_named() {
    let keys = ResourceDifference {
        removed: vec!["/registry/rolebindings/shop/eve".to_owned()],
        added: vec!["/registry/rolebindings/shop/bob".to_owned()],
        ..ResourceDifference::default()
    };
    assert_eq!(
        loss::describe_rights(&[("rolebindings".to_owned(), keys)].into()).as_deref(),
        Some("rights that were removed come back: rolebindings/shop/eve")
    );
    assert_eq!(loss::describe_rights(&[].into()), None);
}

#[test]
fn the_age_has_one_unit() {
    let format = |minutes: i64| {
        let now = Timestamp::from_second(minutes * 60).expect("a time");
        loss::format_age(Timestamp::UNIX_EPOCH, now)
    };
    assert_eq!(
        [0, 17, 150, 4400].map(format),
        ["less than a minute", "17 minutes", "2 hours", "3 days"]
    );
}
