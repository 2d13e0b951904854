//! A cluster that consists only of an inventory, for the tests of whole plans. Its connections lead
//! nowhere, because a plan never uses them.

use crate::cluster_site::{ClusterSite, NoConfirmation};
use crate::host_variables::HostVariables;
use crate::playbook_path::StepFiles;
use crate::shared_host_keys::SharedHostKeys;
use crate::{OperationPlan, RunContext, RunMode};
use kopsrun_backup::SetDirectory;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::{ClusterView, EtcdMember, MemberHealth, MemberStatus, ObservedMember};
use kopsrun_connection::{ConnectionPool, ConnectionSettings, ConnectionTarget};
use kopsrun_journal::{RecordedRun, RunMeta};
use kopsrun_language::inventory::Inventory;
use kopsrun_runner::{PlaySource, PlaybookRequest, SshTransport};
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const INVENTORY: &str = "\
[kube_control_plane]
node1 ip=10.0.0.1
node2 ip=10.0.0.2
node3 ip=10.0.0.3
[etcd]
node[1:3]
[kube_node]
node4 ip=10.0.0.4
node5 ip=10.0.0.5
node6 ip=10.0.0.6
[spare]
node7 ip=10.0.0.7
[all:vars]
kube_version=v1.34.3
kube_network_manifest=network.yml
";

/// node1 to node3 are control-plane nodes with etcd, node4 to node6 are workers, and node7 is
/// spare. The host `nodeN` has the address 10.0.0.N.
pub struct TestCluster {
    pub cx: RunContext,
    _directory: tempfile::TempDir,
}

fn make_site(dir: &Path, inventory: &str) -> ClusterSite {
    let hosts = dir.join("hosts");
    let network = dir.join("network.yml");
    std::fs::write(&hosts, inventory).expect("written");
    std::fs::write(&network, "kind: DaemonSet").expect("written");

    let inventory = Arc::new(Inventory::load(&[hosts]).expect("an inventory"));
    let pool = ConnectionPool::new(ConnectionSettings::new(dir, "root"));
    let declared = Arc::clone(&inventory);
    let read_variable = move |host: &str, name: &str| {
        let variables = declared.vars(host).unwrap_or_default();
        Ok(variables.get(name).map(|found| found.value.to_json()))
    };
    let settings = pool.settings().clone();

    ClusterSite {
        target: Arc::new(move |host| Ok(ConnectionTarget::resolve(host, &|_| None, &settings)?)),
        variables: HostVariables::new(Arc::new(read_variable)),
        escalate: Arc::new(|_| Ok(None)),
        make_lookups: Arc::new(|_| unreachable!("a plan reads no other inventory")),
        connect: Arc::new(SshTransport::new(pool.clone())),
        request: PlaybookRequest::new(PlaySource::Playbooks(Vec::new()), Arc::clone(&inventory)),
        steps: StepFiles::new(None),
        runs: dir.join("runs"),
        locks: dir.join("locks"),
        backups: SetDirectory::in_state(dir),
        schedules: dir.join("schedules"),
        default_inventories: Arc::new(|_| Vec::new()),
        stores: Vec::new(),
        kubeconfig: None,
        backup_keys: Default::default(),
        recipients: Vec::new(),
        host_keys: SharedHostKeys::new(dir, "", Arc::new(kopsrun_journal::NullSink)),
        cluster: String::new(),
        consent: Arc::new(NoConfirmation),
        hint_completer: Default::default(),
        shown_plan: None,
        pending: Default::default(),
        down: Default::default(),
        is_for_report: false,
        recording: None,
        etcd_cluster: EtcdClusterKind::Main,
        model_caches: Arc::default(),
        on_change: None,
        inventory,
        pool,
    }
}

impl TestCluster {
    #[allow(clippy::new_without_default, reason = "it makes a directory")]
    pub fn new() -> Self {
        Self::with_inventory(INVENTORY)
    }

    /// Returns a cluster with this INI inventory. Its variables are not rendered.
    pub fn with_inventory(inventory: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory");

        let site = make_site(directory.path(), inventory);
        let meta = RunMeta::new("test", &[], Vec::new());
        let run = Arc::new(RecordedRun::create(&site.runs, meta, None).expect("a run"));
        Self {
            cx: RunContext::new(site, run, RunMode::default(), Default::default()),
            _directory: directory,
        }
    }

    /// Returns a cluster in which each connection fails at once.
    pub fn with_unreachable_hosts() -> Self {
        let mut cluster = Self::new();
        cluster.cx.site.target = Arc::new(|host| {
            let text = format!("{host}: no route to host");
            Err(crate::OperationError::new(text))
        });
        cluster
    }
}

/// Renders a plan with one line for each note, intent and step. `!` marks a point of no return.
pub fn draw_plan(plan: &OperationPlan) -> String {
    let mut text = format!("{}\n", plan.title);
    for note in &plan.part.notes {
        writeln!(text, "- {note}").expect("written");
    }
    for intent in &plan.part.intents {
        writeln!(text, "intent: {}", intent.file).expect("written");
    }

    for step in &plan.part.planned {
        let mark = if step.point_of_no_return { '!' } else { ' ' };
        let tolerance = step
            .tolerance
            .map(|after| format!(" (tolerance {})", after.tolerance));
        writeln!(
            text,
            "{mark} {:<22} {}{}",
            step.id,
            step.title,
            tolerance.unwrap_or_default()
        )
        .expect("written");
    }
    text
}

/// Compares a rendered plan with `tests/vectors/plans/NAME.snap`.
pub fn assert_plan(name: &str, plan: &str) {
    insta::with_settings!({ snapshot_path => "../../../tests/vectors/plans", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!(name, plan);
    });
}

/// Returns a view with the members etcd1, etcd2… and the ids 1, 2…, led by etcd1. `health` has one
/// character for each member: `+` for healthy, `-` for unhealthy.
pub fn view_of(health: &str) -> ClusterView {
    let member = |(id, sign): (u64, char)| ObservedMember {
        member: EtcdMember {
            id,
            name: format!("etcd{id}"),
            peer_urls: vec![format!("https://10.0.0.{id}:2380")],
            client_urls: vec![format!("https://10.0.0.{id}:2379")],
            learner: false,
        },
        status: (sign == '+').then(|| MemberStatus {
            version: "3.5.21".to_owned(),
            leader: 1,
            ..MemberStatus::default()
        }),
        health: match sign {
            '+' => MemberHealth::Healthy {
                took: Duration::ZERO,
            },
            _ => MemberHealth::Sick {
                reason: "connection refused".to_owned(),
            },
        },
    };

    ClusterView {
        cluster_id: 1,
        members: (1..).zip(health.chars()).map(member).collect(),
        leader: Some(1),
        alarms: Vec::new(),
        stale: false,
        configured_on: Default::default(),
    }
}
