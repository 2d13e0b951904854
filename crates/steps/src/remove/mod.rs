//! Drains a node for a while, or removes it from the cluster permanently.
//!
//! The order is that of the strictest tools: cordon the node, evict its pods as their
//! PodDisruptionBudgets allow, wait until its volumes are detached, ensure that the kubelet can't
//! come back, and only then delete the Node object. Until then, everything can be rolled back.

mod decide;
mod etcd_membership;
#[cfg(any(test, feature = "test-support"))]
mod findings_for_tests;
mod leaving_node;
mod losses;
#[cfg(test)]
mod model_tests;
mod plan;
mod remove_context;
mod steps;

pub use decide::decide;
pub use losses::advise_wiping;
pub use plan::{RemoveFacts, RemoveGoal};

use crate::drain;
use crate::fence::HostFence;
use crate::route::RouteFindings;
use kopsrun_step_engine::RunContext;
use kopsrun_step_engine::hooks::HookFiles;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The command names that run records store.
pub const REMOVE: &str = "remove-node";
pub const DRAIN: &str = "node drain";

/// Options of `remove-node` and `node drain`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoveOptions {
    /// The host's name in the inventory, or the node's name in Kubernetes.
    pub node: String,
    pub goal: RemoveGoal,
    pub drain: drain::DrainSettings,
    /// True if the operator confirms that the unreachable machine is powered off.
    pub fenced: bool,
    pub hooks: HookFiles,
    /// The maximum age of the required verified backup, or `None` if no backup is required.
    pub backup_age: Option<Duration>,
    /// Continue although kured or another operator has cordoned nodes.
    pub despite_others: bool,
    /// Give up the volumes that have their data on the machine.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub abandon_volumes: bool,
    /// True if the node is replaced. The replacement then takes care of its machine and its roles.
    #[serde(skip)]
    pub replaced: bool,
    /// The other host that takes the node's place, or `None` if there is none. Without `replaced`,
    /// it has joined already, so etcd may shrink to the size that it had before.
    #[serde(skip)]
    pub successor: Option<String>,
    /// Only for showing a plan: true if the machine at the host's address has a new host key, and
    /// so is assumed to be a different machine.
    #[serde(skip)]
    pub machine_is_new: bool,
    /// True if an earlier step waits until Kubernetes marks the node unreachable, and else stops the
    /// run. The removal is planned as if that had happened.
    #[serde(skip)]
    pub kubelet_is_awaited: bool,
}

/// Everything that the steps of one run work with.
pub struct RemoveContext {
    cx: RunContext,
    drain: drain::DrainSettings,
    /// The host's name in the inventory.
    host: String,
    /// The node's name in Kubernetes.
    node: String,
    /// True if the node is removed, and its own machine is reachable.
    has_machine: bool,
    /// True if the node is removed and doesn't come back under its name.
    is_retired: bool,
    /// True if the removal gives up the machine's disks, and may destroy no last copy of data.
    keeps_last_copies: bool,
    /// True if another host takes the node's place.
    has_successor: bool,
    /// True for a control-plane node, or a node with an etcd member.
    is_server: bool,
    /// The systemd units of the node's etcd members and of kube-proxy, without `.service`.
    own_units: Vec<String>,
    /// The id of the node's etcd member, if that is removed too.
    member_id: Option<u64>,
    /// The text that is recorded on the node while this run keeps it cordoned.
    mark: String,
}

/// The findings about a node that the rules allow to be drained or removed.
pub struct RemoveFindings {
    facts: RemoveFacts,
    /// The options, adapted to the state of this machine.
    options: RemoveOptions,
    /// Notes for the plan, in addition to those that follow from `facts`.
    notes: Vec<String>,
    context: Arc<RemoveContext>,
    for_events: Option<Arc<etcd_membership::EventsMembership>>,
    routes: RouteFindings,
    /// Powers off the unreachable machine.
    fence: Option<Arc<HostFence>>,
}

impl RemoveFindings {
    /// Returns the node's name in Kubernetes.
    pub fn node_name(&self) -> &str {
        &self.facts.node
    }

    /// Returns the settings of the drain, with the losses to which the operator has agreed.
    pub fn drain_settings(&self) -> &drain::DrainSettings {
        &self.options.drain
    }

    /// Returns true if the machine that was this node is still reachable.
    pub fn has_machine(&self) -> bool {
        self.facts.in_inventory && !self.facts.machine_is_gone()
    }
}
