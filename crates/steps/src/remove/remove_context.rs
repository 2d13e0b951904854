//! Helpers that several steps of a node removal share.

use super::RemoveContext;
use crate::leave::{self, STEP_FILE};
use crate::remove_keys;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_instance::EtcdInstances;
use kopsrun_cluster::kube::{Node, is_unreachable};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::events;
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::node;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::hint::{quote_value, suggest_command};
use kopsrun_step_engine::tagged_playbook::{StepFileRun, vars};
use kopsrun_step_engine::{OperationError, StepCheck};
use serde_json::json;
use std::time::Duration;

pub(super) const PAUSE: Duration = Duration::from_secs(1);
/// The services of a control-plane node. A worker has only the first. The others may run as static
/// pods.
const CONTROL_PLANE_SERVICES: &[&str] = &[
    "kubelet",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "etcd",
];

/// Returns the names of the systemd units that run the host's etcd members and kube-proxy, without
/// `.service`.
pub(super) fn list_own_units(
    instances: &EtcdInstances,
    is_member: bool,
    with_events: bool,
) -> Vec<String> {
    let mut components = Vec::new();
    if is_member {
        components.extend(instances.member.as_ref().map(|member| &member.state));
        if with_events {
            components.extend(events::find_member(instances).map(|member| &member.state));
        }
    }
    components.extend(instances.machine.component(ComponentKind::KubeProxy));

    let units = components
        .into_iter()
        .filter_map(|component| component.supervisor.unit()?.strip_suffix(".service"));
    // The shell would interpret a backslash.
    units
        .filter(|unit| !unit.contains('\\'))
        .map(str::to_owned)
        .collect()
}

impl RemoveContext {
    fn parts(&self) -> StepFileRun<'_> {
        self.cx.step_file(STEP_FILE)
    }

    /// Runs the tasks of the step file that have the tag `part` on the machine.
    pub(super) async fn run_playbook_tag(&self, part: &str) -> Result<(), OperationError> {
        let kubeconfig = read_machine(&self.machine().await?)
            .await?
            .kubelet_kubeconfig();
        let variables = vars([
            ("node_leaves", json!(self.services())),
            ("node_leaves_pods", json!(self.static_pods())),
            ("node_kubeconfig", json!(kubeconfig)),
        ]);
        self.parts().run(&self.host, part, variables).await
    }

    pub(super) async fn stop_components(&self) -> Result<(), OperationError> {
        leave::stop_components(
            &self.cx,
            &self.machine().await?,
            self.static_pods(),
            &self.services(),
        )
        .await
    }

    fn static_pods(&self) -> &[&str] {
        if self.is_server {
            &CONTROL_PLANE_SERVICES[1..]
        } else {
            &[]
        }
    }

    /// Returns the services that are stopped when the node is removed.
    pub(super) fn services(&self) -> Vec<&str> {
        let usual = if self.is_server {
            CONTROL_PLANE_SERVICES
        } else {
            &CONTROL_PLANE_SERVICES[..1]
        };
        let own = self.own_units.iter().map(String::as_str);
        let own = own.filter(|unit| !usual.contains(unit));
        usual.iter().copied().chain(own).collect()
    }

    /// Checks the step file, so that its errors are found before anything is changed.
    pub(super) fn check_step_file(&self, state: &ClusterState) -> PlanResult<()> {
        if !self.has_machine {
            return Ok(());
        }
        let tags = [
            "stop-pods",
            "stop",
            "start",
            "save-keys",
            "reset",
            remove_keys::TAG,
        ];
        state.check_step_file(STEP_FILE, &self.host, &tags)
    }

    pub(super) async fn node(&self) -> Result<Option<Node>, OperationError> {
        Ok(self.cx.kube().await?.node(&self.node).await?)
    }

    pub(super) async fn machine(&self) -> Result<RemoteHost, OperationError> {
        // The host's address may lead to another machine.
        if !self.has_machine {
            return Err(OperationError::new(format!(
                "there is no SSH connection to {}",
                self.node
            )));
        }
        Ok(self.cx.site.host(&self.host).await?)
    }
}

/// Fails if the node's deletion was requested, by an earlier run or by somebody else. An undo needs
/// this check: the node would accept pods again and then disappear with them.
pub(super) fn require_no_deletion(node: &Node) -> Result<(), OperationError> {
    match node.metadata.deletion_timestamp {
        Some(_) => Err(finalizer_failure(node::name(node), &finalizers(node))),
        None => Ok(()),
    }
}

pub(super) fn finalizers(node: &Node) -> String {
    let all = node.metadata.finalizers.as_deref();
    all.unwrap_or_default().join(", ")
}

pub(super) fn finalizer_failure(node: &str, finalizers: &str) -> OperationError {
    OperationError::new(format!(
        "the deletion of {node} can't be undone and is waiting for finalizers: {finalizers}"
    ))
    .hint("check the log of the Kubernetes controller that owns them")
    .hint(format!(
        r#"if that controller no longer exists: kubectl patch node {} -p '{{"metadata":{{"finalizers":null}}}}'"#,
        quote_value(node)
    ))
}

pub(super) fn already_gone() -> StepCheck {
    StepCheck::Done("the node no longer exists".to_owned())
}

/// Fails if the kubelet is reporting again. The check is repeated before a step that can't be
/// undone, because the machine may have been powered on since planning.
pub(super) async fn require_unreachable(removal: &RemoveContext) -> Result<(), OperationError> {
    match removal.node().await? {
        Some(node) if !is_unreachable(&node) => Err(OperationError::new(format!(
            "the kubelet on {} is reporting again, so its machine is not powered off",
            removal.node
        ))
        .hint(suggest_command(
            "power it off or fix SSH, then try again; to check it",
            "kopsrun status",
        ))),
        _ => Ok(()),
    }
}
