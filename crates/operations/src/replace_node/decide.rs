//! Decides from the state of the cluster how the Kubernetes node is replaced. No I/O.

use super::{COMMAND, NewMachine, NodeReplacement, ReplaceOptions, is_control_plane_host};
use kopsrun_cluster::kube::{Node, is_ready, is_unreachable};
use kopsrun_facts::api_route::endpoint_change::LeavingControlPlane;
use kopsrun_facts::{fence, node};
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::OperatorHint;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::hooks::{HookFiles, HookMoment};
use kopsrun_step_engine::{OperationError, RunContext};
use kopsrun_steps::join::{self, JoinRequest, ReplacedNode};
use kopsrun_steps::order::NodePlacement;
use kopsrun_steps::{remove, route};
use std::collections::BTreeSet;

/// The machine that has the address of the old node now.
enum AddressOccupant {
    /// The node's own machine.
    SameMachine,
    OtherMachine,
    /// A machine whose host key is not confirmed. The plan assumes that it is a new one.
    Unconfirmed,
    /// No machine is reachable, for this reason.
    Nobody(OperationError),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReplacementCase {
    /// The node stays as it is, or there is none. Only the etcd member is replaced.
    MemberOnly,
    /// Another host takes the node's place.
    OtherHost,
    /// The node is built again on its own machine.
    SameMachine,
    /// The node gets the new machine at its address.
    NewMachine,
    /// Like [`Self::NewMachine`], but Kubernetes has not noticed yet that the old kubelet is gone.
    NewMachineAfterWait,
}

impl ReplaceOptions {
    /// Returns everything that the steps for the node need, or the reasons to refuse.
    pub(crate) fn decide_node(
        &self,
        cx: &RunContext,
        machine: NewMachine,
        state: &ClusterState,
    ) -> PlanResult<NodeReplacement> {
        let site = &cx.site;
        let (old, new) = self.hosts();
        let nodes = state.nodes()?;
        let now = node::find(site, nodes, old);
        let before = join::state_before_replacement(old, new, now, state)?;
        // If no node was matched, make sure that there is none. Otherwise the new node would join,
        // and the old one would stay with its pods.
        if before.uid.is_empty() {
            node::require_absent(site, nodes, old)?;
        }

        let is_control_plane = is_control_plane_host(site, old);
        let mut former = BTreeSet::new();
        if is_control_plane && old == new {
            former = before.former_addresses(cx, state)?;
        }

        let exchange = NodeExchange {
            cx,
            options: self,
            state,
            machine,
            now,
            before: &before,
            former: &former,
        };
        let found = exchange.decide_leave_and_join();
        let mut hooks = self
            .hooks
            .with_inventory(&[HookMoment::Before], &cx.site, old)?
            .with_inventory(&[HookMoment::After], &cx.site, new)?;
        let loaded = state.check_hooks(&hooks, COMMAND, new);
        PlanChecks::default().and(&found).and(&loaded).finish()?;
        let mut found = found?;

        // The inventory's first hook is for the old machine, and another one has its address.
        if hooks.is_before_implicit
            && found.join.is_some()
            && found.placement == NodePlacement::NewMachine
        {
            hooks.before = None;
        }

        // This reads all hosts, and waits for those that are down. So it follows the other refusals.
        if is_control_plane {
            let moves = old != new || !former.is_empty();
            let leaving = moves.then_some(LeavingControlPlane {
                host: old,
                former: &former,
            });
            let routes = route::decide(cx, leaving, moves.then_some(new), state);
            hooks.machine_is_off =
                hooks.before.is_some() && state.host(old).why_unreachable()?.is_some();
            found.routes = routes?;
        }
        Ok(NodeReplacement {
            former,
            hooks,
            ..found
        })
    }
}

/// The input that the checks of the old and the new node share.
struct NodeExchange<'a> {
    cx: &'a RunContext,
    options: &'a ReplaceOptions,
    state: &'a ClusterState,
    machine: NewMachine,
    /// The node of the old host. An earlier run may have deleted it, or may already have joined the
    /// new node under the same name.
    now: Option<&'a Node>,
    before: &'a ReplacedNode,
    /// The addresses that a control-plane node had, and that the machine with its name lacks.
    former: &'a BTreeSet<String>,
}

impl NodeExchange<'_> {
    /// Returns the node that leaves, or `None` if it is gone.
    fn old_node(&self) -> Option<&Node> {
        let is_old = |node: &&Node| node.metadata.uid.as_ref() == Some(&self.before.uid);
        self.now.filter(is_old)
    }

    fn old_host(&self) -> ClusterHost<'_> {
        self.state.host(&self.options.node)
    }

    /// Checks that the old node may leave and the new one may join.
    fn decide_leave_and_join(&self) -> PlanResult<NodeReplacement> {
        let case = self.choose_case()?;
        let placement = match case {
            ReplacementCase::MemberOnly => return Ok(NodeReplacement::default()),
            ReplacementCase::OtherHost => NodePlacement::OtherHost,
            ReplacementCase::SameMachine => NodePlacement::SameMachine,
            _ if self.options.in_place => NodePlacement::SameMachine,
            _ => NodePlacement::NewMachine,
        };

        let leave = self.decide_leave(case);
        let join = self.decide_join();
        let checks = match case {
            ReplacementCase::OtherHost | ReplacementCase::NewMachineAfterWait => {
                PlanChecks::default().and(&join).and(&leave)
            }
            _ => PlanChecks::default().and(&leave).and(&join),
        };
        checks.finish()?;

        let mut awaited_node = None;
        if case == ReplacementCase::NewMachineAfterWait {
            awaited_node = self.old_node().map(|node| node::name(node).to_owned());
        }
        Ok(NodeReplacement {
            placement,
            awaited_node,
            before: Some(self.before.clone()),
            leave: leave?,
            join: Some(join?),
            ..NodeReplacement::default()
        })
    }

    fn choose_case(&self) -> PlanResult<ReplacementCase> {
        let site = &self.cx.site;
        let (old, new) = self.options.hosts();
        let nodes = self.state.nodes()?;
        let is_meant = |host| join::is_meant_as_node(site, nodes, host);
        if self.machine.has_member && self.before.uid.is_empty() && !is_meant(old) && !is_meant(new)
        {
            return Ok(ReplacementCase::MemberOnly);
        }
        if old != new {
            return Ok(ReplacementCase::OtherHost);
        }

        match self.old_node() {
            Some(node) => Ok(self.compare_with_occupant(node, self.find_occupant(node)?)?),
            None => Ok(ReplacementCase::NewMachine),
        }
    }

    fn find_occupant(&self, node: &Node) -> PlanResult<AddressOccupant> {
        let host = self.old_host();
        if self.machine.is_unconfirmed {
            return Ok(AddressOccupant::Unconfirmed);
        }
        if let Some(why) = host.why_unreachable()? {
            return Ok(AddressOccupant::Nobody(why));
        }

        let is_same = host.runs_node(node);
        // Refuse a machine that runs another node. As a new machine it would seem to be a clone, and
        // the advice for a clone would reset a healthy node.
        host.refuse_other_node(node)?;
        Ok(if is_same? {
            AddressOccupant::SameMachine
        } else {
            AddressOccupant::OtherMachine
        })
    }

    /// Decides how a `node` is replaced under its own name.
    fn compare_with_occupant(
        &self,
        node: &Node,
        occupant: AddressOccupant,
    ) -> Result<ReplacementCase, OperationError> {
        use AddressOccupant::{Nobody, OtherMachine, SameMachine, Unconfirmed};
        let host = &self.options.node;

        match (occupant, self.former.first()) {
            (SameMachine, Some(address)) => Err(refuse_lost_address(host, address)),
            // Keep the node: resetting its kubelet would stop the new etcd member.
            (SameMachine, _) if self.machine.has_member => Ok(ReplacementCase::MemberOnly),
            (SameMachine, _) if is_ready(node) && !self.options.in_place => {
                Err(refuse_healthy(host))
            }
            (SameMachine, _) => Ok(ReplacementCase::SameMachine),
            (OtherMachine, _) if !is_unreachable(node) => Ok(ReplacementCase::NewMachineAfterWait),
            (OtherMachine | Unconfirmed, _) => Ok(ReplacementCase::NewMachine),
            (Nobody(why), _) if is_ready(node) => Err(why),
            (Nobody(why), _) => Err(refuse_without_machine(&self.cx.site, host, why)),
        }
    }

    /// Returns the removal of the old node, or `None` if nothing of it is left to do.
    fn decide_leave(&self, case: ReplacementCase) -> PlanResult<Option<remove::RemoveFindings>> {
        if self.old_node().is_none() && !self.has_machine_to_clean()? {
            return Ok(None);
        }
        let is_unconfirmed = self.machine.is_unconfirmed;
        let options = build_remove_options(&self.cx.site, self.options, is_unconfirmed, case);
        remove::decide(self.cx, &options, self.state).map(Some)
    }

    /// Returns true if an earlier run was killed after it deleted the node, and the node's machine
    /// is still reachable.
    fn has_machine_to_clean(&self) -> PlanResult<bool> {
        let (old, new) = self.options.hosts();
        let is_deleted = self.now.is_none() && !self.before.uid.is_empty();
        let is_reset = old != new || self.options.in_place && !self.machine.has_member;
        Ok(is_deleted && is_reset && self.old_host().why_unreachable()?.is_none())
    }

    fn decide_join(&self) -> PlanResult<join::JoinFindings> {
        let (old, new) = self.options.hosts();
        let request = JoinRequest {
            hosts: &[self.options.target_host().to_owned()],
            replaces: Some(self.before),
            version: self
                .options
                .choose_version(&self.cx.site, self.before, self.state)?,
            patience: self.options.ready_timeout,
            is_unconfirmed: self.machine.is_unconfirmed,
            // The hook runs on the old node's host.
            has_hook: self.options.hooks.before.is_some() && old == new,
        };
        join::decide(self.cx, request, self.state)
    }
}

/// Builds the options with which the old node is removed.
fn build_remove_options(
    site: &ClusterSite,
    options: &ReplaceOptions,
    is_unconfirmed: bool,
    case: ReplacementCase,
) -> remove::RemoveOptions {
    let target = options.target_host();
    let keeps_name = target == options.node;
    // For a control-plane node, `plan_node` runs this hook earlier, before all other steps.
    let before_hook = if is_control_plane_host(site, &options.node) {
        None
    } else {
        options.hooks.before.clone()
    };

    remove::RemoveOptions {
        node: options.node.clone(),
        goal: remove::RemoveGoal::Remove,
        drain: options.drain.clone(),
        fenced: options.fenced,
        despite_others: options.despite_others,
        hooks: HookFiles {
            before: before_hook,
            ..HookFiles::default()
        },
        abandon_volumes: options.abandon_volumes,
        replaced: true,
        successor: (!keeps_name).then(|| target.to_owned()),
        machine_is_new: is_unconfirmed && keeps_name,
        kubelet_is_awaited: case == ReplacementCase::NewMachineAfterWait,
        ..remove::RemoveOptions::default()
    }
}

fn refuse_lost_address(host: &str, address: &str) -> OperationError {
    OperationError::new(format!(
        "the control plane on {host} is configured for {address}, but the machine no longer has that address"
    ))
    .hint(suggest_command(format!("assign {address} to the machine again, or reinstall its operating system and then run"), "kopsrun replace-node").value(&host).words("--accept-new-host-key").value(&host))
}

fn refuse_healthy(host: &str) -> OperationError {
    OperationError::new(format!("{host} is healthy (Ready); nothing was changed"))
        .hint(
            suggest_command("to replace it with another machine", "kopsrun replace-node")
                .value(&host)
                .words("--with NEWNODE"),
        )
        .hint(
            suggest_command("to rebuild it on the same machine", "kopsrun replace-node")
                .value(&host)
                .words("--in-place"),
        )
}

/// Builds the refusal for a dead node at whose address no machine is reachable.
fn refuse_without_machine(site: &ClusterSite, host: &str, why: OperationError) -> OperationError {
    let failure = OperationError {
        message: format!("{host} has no machine that could replace it: {why}"),
        hints: why.hints,
    };

    let has_device = fence::has_device(site, host);
    let first = if has_device {
        "have it powered off"
    } else {
        "power it off"
    };
    let with_consent = |hint: OperatorHint| {
        if has_device {
            hint
        } else {
            hint.words("--fenced").value(host)
        }
    };
    failure
        .hint(
            suggest_command(
                "before you reinstall it, see what is lost with its disks",
                "kopsrun replace-node",
            )
            .value(&host)
            .words("--plan"),
        )
        .hint(
            suggest_command(
                "start a new machine at its address, then",
                "kopsrun replace-node",
            )
            .value(&host)
            .words("--accept-new-host-key")
            .value(&host),
        )
        .hint(with_consent(
            suggest_command(
                format!("or {first}, and use another host"),
                "kopsrun replace-node",
            )
            .value(host)
            .words("--with NEWNODE"),
        ))
        .hint(with_consent(
            suggest_command(
                format!("or {first}, and do without it"),
                "kopsrun remove-node",
            )
            .value(host),
        ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::executor::block_on;
    use kopsrun_state::StateReader;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    /// Returns the case, or the refusal, for a worker whose Ready condition has the status `ready`.
    fn choose(ready: &str, occupant: fn() -> AddressOccupant) -> String {
        let cx = &TestCluster::new().cx;
        let node = json!({ "status": { "conditions": [{ "type": "Ready", "status": ready }] } });
        let node = serde_json::from_value(node).expect("a node");
        let options = ReplaceOptions {
            node: "node4".to_owned(),
            ..ReplaceOptions::default()
        };

        let case = block_on(StateReader::new(cx).decide(|state| {
            let exchange = NodeExchange {
                cx,
                options: &options,
                state,
                machine: NewMachine {
                    has_member: false,
                    is_unconfirmed: false,
                },
                now: Some(&node),
                before: &ReplacedNode::default(),
                former: &BTreeSet::new(),
            };
            Ok(exchange.compare_with_occupant(&node, occupant())?)
        }));
        case.map_or_else(
            |stop| OperationError::from(stop).message,
            |case| format!("{case:?}"),
        )
    }

    #[test]
    fn the_machine_at_the_address_decides_the_case() {
        let same = || AddressOccupant::SameMachine;
        let other = || AddressOccupant::OtherMachine;
        let nobody = || AddressOccupant::Nobody(OperationError::new("no route"));

        assert!(choose("True", same).contains("is healthy"));
        assert_eq!(choose("False", same), "SameMachine");
        assert_eq!(choose("Unknown", other), "NewMachine");
        assert_eq!(choose("True", other), "NewMachineAfterWait");
        assert_eq!(choose("False", other), "NewMachineAfterWait");
        assert_eq!(choose("True", nobody), "no route");
        assert!(choose("Unknown", nobody).contains("no machine that could replace it"));
    }
}
