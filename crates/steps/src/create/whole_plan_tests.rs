use super::create_context::PlannedNode;
use super::kubeadm_config::{KubeadmDocuments, NodeRegistration};
use super::*;
use kopsrun_facts::creation::{CreationMark, CreationState};
use kopsrun_state::PlantedState;
use kopsrun_step_engine::OperationPlan;
use kopsrun_step_engine::test_cluster::{TestCluster, assert_plan, draw_plan};

fn make_context(cluster: &TestCluster) -> CreateContext {
    let spec = ClusterSpec::read(&cluster.cx.site).expect("a spec");
    let version = spec.require_version().expect("a version");
    let nodes = spec.hosts().into_iter().map(|host| PlannedNode {
        kubelet_files: Vec::new(),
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

    CreateContext {
        cx: cluster.cx.clone(),
        nodes: nodes.collect(),
        patience: Default::default(),
        version,
        mark: CreationMark {
            init_host: "node1".to_owned(),
            init_machine: String::new(),
            origin: None,
            keeps_etcd: false,
        },
        documents: KubeadmDocuments::new(&spec, version, &ClusterSeed::default()),
        seed_files: Vec::new(),
        kept_count: 0,
        spec,
    }
}

#[test]
fn network_is_installed_before_other_nodes_join() {
    let cluster = TestCluster::new();
    let context = make_context(&cluster);
    let preparation = MachinePreparation::for_creation(&context, BundleSupply::default());
    let findings = CreationFindings {
        context: Arc::new(context),
        notes: Vec::new(),
        preparation: Some(Arc::new(preparation)),
    };

    let part = findings.plan_part(SeedSteps::default()).expect("a plan");
    assert_plan("create", &draw_plan(&OperationPlan::new("Create", part)));
}

/// Returns the refusal for machines that have all joined, and that have the same machine ID.
fn refuse_cloned_machines(mut context: CreateContext) -> String {
    context.spec.network_manifests.clear();
    let settings = context.describe_fixed_settings();
    let stages = format!("id 1\ntrace /etc/kubernetes/kubelet.conf\njoined {settings}");

    let mut state = PlantedState::new(&context.cx);
    for node in &context.nodes {
        let host = node.host.as_str();
        state.plant(
            &["hosts", host, "creation_state"],
            CreationState::parse(host, &stages),
        );
    }
    state.refusal(|state| preconditions::check_machines(&context, state))
}

#[test]
fn cloned_machines_form_no_cluster() {
    let cluster = TestCluster::new();

    let text = refuse_cloned_machines(make_context(&cluster));

    assert!(
        text.contains("the machines can't form a cluster yet"),
        "{text}"
    );
    assert!(
        text.contains("node1 and node2 have the same machine ID"),
        "{text}"
    );
}

#[test]
fn external_etcd_is_refused() {
    let cluster = TestCluster::new();
    let mut context = make_context(&cluster);
    context.documents.cluster["etcd"] =
        serde_json::json!({ "external": { "endpoints": ["https://db:2379"] } });

    let text = refuse_cloned_machines(context);

    assert!(
        text.contains("kubeadm's configuration has `etcd.external`, but etcd runs"),
        "{text}"
    );
}
