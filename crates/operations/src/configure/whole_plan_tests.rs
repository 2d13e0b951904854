use super::*;
use crate::operation::draw_operation;
use kopsrun_facts::configuration::changes::SettingChange;
use kopsrun_facts::settings::SettingDifference;
use kopsrun_step_engine::test_cluster::{TestCluster, assert_plan};
use kopsrun_steps::rolling::findings_for_tests::make_target;
use serde_json::json;

fn draw_plan(kubelet_setting: &str) -> String {
    let cluster = TestCluster::new();
    let update = |kind, name: &str| {
        let setting = SettingDifference {
            path: vec![name.to_owned()],
            from: json!(null),
            to: json!(true),
        };
        let changes = vec![SettingChange {
            kind,
            setting,
            is_edit: false,
        }];
        ComponentUpdate {
            kind,
            files: Vec::new(),
            restarts: true,
            changes,
        }
    };
    let node = |host: &str, updates| NodeSettings {
        host: host.to_owned(),
        updates,
        ..NodeSettings::default()
    };
    let servers = || {
        vec![
            update(ComponentKind::Etcd, "flag"),
            update(ComponentKind::ApiServer, "flag"),
        ]
    };

    let drift = SettingsDrift {
        nodes: vec![
            node("node1", servers()),
            node("node2", servers()),
            node(
                "node4",
                vec![update(ComponentKind::Kubelet, kubelet_setting)],
            ),
        ],
        uploads: DocumentKind::ALL.to_vec(),
        ..SettingsDrift::default()
    };

    let context = ConfigureContext {
        cx: cluster.cx.clone(),
        spec: ClusterSpec::read(&cluster.cx.site).expect("a spec"),
        options: RollingOptions::default(),
        drift,
    };

    let in_service = |host| RollingTarget {
        is_node: false,
        ..make_target(&cluster, host)
    };
    let findings = ConfigureFindings {
        context: Arc::new(context),
        notes: Vec::new(),
        trial: PlanPart::default(),
        control_plane: vec![in_service("node2"), in_service("node1")],
        kubelet_waves: vec![vec![make_target(&cluster, "node4")]],
    };
    draw_operation(&cluster, &ConfigureOptions::default(), &findings)
}

#[test]
fn config_maps_are_written_after_their_nodes() {
    assert_plan("configure", &draw_plan("cpuManagerPolicy"));
}

#[test]
fn kubelets_get_serving_certificates_before_an_api_server_asks_for_them() {
    let plan = draw_plan("serverTLSBootstrap");
    assert!(
        plan.find("kubelet of node4") < plan.find("control plane of node2"),
        "{plan}"
    );
}
