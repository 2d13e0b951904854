use super::create_context::PlannedNode;
use super::kubeadm_config::{KubeadmDocuments, NodeRegistration};
use super::*;
use crate::engine::OperationPlan;
use crate::facts::creation::CreationMark;
use crate::test_cluster::{TestCluster, assert_plan, draw_plan};

#[test]
fn network_is_installed_before_other_nodes_join() {
    let cluster = TestCluster::new();
    let spec = ClusterSpec::read(&cluster.cx.site).expect("a spec");
    let version = spec.require_version().expect("a version");
    let nodes = spec.hosts().into_iter().map(|host| PlannedNode {
        host: host.clone(),
        registration: NodeRegistration {
            address: host.replace("node", "10.0.0."),
            is_control_plane: spec.is_control_plane(&host),
            name: host,
            taints: Vec::new(),
            ..NodeRegistration::default()
        },
        files: Default::default(),
        marks: Default::default(),
    });

    let context = CreateContext {
        cx: cluster.cx.clone(),
        nodes: nodes.collect(),
        patience: Default::default(),
        version,
        mark: CreationMark {
            init_host: "node1".to_owned(),
            init_machine: String::new(),
            origin: None,
        },
        documents: KubeadmDocuments::new(&spec, version, &ClusterSeed::default()),
        seed_files: Vec::new(),
        spec,
    };
    let preparation = MachinePreparation::for_creation(&context, BundleSupply::default());
    let findings = CreationFindings {
        context: Arc::new(context),
        notes: Vec::new(),
        preparation: Some(Arc::new(preparation)),
    };

    let part = findings.plan_part(SeedSteps::default()).expect("a plan");
    assert_plan("create", &draw_plan(&OperationPlan::new("Create", part)));
}
