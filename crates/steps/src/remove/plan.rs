//! Turns the facts about a node into a plan: first the rules that refuse it, then the order of the
//! steps. The code does no I/O, so that a test can set up any situation.

use super::losses::NodeLosses;
use super::{REMOVE, RemoveContext, RemoveFindings, RemoveOptions, steps};
use crate::fence::HostFence;
use crate::membership::remove_member;
use crate::route::balancers::UpdateBalancers;
use crate::update_apiservers::UpdateApiServers;
use crate::{remove_data, remove_keys};
use kopsrun_cluster::kube::NodeCordon;
use kopsrun_facts::concurrent_maintenance;
use kopsrun_facts::data_copies::ApplicationData;
use kopsrun_facts::etcd::events;
use kopsrun_state::{PlanChecks, PlanResult};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::hint::{suggest_command, suggest_options};
use kopsrun_step_engine::hooks::{self, HookMoment};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanPart};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RemoveGoal {
    /// Evict the pods, but keep the node in the cluster.
    #[default]
    Drain,
    Remove,
}

/// Everything that was observed about the node before planning.
#[derive(Debug, Clone, Default)]
pub struct RemoveFacts {
    pub node: String,
    /// True if the Node object exists.
    pub there: bool,
    /// The status of the Ready condition: `True`, `False`, or `Unknown` (no kubelet reports).
    pub ready: String,
    /// True if the inventory lists the host as a control-plane node.
    pub is_control_plane: bool,
    /// True if the inventory lists the host as an etcd member.
    pub member: bool,
    /// True if a control-plane node outside of the group `etcd` leaves, and has a member's data.
    pub has_unlisted_etcd_data: bool,
    /// Notes on the removal of the node's etcd member, or `None` if this plan removes no member.
    pub membership: Option<Vec<String>>,
    /// The other control-plane hosts, each with whether its API server is ready, or `None` if that
    /// is unknown.
    pub other_api_servers: Vec<(String, Option<bool>)>,
    pub in_inventory: bool,
    /// The reason why the machine is unreachable, if it is.
    pub unreachable: Option<OperationError>,
    /// True if a fence device will power the machine off, so that `--fenced` is not needed.
    pub will_be_fenced: bool,
    /// True if the host's address leads to another machine than the one that Kubernetes knows.
    pub other_machine: bool,
    /// The node's address, if that other machine doesn't have it. The old machine may still run at
    /// this address.
    pub former_address: Option<String>,
    pub cordoned: Option<NodeCordon>,
    /// Maintenance that others are doing on the nodes, one sentence each.
    pub others_at_work: Vec<String>,
    pub evict: usize,
    pub stay: usize,
    /// Pods without a controller, or with local data, that nobody has agreed to lose.
    pub losses: Vec<String>,
    /// Notes on the PodDisruptionBudgets that allow no eviction at the moment.
    pub blocked: Vec<String>,
    pub at_stake: NodeLosses,
    pub data: ApplicationData,
}

impl RemoveFacts {
    /// Returns true if the node's machine is unreachable, or if another machine has its address and
    /// its kubelet no longer reports.
    pub fn machine_is_gone(&self) -> bool {
        self.unreachable.is_some() || self.other_machine && self.is_unreachable()
    }

    /// Returns true if this plan takes the host out of etcd. A replacement does that by itself.
    pub(super) fn leaves_etcd(&self, options: &RemoveOptions) -> bool {
        self.member && options.goal == RemoveGoal::Remove && !options.replaced
    }

    /// Returns true if clients must stop using the host's address. A replacement moves the clients
    /// by itself.
    pub(super) fn takes_address_away(&self, options: &RemoveOptions) -> bool {
        (self.is_control_plane || self.member)
            && options.goal == RemoveGoal::Remove
            && !options.replaced
    }

    /// Returns true if no kubelet reports for the node. A kubelet that reports NotReady is still
    /// running, and so are its pods.
    fn is_unreachable(&self) -> bool {
        !self.there || self.ready == "Unknown"
    }
}

/// Refuses a drain or a removal that is unsafe, or that lacks the operator's consent.
pub(super) fn check_rules(facts: &RemoveFacts, options: &RemoveOptions) -> PlanResult<()> {
    let mut checks = PlanChecks::default();
    if options.goal == RemoveGoal::Remove {
        checks = checks
            .and(&require_other_api_server(facts, options))
            .and(&refuse_pod_selector(facts, options))
            .and(&require_stoppable_kubelet(facts, options));
    }
    checks
        .and(&concurrent_maintenance::refuse(
            &facts.others_at_work,
            options.despite_others,
        ))
        .and(&facts.check_last_copies(options))
        .and(&facts.check_volumes(options))
        .and(&facts.check_downtime(options))
        .and(&facts.check_budgets(options))
        .finish()
}

fn list_notes(facts: &RemoveFacts) -> Vec<String> {
    let node = &facts.node;
    let pods = count_of(facts.evict, "pod");
    let mut notes = vec![PlanImpact::Drain.describe(match facts.stay {
        _ if facts.machine_is_gone() => {
            format!("{node}: its machine is gone, so its pods are deleted without an eviction")
        }
        0 => format!("{node}: {pods} to evict"),
        stay => format!("{node}: {pods} to evict, {stay} to stay (DaemonSet and static pods)"),
    })];
    notes.extend(facts.membership.iter().flatten().cloned());
    notes.extend(facts.others_at_work.iter().cloned());
    notes.extend(facts.blocked.iter().cloned());

    if let Some(cordon) = &facts.cordoned {
        notes.push(format!("{node} is already cordoned by {cordon}"));
    }
    if facts.unreachable.is_some() && !facts.will_be_fenced {
        notes.push(format!(
            "{node} is unreachable, and you confirmed that it is powered off (--fenced)"
        ));
    }
    if let Some(address) = &facts.former_address {
        notes.push(format!("{node} has a new address, and you confirmed that the machine at {address} is powered off (--fenced)"));
    } else if facts.other_machine {
        notes.push(format!(
            "the old machine of {node} is no longer at its address"
        ));
    }
    if facts.machine_is_gone() && !facts.losses.is_empty() {
        notes.push(PlanImpact::Lost.describe(format!(
            "these pods are deleted too, and have no controller or lose their emptyDir data: {}",
            facts.losses.join(", ")
        )));
    }

    notes
}

impl RemoveFindings {
    /// Returns the notes, effects and steps of the drain or removal.
    pub fn plan_part(&self) -> PlanPart {
        let facts = &self.facts;
        let removal = &self.context;
        let cx = &removal.cx;
        let node = &facts.node;
        let host = &removal.host;
        let is_gone = facts.machine_is_gone();
        let leaves = self.options.goal == RemoveGoal::Remove;
        let leaves_machine = leaves && self.has_machine();
        let has_gate = !facts.data.is_empty() || self.options.drain.gate.is_some();

        let hook = |moment| hooks::plan_part(&self.options.hooks, moment, cx, REMOVE, host, "");
        let step = |is_needed: bool, step: StepDefinition<RemoveContext>| {
            is_needed.then(|| step.bind_context(removal))
        };
        let events_member = self.for_events.as_ref();
        let events_member =
            events_member.map(|member| remove_member::step(node).bind_context(member));

        PlanPart::from_notes(
            [
                list_notes(facts),
                facts.describe_losses(&self.options),
                self.notes.clone(),
            ]
            .concat(),
        )
        .with_effects(facts.list_effects(&self.options))
        .ends_with(step(has_gate, steps::gate::step(node)))
        .followed_by(hook(HookMoment::Before))
        // Clients must stop using the node's address before it goes away.
        .followed_by(self.routes.move_clients())
        .ends_with(self.update_balancers().map(UpdateBalancers::step))
        .followed_by(
            self.fence
                .as_ref()
                .map(HostFence::plan_part)
                .unwrap_or_default(),
        )
        .ends_with(step(true, steps::cordon::step(node)))
        .ends_with(step(!is_gone, steps::evict_pods::step(node)))
        .ends_with(step(is_gone, steps::forget_pods::step(node)))
        .ends_with(step(leaves, steps::volumes::step(node)))
        .ends_with(step(
            leaves && facts.membership.is_some(),
            remove_member::step(node),
        ))
        .followed_by(events::label_part(PlanPart::from_steps(events_member)))
        .ends_with(step(leaves_machine, steps::stop_kubelet::step(node)))
        .ends_with(step(leaves, steps::delete_node::step(node)))
        .ends_with(step(leaves_machine, steps::reset::step(node)))
        .ends_with(self.update_api_servers().map(UpdateApiServers::step))
        .followed_by(self.routes.update_keepalived())
        .followed_by(self.plan_data_removal())
        // A replacement may still need the keys, and deletes them at its own end.
        .ends_with((leaves_machine && !self.options.replaced).then(|| remove_keys::step(cx, host)))
        .followed_by(hook(HookMoment::After))
    }

    fn plan_data_removal(&self) -> PlanPart {
        let has_data = self.facts.leaves_etcd(&self.options) || self.facts.has_unlisted_etcd_data;
        if self.has_machine() && has_data {
            remove_data::plan_part(&self.context.cx, &self.context.host)
        } else {
            PlanPart::default()
        }
    }

    fn update_balancers(&self) -> Option<UpdateBalancers> {
        self.facts
            .takes_address_away(&self.options)
            .then(|| UpdateBalancers {
                cx: self.context.cx.clone(),
                without: Some(self.context.host.clone()),
                with: None,
                later: None,
                former: BTreeSet::new(),
            })
    }

    fn update_api_servers(&self) -> Option<UpdateApiServers> {
        // This is needed also if an earlier run has removed the member.
        self.facts
            .leaves_etcd(&self.options)
            .then(|| UpdateApiServers {
                cx: self.context.cx.clone(),
                without: Some(self.context.host.clone()),
                with: None,
                has_new_address: true,
                has_events_etcd: true,
            })
    }
}

fn require_other_api_server(
    facts: &RemoveFacts,
    options: &RemoveOptions,
) -> Result<(), OperationError> {
    let node = &facts.node;
    let others = &facts.other_api_servers;
    let has_ready = others.iter().any(|(_, is_ready)| *is_ready == Some(true));
    if !facts.is_control_plane || options.replaced || has_ready {
        return Ok(());
    }

    let unknown = others.iter().filter(|(_, is_ready)| is_ready.is_none());
    let unknown = list_some(unknown.map(|(host, _)| host));
    if unknown.is_empty() {
        return Err(OperationError::new(format!(
            "{node} can't be removed: no other control-plane node has a ready API server"
        ))
        .hint(suggest_command(
            "add another control-plane node first",
            "kopsrun add-node NODE",
        )));
    }
    Err(OperationError::new(format!(
        "{node} can't be removed: it is unknown whether another API server is ready (no answer from {unknown})"
    ))
    .hint(suggest_command(
        "try again; if this stays, see why",
        "kopsrun doctor",
    )))
}

fn refuse_pod_selector(facts: &RemoveFacts, options: &RemoveOptions) -> Result<(), OperationError> {
    let node = &facts.node;
    if !options.drain.selector.is_empty() {
        return Err(OperationError::new(format!(
            "--pod-selector can't be used here: removing {node} removes all its pods"
        ))
        .hint("run the command without --pod-selector"));
    }
    Ok(())
}

/// Refuses a removal that the old kubelet or its pods could outlive.
fn require_stoppable_kubelet(
    facts: &RemoveFacts,
    options: &RemoveOptions,
) -> Result<(), OperationError> {
    let node = &facts.node;
    if !facts.in_inventory && !facts.is_unreachable() {
        return Err(OperationError::new(format!(
            "{node} is not in the inventory, so its kubelet can't be stopped and would register the node again"
        ))
        .hint("add the host to the inventory, or stop its kubelet by hand first"));
    }

    if facts.other_machine && !facts.is_unreachable() {
        return Err(OperationError::new(format!(
            "a different machine now has the address of {node}, but the old kubelet still reports to the cluster"
        ))
        .hint("if the old machine runs at another address, power it off first")
        .hint("if it was just powered off, try again in a minute, when Kubernetes has noticed"));
    }

    // Only a machine that has taken the old one's address shows that the old one is gone.
    if !options.fenced
        && let Some(address) = &facts.former_address
    {
        let purpose = "power it off, then confirm that";
        let command = if options.replaced {
            suggest_command(purpose, "kopsrun replace-node")
        } else {
            suggest_command(purpose, "kopsrun remove-node")
        };
        return Err(OperationError::new(format!(
            "the inventory leads to a new machine for {node}, but the old one may still run at {address}"
        ))
        .hint("its containers may still write to volumes, and its kubelet could register the node again")
        .hint(command.value(&node).words("--fenced").value(&node)));
    }

    match &facts.unreachable {
        // The kubelet still reports, so the machine is running, even if `--fenced` was given.
        Some(why) if !facts.is_unreachable() => Err(OperationError::new(format!(
            "{node} is still running, but unreachable over SSH: {}",
            why.message
        ))
        .hint("its kubelet would register the node again: fix SSH, or power the machine off")),
        Some(why) if !options.fenced && !facts.will_be_fenced => Err(OperationError::new(format!(
            "{node} is unreachable over SSH: {}",
            why.message
        ))
        .hint(suggest_options("its containers may still write to volumes, so power the machine off, then confirm that with this option", "--fenced").value(&node))),
        _ => Ok(()),
    }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
