//! Turns machines into nodes. A new node gets the same programs, services and settings as its
//! healthy peers, with its own names. If that is impossible, the plan says why.

mod check_ports;
mod check_rules;
mod choose_template;
mod decide;
mod endpoint_access;
#[cfg(any(test, feature = "test-support"))]
mod findings_for_tests;
mod inherited_marks;
mod install_packages;
mod join_context;
mod machine_plan;
mod machine_requirements;
mod network_add_on;
mod new_machines;
mod node_names;
mod node_packages;
mod node_version;
mod offline_supply;
mod plan;
mod replaced_node;
mod saved_settings;
mod serving_certificate;
mod steps;
mod undo;
mod with_kubespray;

pub use decide::decide;
pub use join_context::STEP_FILE;
pub use node_version::WantedVersion;
pub use replaced_node::{ReplacedNode, state_before_replacement};
pub use steps::send_programs;

use crate::create::prepare::MachinePreparation;
use crate::readiness;
use crate::route::move_endpoint::EndpointMove;
use join_context::JoinContext;
use kopsrun_cluster::kube::Node;
use kopsrun_facts::node;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::intents;
use std::sync::Arc;

/// The name of the command in run records.
pub const COMMAND: &str = intents::ADD_NODE;

/// Returns true if the host of an etcd member should run a kubelet too. etcd may have dedicated
/// hosts, and a control plane may run without kubelets.
pub fn is_meant_as_node(site: &ClusterSite, all: &[Node], host: &str) -> bool {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let is_node = |other: &String| other != host && node::find(site, all, other).is_some();
    !all.is_empty() && groups::workers(site).iter().any(|worker| worker == host)
        || control_plane_hosts.iter().any(|other| other == host)
            && control_plane_hosts.iter().any(is_node)
}

/// The hosts that become nodes.
#[derive(Clone, Copy)]
pub struct JoinRequest<'a> {
    pub hosts: &'a [String],
    /// The former state of the node that is replaced. If set, there is only one host.
    pub replaces: Option<&'a ReplacedNode>,
    /// The version for the nodes, or `None` if that of any template will do.
    pub version: Option<WantedVersion>,
    pub patience: readiness::ReadyTimeout,
    /// True if the host key is unconfirmed. The machine is then not inspected, and the steps can
    /// only be shown as a plan.
    pub is_unconfirmed: bool,
    /// True if the operator's tasks run before the join, and may write files on the machine.
    pub has_hook: bool,
}

/// The findings about hosts that can become nodes.
pub struct JoinFindings {
    context: Arc<JoinContext>,
    hosts: Vec<String>,
    notes: Vec<String>,
    /// The installation of packages, if the cluster has those that kopsrun installs.
    packages: Option<Arc<MachinePreparation>>,
    /// The move of the API endpoint, if kubespray would use the API server that is being replaced.
    endpoint: Option<Arc<EndpointMove>>,
}
