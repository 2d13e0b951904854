//! From facts to steps: first what forbids it, then the order. Pure, so that every situation can be made in a test.

use super::losses::NodeLosses;
use super::{REMOVE, RemoveContext, RemoveFindings, RemoveOptions, steps};
use crate::engine::hooks::{self, HookMoment};
use crate::engine::step::StepDefinition;
use crate::engine::{PlanPart, StepFailure};
use crate::facts::concurrent_maintenance;
use crate::facts::etcd::events;
use crate::steps::fence::HostFence;
use crate::steps::membership::remove_member;
use crate::steps::remove_keys;
use crate::steps::route::balancers::UpdateBalancers;
use crate::steps::update_apiservers::UpdateApiServers;
use kopsrun_cluster::kube::NodeCordon;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RemoveGoal {
    /// It stays a node, without pods.
    #[default]
    Drain,
    Remove,
}

/// Everything that was seen, at one moment.
#[derive(Debug, Clone, Default)]
pub struct RemoveFacts {
    pub node: String,
    /// Kubernetes knows the node.
    pub there: bool,
    /// `True`, `False`, or `Unknown`: its kubelet is silent.
    pub ready: String,
    /// By the inventory it is of the control plane, or a member of etcd.
    pub plane: bool,
    pub member: bool,
    /// It is a member of etcd and leaves that too; what that means.
    pub membership: Option<Vec<String>>,
    /// How many other control planes answer.
    pub other_planes: usize,
    pub in_inventory: bool,
    /// Why its machine can't be reached.
    pub unreachable: Option<StepFailure>,
    /// Its fence device will power it off, so nobody has to confirm that.
    pub will_be_fenced: bool,
    /// At its address is another machine than the one that Kubernetes knows.
    pub other_machine: bool,
    /// The node's own address, where that other machine doesn't have it. The old machine may still run there.
    pub former_address: Option<String>,
    pub cordoned: Option<NodeCordon>,
    /// Who else works on the nodes, a sentence each.
    pub others_at_work: Vec<String>,
    pub evict: usize,
    pub stay: usize,
    /// Pods without a controller, or with local data, that nobody has agreed to lose.
    pub losses: Vec<String>,
    /// Budgets that allow nothing at the moment.
    pub blocked: Vec<String>,
    pub(crate) at_stake: NodeLosses,
}

impl RemoveFacts {
    /// Nothing of the node runs any more, and nobody can be asked there.
    pub fn machine_is_gone(&self) -> bool {
        self.unreachable.is_some() || self.other_machine && self.is_unreachable()
    }

    /// Kubernetes hears nothing of its kubelet. One that says that it isn't ready runs, and so do its pods.
    fn is_unreachable(&self) -> bool {
        !self.there || self.ready == "Unknown"
    }
}

pub(super) fn check_rules(facts: &RemoveFacts, options: &RemoveOptions) -> Result<(), StepFailure> {
    if options.goal == RemoveGoal::Remove {
        may_be_removed(facts, options)?;
    }
    concurrent_maintenance::refuse(&facts.others_at_work, options.despite_others)?;
    facts.check_losses(options)
}

fn list_notes(facts: &RemoveFacts) -> Vec<String> {
    let node = &facts.node;
    let mut notes = vec![format!(
        "pods: {} to evict, {} to stay (such as DaemonSet and static pods)",
        facts.evict, facts.stay
    )];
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
        notes.push(format!("a different machine now has the address of {node}"));
    }
    if facts.machine_is_gone() && !facts.losses.is_empty() {
        notes.push(format!(
            "these pods are deleted too, and have no controller or lose their emptyDir data: {}",
            facts.losses.join(", ")
        ));
    }
    notes
}

impl RemoveFindings {
    /// The steps by which the node leaves.
    pub(crate) fn plan_part(&self) -> PlanPart {
        let (facts, removal) = (&self.facts, &self.context);
        let (cx, node, host) = (&removal.cx, &facts.node, &removal.host);
        let (is_gone, leaves) = (
            facts.machine_is_gone(),
            self.options.goal == RemoveGoal::Remove,
        );
        let leaves_machine = leaves && self.has_machine();
        let hook = |moment| hooks::plan_part(&self.options.hooks, moment, cx, (REMOVE, host));
        let step = |is_needed: bool, step: StepDefinition<RemoveContext>| {
            is_needed.then(|| step.bind_context(removal))
        };
        let events_member = self.for_events.as_ref();
        let events_member = events_member.map(|one| remove_member::step(node).bind_context(one));
        PlanPart::from_notes(
            [
                list_notes(facts),
                facts.describe_losses(&self.options),
                self.notes.clone(),
            ]
            .concat(),
        )
        .with_effects(facts.list_effects(&self.options))
        .followed_by(hook(HookMoment::Before))
        // Before its address leaves nobody may go there any more.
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
        // A replacement may still need the keys, and deletes them at its own end.
        .ends_with((leaves_machine && !self.options.replaced).then(|| remove_keys::step(cx, host)))
        .followed_by(hook(HookMoment::After))
    }

    fn update_balancers(&self) -> Option<UpdateBalancers> {
        self.context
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
        Some(UpdateApiServers {
            cx: self.context.cx.clone(),
            etcd: Arc::clone(&self.context.membership.as_ref()?.etcd),
            events: (self.for_events.as_ref()).map(|one| Arc::clone(&one.membership.etcd)),
            without: Some(self.context.host.clone()),
            with: None,
            has_new_address: true,
        })
    }
}

fn may_be_removed(facts: &RemoveFacts, options: &RemoveOptions) -> Result<(), StepFailure> {
    let node = &facts.node;
    if facts.plane && facts.other_planes == 0 && !options.replaced {
        return Err(StepFailure::new(format!(
            "{node} can't be removed: no other control-plane node has a ready API server"
        ))
        .hint("add another control-plane node first: kopsrun add-node NODE"));
    }
    if !options.drain.selector.is_empty() {
        return Err(StepFailure::new(format!(
            "--pod-selector can't be used here: removing {node} removes all its pods"
        ))
        .hint("run the command without --pod-selector"));
    }
    if !facts.in_inventory && !facts.is_unreachable() {
        return Err(StepFailure::new(format!(
            "{node} is not in the inventory, so its kubelet can't be stopped and would register the node again"
        ))
        .hint("add the host to the inventory, or stop its kubelet by hand first"));
    }
    if facts.other_machine && !facts.is_unreachable() {
        return Err(StepFailure::new(format!(
            "a different machine now has the address of {node}, but the old kubelet still reports to the cluster"
        ))
        .hint("if the old machine runs at another address, power it off first")
        .hint("if it was just powered off, try again in a minute, when Kubernetes has noticed"));
    }
    // Only a machine that has taken the old one's address shows that the old one is gone.
    if let Some(address) = facts.former_address.as_ref().filter(|_| !options.fenced) {
        return Err(StepFailure::new(format!(
            "the inventory leads to a new machine for {node}, but the old one may still run at {address}"
        ))
        .hint("its containers may still write to volumes, and its kubelet could register the node again")
        .hint(format!("power it off, then confirm that: kopsrun {} {node} --fenced", if options.replaced { "replace-node" } else { "remove-node" })));
    }
    match &facts.unreachable {
        // Its kubelet speaks to the API server, so the machine runs, whatever anybody says.
        Some(why) if !facts.is_unreachable() => Err(StepFailure::new(format!(
            "{node} is still running, but unreachable over SSH: {}",
            why.message
        ))
        .hint("its kubelet would register the node again: fix SSH, or power the machine off")),
        Some(why) if !options.fenced && !facts.will_be_fenced => Err(StepFailure::new(format!(
            "{node} is unreachable over SSH: {}",
            why.message
        ))
        .hint("its containers may still write to volumes, so power the machine off, then confirm that with this option: --fenced")),
        _ => Ok(()),
    }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
