use super::*;
use crate::operation::draw_operation;
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstances};
use kopsrun_cluster::machine::{ComponentKind, ComponentState, ComponentSupervisor, MachineModel};
use kopsrun_facts::etcd::etcd_service::EtcdService;
use kopsrun_facts::etcd::member_host::{FutureMember, RestoreMachine};
use kopsrun_step_engine::test_cluster::{TestCluster, assert_plan};

pub(super) fn version(text: &str) -> ReleaseVersion {
    ReleaseVersion::parse(text).expect("a version")
}

/// Returns a member on the host `node<id>`, with etcd 3.5.21.
pub(super) fn make_member(id: u64) -> UpgradedMember {
    let mut machine = MachineModel::default();
    machine.components.push(ComponentState {
        kind: ComponentKind::Etcd,
        supervisor: ComponentSupervisor::Unit("etcd.service".to_owned()),
        config: Default::default(),
        process: None,
        is_enabled: true,
        is_active: true,
        user: String::new(),
        files: Vec::new(),
        script: None,
        config_file: None,
        copies: Vec::new(),
        unresolved: None,
    });
    let instance = EtcdInstances::from_machine(machine, EtcdClusterKind::Main).member;

    let host = format!("node{id}");
    let running = Some(version("3.5.21"));
    let host = RestoreHost {
        name: host.clone(),
        settings: Default::default(),
        bare: false,
        data_dir: String::new(),
        service: EtcdService::new(instance.expect("a member")),
        program: String::new(),
        version: running,
        tools_dir: String::new(),
        restorer: String::new(),
        bring: Vec::new(),
        data: None,
        machine: RestoreMachine {
            place: FutureMember {
                member: host.clone(),
                host,
                peer_urls: Vec::new(),
            },
            version: running,
            can_bump_revision: true,
            can_run: true,
            free: None,
            data: None,
        },
    };

    UpgradedMember {
        id,
        host,
        running,
        serves_api: true,
    }
}

#[test]
fn no_drill_waits_for_a_pod_whose_manifest_has_the_release_already() {
    let cluster = TestCluster::new();
    let goal = version("3.6.5");
    for (is_pod, first) in [(true, "node1-3.6.5"), (false, "drill-3.6.5")] {
        let mut members = [1, 2, 3].map(make_member);
        members[0].host.version = Some(goal);
        members[0].host.service.pod = is_pod;
        let upgrade = Arc::new(EtcdUpgrade {
            cx: cluster.cx.clone(),
            members: members.into(),
            releases: BTreeMap::new(),
            limit: Duration::ZERO,
            events: None,
        });
        assert_eq!(steps::upgrade_members(&upgrade, goal)[0].id(), first);
    }
}

#[test]
fn both_clusters_take_a_release_before_either_takes_the_next() {
    let cluster = TestCluster::new();
    let make_upgrade = |site, events| {
        Arc::new(EtcdUpgrade {
            cx: cluster.cx.with_site(site),
            members: [2, 3, 1].map(make_member).into(),
            releases: BTreeMap::new(),
            limit: Duration::ZERO,
            events,
        })
    };
    let for_events = make_upgrade(events::select_site(&cluster.cx.site), None);
    let route = || ReleaseRoute {
        versions: ["3.5.32", "3.6.5"].map(version).into(),
        notes: Vec::new(),
    };
    let facts = EtcdUpgradeFindings {
        upgrade: make_upgrade(cluster.cx.site.clone(), Some(for_events)),
        goal: version("3.6.5"),
        routes: Some((route(), route())),
    };

    let options = EtcdUpgradeOptions::default();
    assert_plan(
        "upgrade-etcd-with-events",
        &draw_operation(&cluster, &options, &facts),
    );
}
