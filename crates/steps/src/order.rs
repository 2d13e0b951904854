//! The order of the steps of `add-node` and `replace-node`. Adding a node is treated as a
//! replacement without an old node.

use kopsrun_step_engine::PlanPart;

/// The location of the new node relative to the old one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NodePlacement {
    /// Another host, so both nodes can be in the cluster at once. Also used without an old node.
    #[default]
    OtherHost,
    /// Another machine under the same name.
    NewMachine,
    /// The old node's own machine.
    SameMachine,
}

/// The steps for the Kubernetes node. Each part may be empty.
#[derive(Default)]
pub struct NodeParts {
    pub placement: NodePlacement,
    /// Waits until the old kubelet is known to be gone. No change may precede it.
    pub wait_for_lease: PlanPart,
    /// Waits until Kubernetes knows that too. No change of the cluster may precede it.
    pub wait_for_unreachable: PlanPart,
    pub before_hook: PlanPart,
    /// Moves clients away from the old API server.
    pub move_clients: PlanPart,
    /// Installs the software on the machine, without affecting the cluster.
    pub prepare: PlanPart,
    /// True if an etcd member on the machine may need something of that software.
    pub prepares_member: bool,
    /// Gives the cluster an API endpoint that the new node can join through.
    pub move_endpoint: PlanPart,
    /// Starts the kubelet early. Empty unless the etcd member is a static pod, which needs it.
    pub start_kubelet: PlanPart,
    /// Joins the node, checks that it works, and lets it take pods.
    pub admit: PlanPart,
    /// Drains, stops and deletes the old node.
    pub leave: PlanPart,
    /// Adds the new API server to the nodes' load balancers.
    pub balancers: PlanPart,
    pub keepalived: PlanPart,
    pub after_hook: PlanPart,
}

/// The steps for the host's etcd member. For a worker node, at most the host key is confirmed.
#[derive(Default)]
pub struct MemberParts {
    /// The notes about etcd, and the confirmation of a new host key.
    pub opening: PlanPart,
    /// The steps that change the member, in the order that `membership::plan` has chosen.
    pub change: PlanPart,
    /// True if the old member is dead, so that etcd lacks a voter until the change is done.
    pub replaces_dead: bool,
    /// True if an earlier run has made the new member a voter.
    pub is_voter: bool,
    /// The steps that change the member of the etcd cluster for events.
    pub events: PlanPart,
    /// Configures the API servers to use the new member.
    pub api_servers: PlanPart,
}

pub fn order_steps(node: &NodeParts, member: &MemberParts) -> PlanPart {
    // A dead member has nothing to lose, so its successor doesn't wait for the machine's trial.
    let is_member_first = member.replaces_dead && !node.prepares_member;
    // The machine is prepared while Kubernetes notices the loss, unless that would delay the member,
    // the hook or the clients' move to a working API server.
    let is_prepared_early = !node.wait_for_unreachable.steps.is_empty()
        && !is_member_first
        && node.before_hook.steps.is_empty()
        && node.move_clients.steps.is_empty();
    let mut prepare = node.prepare.clone();
    let mut preparation = PlanPart::default();
    if is_prepared_early {
        preparation = std::mem::take(&mut prepare);
    }
    let preparation = preparation
        .followed_by(node.wait_for_unreachable.clone())
        .into_preparation();

    let prepare = &prepare.followed_by(node.move_endpoint.clone());
    let NodeParts {
        start_kubelet,
        admit,
        leave,
        balancers,
        ..
    } = node;
    let (mut before_member, mut after_member) = match node.placement {
        // The capacity never drops: the old node leaves last.
        NodePlacement::OtherHost => (vec![prepare, start_kubelet], vec![admit, balancers, leave]),
        NodePlacement::NewMachine if start_kubelet.steps.is_empty() => {
            (vec![prepare], vec![leave, admit, balancers])
        }
        // The member needs the new kubelet, which has the old node's name, so that leaves first.
        NodePlacement::NewMachine => (vec![prepare, leave, start_kubelet], vec![admit, balancers]),
        // Leaving wipes the machine, so it must come before the preparation.
        NodePlacement::SameMachine => (
            vec![],
            vec![leave, prepare, start_kubelet, admit, balancers],
        ),
    };

    if is_member_first {
        after_member.splice(..0, before_member.drain(..));
    }

    let mut until_voter = PlanPart::concat([&node.before_hook, &node.move_clients])
        .followed_by(PlanPart::concat(before_member))
        .followed_by(member.change.clone());
    // The quorum already depends on the new member, so its kubelet must stay whatever fails.
    if member.is_voter {
        until_voter = until_voter.without_undo();
    }

    PlanPart::concat([&member.opening, &node.wait_for_lease, &preparation])
        .followed_by(PlanPart::concat([&until_voter, &member.events]))
        .followed_by(PlanPart::concat(after_member))
        .followed_by(PlanPart::concat([
            &member.api_servers,
            &node.keepalived,
            &node.after_hook,
        ]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::OperationError;
    use kopsrun_step_engine::step::StepDefinition;
    use std::sync::Arc;

    fn part(id: &str) -> PlanPart {
        async fn do_nothing(_: &()) -> Result<String, OperationError> {
            Ok(String::new())
        }
        let step = StepDefinition::once(id, do_nothing).undo(do_nothing);
        PlanPart::from_steps([step.bind_context(&Arc::new(()))])
    }

    /// Returns the ids of the steps in order. Steps that can't be undone end in `!`.
    fn list_steps(placement: NodePlacement, has_etcd_pod: bool, is_voter: bool) -> String {
        let node = NodeParts {
            placement,
            move_clients: part("clients"),
            prepare: part("prepare"),
            start_kubelet: if has_etcd_pod {
                part("kubelet")
            } else {
                PlanPart::default()
            },
            admit: part("admit"),
            leave: part("leave"),
            balancers: part("balancers"),
            after_hook: part("hook"),
            ..NodeParts::default()
        };
        let member = MemberParts {
            change: part("member"),
            is_voter,
            api_servers: part("servers"),
            ..MemberParts::default()
        };

        let steps = order_steps(&node, &member).steps;
        let names = steps.iter().map(|step| {
            format!(
                "{}{}",
                step.id(),
                if step.undo().is_some() { "" } else { "!" }
            )
        });
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn order_follows_the_placement() {
        use NodePlacement::{NewMachine, OtherHost, SameMachine};
        for (placement, has_etcd_pod, order) in [
            (
                OtherHost,
                true,
                "prepare kubelet member admit balancers leave",
            ),
            (NewMachine, false, "prepare member leave admit balancers"),
            (
                NewMachine,
                true,
                "prepare leave kubelet member admit balancers",
            ),
            (SameMachine, false, "member leave prepare admit balancers"),
        ] {
            assert_eq!(
                list_steps(placement, has_etcd_pod, false),
                format!("clients {order} servers hook")
            );
        }
    }

    #[test]
    fn a_dead_member_is_replaced_first_unless_it_needs_the_software() {
        let list_steps = |prepares_member| {
            let node = NodeParts {
                placement: NodePlacement::NewMachine,
                prepare: part("prepare"),
                prepares_member,
                leave: part("leave"),
                ..NodeParts::default()
            };
            let member = MemberParts {
                change: part("member"),
                replaces_dead: true,
                ..MemberParts::default()
            };
            let steps = order_steps(&node, &member).steps;
            let ids: Vec<_> = steps.iter().map(|step| step.id()).collect();
            ids.join(" ")
        };
        assert_eq!(list_steps(false), "member prepare leave");
        assert_eq!(list_steps(true), "prepare member leave");
    }

    #[test]
    fn a_machine_is_prepared_while_kubernetes_notices_the_loss() {
        let list_preparation = |move_clients| {
            let node = NodeParts {
                placement: NodePlacement::NewMachine,
                wait_for_unreachable: part("wait"),
                move_clients,
                prepare: part("prepare"),
                ..NodeParts::default()
            };
            let whole = order_steps(&node, &MemberParts::default());
            [whole.preparation, whole.steps].map(|steps| {
                let ids: Vec<_> = steps.iter().map(|step| step.id()).collect();
                ids.join(" ")
            })
        };

        assert_eq!(list_preparation(PlanPart::default()), ["prepare wait", ""]);
        assert_eq!(
            list_preparation(part("clients")),
            ["wait", "clients prepare"]
        );
    }

    #[test]
    fn kubelet_of_a_voter_is_never_undone() {
        assert_eq!(
            list_steps(NodePlacement::OtherHost, true, true),
            "clients! prepare! kubelet! member! admit balancers leave servers hook"
        );
    }
}
