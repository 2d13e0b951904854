//! Tests of the comparison and of the order of steps, on made-up clusters.

use super::ApplyOptions;
use super::compare::compare;
use super::facts::{
    ComparedNode, DeclaredHost, DriftFacts, MachineFinding, MemberStanding, NodeHolder, SurplusHost,
};
use super::leaving_hosts::check_way;
use super::node_marks::{MarkChanges, read_declared};
use super::plan::plan;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::quorum::VoterCount;
use kopsrun_facts::node::applied_marks::AppliedMarks;
use kopsrun_facts::node::parse_labels;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_state::PlantedState;
use kopsrun_step_engine::host_variables::HostVariables;
use kopsrun_step_engine::test_cluster::TestCluster;
use kopsrun_steps::labels_taints::NodeMarks;
use serde_json::json;
use std::sync::Arc;

/// Returns a host that has not joined yet. A name that begins with `cp` is a control-plane and etcd
/// host.
fn new_host(name: &str) -> DeclaredHost {
    DeclaredHost {
        name: name.to_owned(),
        wants_control_plane: name.starts_with("cp"),
        wants_member: name.starts_with("cp"),
        wants_node: true,
        ..DeclaredHost::default()
    }
}

/// Returns a cluster that matches its inventory: cp1 to cp3, w1 and w2, all with v1.35.11.
fn cluster() -> DriftFacts {
    let version = ReleaseVersion::parse("1.35.11");
    let hosts = ["cp1", "cp2", "cp3", "w1", "w2"]
        .map(new_host)
        .map(|host| DeclaredHost {
            member: host.wants_member.then_some(MemberStanding::Healthy),
            node: Some(ComparedNode {
                kubelet: version.expect("a version"),
                is_ready: true,
                is_control_plane: host.wants_control_plane,
                ..ComparedNode::default()
            }),
            ..host
        });
    DriftFacts {
        version,
        hosts: hosts.to_vec(),
        voters: Some(VoterCount {
            total: 3,
            healthy: 3,
            learners: 0,
        }),
        ..DriftFacts::default()
    }
}

impl DriftFacts {
    fn node_mut(&mut self, index: usize) -> &mut ComparedNode {
        self.hosts[index].node.as_mut().expect("a node")
    }

    fn delete_from_inventory(&mut self, name: &str) -> &mut SurplusHost {
        let index = self.hosts.iter().position(|host| host.name == name);
        let host = self.hosts.remove(index.expect("a host"));
        self.surplus.push(SurplusHost {
            name: host.name,
            machine_id: Some("id".to_owned()),
            member_id: host.member.map(|_| 1),
            member: host.member,
            is_control_plane: host.wants_control_plane,
            ..SurplusHost::default()
        });
        self.surplus.last_mut().expect("a host")
    }
}

fn prune(most: usize) -> ApplyOptions {
    ApplyOptions {
        prune: Some(most),
        ..ApplyOptions::default()
    }
}

/// Returns the titles of the steps, each with the voters and failure tolerance after it, or the
/// refusal.
fn steps(facts: &DriftFacts, options: &ApplyOptions) -> String {
    match plan(facts, &compare(facts), options) {
        Err(why) => format!("refused: {why}"),
        Ok(plan) => {
            let titles = plan.actions.iter().map(|action| {
                let step = action.planned_step(facts.version);
                let after = step.tolerance.expect("voters");
                format!("{} ({}/{})", step.title, after.voters, after.tolerance)
            });
            titles.collect::<Vec<_>>().join("; ")
        }
    }
}

#[track_caller]
fn assert_refused(facts: &DriftFacts, options: &ApplyOptions, why: &str) {
    let found = steps(facts, options);
    assert!(
        found.starts_with("refused") && found.contains(why),
        "{found}"
    );
}

#[test]
fn failures_are_no_differences() {
    let mut facts = cluster();
    assert_eq!(compare(&facts), super::ClusterDrift::default());
    facts.node_mut(3).is_ready = false;
    facts.hosts[0].member = Some(MemberStanding::Dead);
    facts.hosts[4].machine = MachineFinding::Replaced;
    facts.hosts.push(new_host("w3"));
    facts.hosts[5].machine = MachineFinding::Unreachable("timed out".to_owned());
    let drift = compare(&facts);
    assert_eq!(
        (
            drift.differences.len(),
            drift.notes.len(),
            drift.problems.len()
        ),
        (0, 2, 2)
    );
    assert_refused(&facts, &prune(1), "kopsrun replace-node w2");
}

#[test]
fn hosts_join_before_others_leave_and_the_upgrade_is_last() {
    let mut facts = cluster();
    facts.version = ReleaseVersion::parse("1.36.7");
    facts.node_mut(3).marks.labels = vec!["disk=ssd".to_owned()];
    facts.hosts[1].has_expiring_certificates = true;
    facts.delete_from_inventory("cp1");
    facts.delete_from_inventory("w2");
    facts.hosts.extend(["w3", "cp4", "w4"].map(new_host));
    assert_eq!(
        steps(&facts, &prune(2)),
        "Join cp4 (4/1); Join w3, w4 (4/1); Set labels and taints of w1 (4/1); Remove w2 (4/1); Remove cp1 (3/1); \
         Renew certificates on cp2 (3/1); Upgrade 6 nodes to v1.36.7 (3/1)"
    );
    assert_refused(
        &facts,
        &ApplyOptions::default(),
        "cp1 is not in the inventory's groups",
    );
}

#[test]
fn a_dead_member_leaves_before_one_joins() {
    let mut facts = cluster();
    facts.voters = facts.voters.map(|all| VoterCount { healthy: 2, ..all });
    facts.hosts[0].member = Some(MemberStanding::Dead);
    facts.hosts.push(new_host("cp4"));
    let why = "cp4 can't join etcd while a member is unhealthy or a learner";
    assert_refused(&facts, &prune(1), why);
    facts.delete_from_inventory("cp1").is_down = true;
    assert_eq!(steps(&facts, &prune(1)), "Remove cp1 (2/0); Join cp4 (3/1)");
}

#[test]
fn an_incomplete_inventory_prunes_nothing() {
    let mut facts = cluster();
    facts.delete_from_inventory("w1");
    facts.delete_from_inventory("w2");
    assert_eq!(compare(&facts).differences.len(), 2);
    assert_eq!(steps(&facts, &ApplyOptions::default()), "");
    assert_refused(&facts, &prune(1), "2 hosts would be removed");
    let limited = ApplyOptions {
        is_limited: true,
        ..prune(9)
    };
    assert_refused(&facts, &limited, "--prune can't be used with --limit");
    facts.delete_from_inventory("cp3");
    assert_refused(&facts, &prune(9), "etcd would have 2 voters");
}

#[test]
fn a_renamed_host_is_neither_joined_nor_removed() {
    let mut facts = cluster();
    facts.delete_from_inventory("w2");
    facts.hosts.push(new_host("worker-2"));
    facts.hosts[4].machine = MachineFinding::RunsNode("w2".to_owned());
    assert_eq!(compare(&facts).differences, []);
    assert_refused(&facts, &prune(1), "runs the node w2");
}

#[test]
fn versions_go_up_by_one_minor_version() {
    let mut facts = cluster();
    facts.version = ReleaseVersion::parse("1.35.10");
    assert_refused(&facts, &prune(1), "downgrade");
    facts.version = ReleaseVersion::parse("1.37.0");
    assert_refused(&facts, &prune(1), "can't skip a minor version");
    facts.version = None;
    assert_eq!(steps(&facts, &prune(1)), "");
}

#[test]
fn roles_are_not_changed() {
    let mut facts = cluster();
    facts.hosts[3].wants_control_plane = true;
    facts.hosts[1].wants_control_plane = false;
    facts.hosts[2].wants_member = false;
    let drift = compare(&facts);
    assert_eq!((drift.differences.len(), drift.problems.len()), (0, 3));
}

#[test]
fn interrupted_work_is_finished() {
    let with_holder = |holder, version| {
        let mut facts = cluster();
        facts.node_mut(3).holder = Some(holder);
        facts.node_mut(3).kubelet = ReleaseVersion::parse(version).expect("a version");
        steps(&facts, &prune(1))
    };
    let join = "Join w1 (3/1)";
    let upgrade = "Upgrade w1 to v1.35.11 (3/1)";
    assert_eq!(with_holder(NodeHolder::Join, "1.35.11"), join);
    assert_eq!(
        with_holder(NodeHolder::Join, "1.35.1"),
        format!("{join}; {upgrade}")
    );
    assert_eq!(with_holder(NodeHolder::Upgrade, "1.35.11"), upgrade);
    assert_eq!(with_holder(NodeHolder::Unknown, "1.35.1"), upgrade);
    assert_eq!(with_holder(NodeHolder::Unknown, "1.35.11"), join);
    assert!(with_holder(NodeHolder::Other("4f2a".to_owned()), "1.35.11").ends_with("resume 4f2a"));

    let mut facts = cluster();
    facts.hosts.extend(["cp4", "cp5"].map(new_host));
    facts.hosts[6].member = Some(MemberStanding::Learner);
    facts.voters = facts.voters.map(|all| VoterCount { learners: 1, ..all });
    assert_eq!(steps(&facts, &prune(1)), "Join cp5 (4/1); Join cp4 (5/2)");
}

#[test]
fn only_marks_that_the_inventory_had_are_removed() {
    let node = serde_json::from_value(json!({
        "metadata": { "labels": { "disk": "hdd", "old": "1", "by-hand": "1", "same": "1" } },
        "spec": { "taints": [
            { "key": "old", "effect": "NoSchedule" },
            { "key": "by-hand", "effect": "NoSchedule" },
        ] },
    }))
    .expect("a node");
    let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let taints = words("gpu=1:NoSchedule node.cilium.io/agent-not-ready=true:NoExecute");
    let declared = NodeMarks {
        labels: [("disk", "ssd"), ("same", "1")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        taints: parse_labels::taints(&[], &taints).expect("taints"),
    };
    let applied = AppliedMarks {
        labels: words("disk old gone same"),
        taints: words("old:NoSchedule by-hand:NoExecute"),
    };

    assert_eq!(
        MarkChanges::find(&declared, &applied, &node).to_string(),
        "set the label disk=ssd, remove the label old, set the taint gpu=1:NoSchedule, remove the taint old:NoSchedule"
    );
}

#[test]
fn a_node_cant_lead_its_removal_to_other_machines() {
    let is_usable = |name: &str, address: &str, is_group| {
        let host = SurplusHost {
            name: name.to_owned(),
            address: Some(address.to_owned()),
            ..SurplusHost::default()
        };
        check_way(&host, is_group).is_ok()
    };

    assert!(is_usable("w2.example.com", "10.0.0.5", false));
    assert!(!is_usable("etcd", "10.0.0.5", true));
    for name in ["all", "localhost", "w*", "a,b", "{{ x }}", "-o", ""] {
        assert!(!is_usable(name, "10.0.0.5", false), "{name}");
    }
    for address in [
        "127.0.0.1",
        "::ffff:127.0.0.1",
        "0.0.0.0",
        "evil.example",
        "-oProxyCommand=x",
    ] {
        assert!(!is_usable("w2", address, false), "{address}");
    }
}

#[test]
fn no_healthy_member_leaves_while_another_is_dead() {
    let mut facts = cluster();
    facts.hosts.push(DeclaredHost {
        name: "cp4".to_owned(),
        ..facts.hosts[0].clone()
    });
    facts.delete_from_inventory("cp4");
    facts.voters = facts.voters.map(|all| VoterCount { total: 4, ..all });
    facts.hosts[0].member = Some(MemberStanding::Dead);

    let why = "cp4 can't be removed: another member is unhealthy";
    assert_refused(&facts, &prune(1), why);
}

#[test]
fn no_cluster_is_created_with_no_create_or_a_limit() {
    let cluster = TestCluster::new();
    let spec = ClusterSpec::read(&cluster.cx.site).expect("a spec");
    for (no_create, why) in [
        (true, "--no-create is given"),
        (false, "a cluster can't be created with --limit"),
    ] {
        let options = ApplyOptions {
            no_create,
            is_limited: !no_create,
            ..ApplyOptions::default()
        };
        let text = PlantedState::new(&cluster.cx)
            .refusal(|state| options.decide_creation(&cluster.cx, &spec, state).map(drop));
        let expected = format!("the hosts have no complete cluster, and {why}");
        assert!(text.contains(&expected), "{text}");
    }
}

#[test]
fn labels_and_taints_of_the_wrong_shape_are_refused() {
    let read = |all: serde_json::Value| {
        let mut site = TestCluster::new().cx.site.clone();
        site.variables = HostVariables::new(Arc::new(move |_, name| Ok(all.get(name).cloned())));
        read_declared(&site, "node4").map(drop)
    };

    assert_eq!(read(json!({ "node_labels": { "disk": "ssd" } })), Ok(()));
    let labels = read(json!({ "node_labels": ["disk=ssd"] })).expect_err("a list");
    assert_eq!(
        labels.message,
        "node4: `node_labels` in the inventory must be a mapping such as {disk: ssd}"
    );
    let taints = read(json!({ "node_taints": "gpu=yes:NoSchedule" })).expect_err("a string");
    assert_eq!(
        taints.message,
        "node4: `node_taints` in the inventory must be a list such as ['gpu=yes:NoSchedule']"
    );
}
