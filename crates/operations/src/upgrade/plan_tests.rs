use super::*;

fn version(minor: u32) -> ReleaseVersion {
    ReleaseVersion {
        major: 1,
        minor,
        patch: 0,
    }
}

/// Returns three control-plane nodes, the first with the etcd leader, and four workers.
fn cluster() -> UpgradeFacts {
    let node = |i: usize| ObservedNode {
        name: format!("node{i}"),
        host: format!("node{i}"),
        is_control_plane: i <= 3,
        server: (i <= 3).then(|| version(20)),
        kubelet: version(20),
        serves: true,
        leads: i == 1,
        chosen: true,
        fit: true,
        ..ObservedNode::default()
    };
    UpgradeFacts {
        nodes: (1..=7).map(node).collect(),
        ..UpgradeFacts::default()
    }
}

fn two_at_once() -> UpgradeOptions {
    let mut options = UpgradeOptions::default();
    options.rolling.budget.total = "2".parse().expect("a budget");
    options
}

fn waves(facts: &UpgradeFacts, to: u32, options: &UpgradeOptions) -> Vec<String> {
    let plan = plan(facts, version(to), options).expect("a plan");
    let name = |wave: &Vec<ObservedNode>| {
        let names: Vec<&str> = wave.iter().map(|node| node.name.as_str()).collect();
        names.join("+")
    };
    plan.versions
        .iter()
        .flat_map(|one| &one.waves)
        .map(name)
        .collect()
}

#[test]
fn control_planes_one_by_one_then_a_canary_then_the_others() {
    let mut facts = cluster();
    let options = two_at_once();
    let all = ["node2", "node3", "node1", "node4", "node5+node6", "node7"];
    assert_eq!(waves(&facts, 21, &options), all);

    // Broken nodes go first, and a resumed upgrade has no second canary.
    facts.nodes[2].serves = false;
    facts.nodes[3].kubelet = version(21);
    let all = ["node3", "node2", "node1", "node5+node6", "node7"];
    assert_eq!(waves(&facts, 21, &options), all);

    for node in &mut facts.nodes {
        node.kubelet = version(21);
        node.server = node.server.map(|_| version(21));
    }
    assert!(waves(&facts, 21, &options).is_empty());
}

#[test]
fn back_goes_the_other_way_round() {
    let mut facts = cluster();
    for node in &mut facts.nodes {
        node.kubelet = version(20);
        node.chosen = false;
    }
    for i in [0, 3] {
        facts.nodes[i].chosen = true;
        facts.nodes[i].kubelet = version(21);
    }
    facts.nodes[0].server = Some(version(21));
    let options = UpgradeOptions {
        back: true,
        ..UpgradeOptions::default()
    };
    assert_eq!(waves(&facts, 20, &options), ["node4", "node1"]);
}

#[test]
fn a_limit_leaves_the_gates_of_the_whole_cluster() {
    let mut facts = cluster();
    for node in &mut facts.nodes {
        node.chosen = node.name == "node4";
    }
    let options = UpgradeOptions::default();
    let why = plan(&facts, version(21), &options).expect_err("control plane first");
    assert!(why.message.contains("API server on node1"), "{why}");

    // A worker that is out of service uses up the budget, even if it is not selected.
    facts.nodes[5].serves = false;
    facts.nodes[3].fit = false;
    let why = plan(&facts, version(20), &options).expect_err("no budget");
    assert!(why.message.contains("node6"), "{why}");
}

/// Returns a cluster of 1.`from`, and options for 1.`to` through all minor versions between.
fn long_way(from: u32, to: u32) -> (UpgradeFacts, UpgradeOptions) {
    let mut facts = cluster();
    for node in &mut facts.nodes {
        node.kubelet = version(from);
        node.server = node.server.map(|_| version(from));
    }
    let via = (from + 1..to).rev().map(|minor| format!("v1.{minor}.0"));
    (
        facts,
        UpgradeOptions {
            via: via.collect(),
            ..UpgradeOptions::default()
        },
    )
}

/// Returns the minor version and the node of each upgrade, in the order of the plan.
fn visits(facts: &UpgradeFacts, to: u32, options: &UpgradeOptions) -> Vec<(u32, String)> {
    let plan = plan(facts, version(to), options).expect("a plan");
    let visits = plan.versions.into_iter().flat_map(|one| {
        let nodes = one.waves.into_iter().flatten();
        nodes.map(move |node| (one.version.minor, node.name))
    });
    visits.collect()
}

#[test]
fn workers_stop_only_where_they_would_get_too_old() {
    for (from, to, stops) in [
        (33, 35, vec![35]),
        (33, 36, vec![36]),
        (33, 37, vec![36, 37]),
        (30, 37, vec![33, 36, 37]),
        // Before 1.25 a kubelet may be two behind, not three.
        (21, 28, vec![23, 25, 28]),
    ] {
        let (facts, options) = long_way(from, to);
        let visits = visits(&facts, to, &options);
        let minors_of = |name: &str| -> Vec<u32> {
            visits
                .iter()
                .filter(|visit| visit.1 == name)
                .map(|visit| visit.0)
                .collect()
        };
        let every_minor: Vec<_> = (from + 1..=to).collect();
        assert_eq!(minors_of("node1"), every_minor);
        assert_eq!(minors_of("node7"), stops, "{from} to {to}");
    }
}

#[test]
fn kubeadm_before_1_29_lets_no_worker_skip_a_version() {
    let (mut facts, options) = long_way(25, 31);
    facts.has_old_kubeadm = true;

    let visits = visits(&facts, 31, &options).into_iter();
    let of_worker = visits.filter(|visit| visit.1 == "node7");

    let stops: Vec<_> = of_worker.map(|visit| visit.0).collect();
    assert_eq!(stops, [26, 27, 30, 31]);
}

#[test]
fn a_worker_that_old_kubeadm_would_refuse_stops_the_plan() {
    let (mut facts, options) = long_way(20, 22);
    facts.nodes[6].chosen = false;
    plan(&facts, version(22), &options).expect("Kubernetes itself allows two versions");
    facts.has_old_kubeadm = true;

    let why = plan(&facts, version(22), &options).expect_err("a refusal");

    let expected = "node7 runs v1.20.0, and kubeadm v1.22.0 accepts no kubelet";
    assert!(why.message.contains(expected), "{why}");
}

/// The run is interrupted at four moments for each node: cordoned, with the new API server, with
/// the new kubelet, and back in service.
#[test]
fn wherever_a_long_way_is_interrupted_the_same_command_plans_the_rest() {
    let (mut facts, options) = long_way(33, 38);
    let whole = visits(&facts, 38, &options);
    for (done, (minor, name)) in whole.iter().enumerate() {
        let place = facts
            .nodes
            .iter()
            .position(|node| node.name == *name)
            .expect("a node");
        for moment in 0..4 {
            let node = &mut facts.nodes[place];
            match moment {
                0 => (node.fit, node.serves) = (false, false),
                1 => node.server = node.server.map(|_| version(*minor)),
                2 => node.kubelet = version(*minor),
                _ => (node.fit, node.serves) = (true, true),
            }

            let now = facts.nodes[place].clone();
            let mut expected = whole[done + moment / 3..].to_vec();
            // The last control-plane node of a version may be half-way to the next version, with an
            // API server that doesn't answer. It must never be downgraded.
            let all_have_it = facts
                .nodes
                .iter()
                .all(|node| !node.is_control_plane || node.kubelet.minor == *minor);
            if moment == 2 && now.is_control_plane && all_have_it && *minor < 38 {
                expected.remove(0);
                let next = expected
                    .iter()
                    .position(|visit| *visit == (minor + 1, name.clone()));
                let first = expected.iter().position(|visit| visit.0 == minor + 1);
                expected[first.expect("a version")..=next.expect("a visit")].rotate_right(1);
            }

            let rest = visits(&facts, 38, &options);
            assert_eq!(rest, expected, "{name} to {minor}, moment {moment}");
        }
    }
}

#[test]
fn a_long_way_needs_a_release_of_each_minor_version_and_all_control_planes() {
    let (mut facts, mut options) = long_way(33, 37);
    let refusal = |facts: &UpgradeFacts, options: &UpgradeOptions| {
        format!(
            "{:?}",
            plan(facts, version(37), options).expect_err("a refusal")
        )
    };

    facts.nodes[1].chosen = false;
    assert!(refusal(&facts, &options).contains("API server on node2 runs v1.33.0"));
    facts.nodes[1].chosen = true;
    facts.nodes[6].chosen = false;
    assert!(refusal(&facts, &options).contains("kubelet on node7 runs v1.33.0, which is too old"));

    for (via, why) in [
        ("v1.35.2", ": --via v1.34.N --via v1.36.N"),
        ("v1.34.1 v1.34.2", "v1.34.1 is not on the upgrade path"),
        ("v1.38.0", "v1.38.0 is not on the upgrade path"),
        ("1.35", "'1.35' is not a version"),
    ] {
        options.via = via.split(' ').map(str::to_owned).collect();
        assert!(refusal(&facts, &options).contains(why), "{via}");
    }
}
