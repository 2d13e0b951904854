//! The order of the steps of `add-node` and `replace-node`. To add a node is to replace none.

use crate::engine::PlanPart;

/// Where the new node is, seen from the old one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum NodePlacement {
    /// Both can be in the cluster at once. Also where there is no old node.
    #[default]
    OtherHost,
    /// Another machine under the same name.
    NewMachine,
    /// The old node's own machine.
    SameMachine,
}

/// The steps for the Kubernetes node. Each part may be empty.
#[derive(Default)]
pub(crate) struct NodeParts {
    pub(crate) placement: NodePlacement,
    pub(crate) before_hook: PlanPart,
    /// Clients leave the old API server.
    pub(crate) move_clients: PlanPart,
    /// The machine gets its software. The cluster notices nothing.
    pub(crate) prepare: PlanPart,
    /// Only where the etcd member is a static pod, which needs a kubelet.
    pub(crate) start_kubelet: PlanPart,
    /// The node joins, shows that it works, and takes pods.
    pub(crate) admit: PlanPart,
    /// The old node is drained, stopped and deleted.
    pub(crate) leave: PlanPart,
    /// The nodes' load balancers learn the new API server.
    pub(crate) balancers: PlanPart,
    pub(crate) keepalived: PlanPart,
    pub(crate) after_hook: PlanPart,
}

/// The steps for the host's etcd member. A worker has at most the host key.
#[derive(Default)]
pub(crate) struct MemberParts {
    /// The notes about etcd, and the confirmation of a new host key.
    pub(crate) opening: PlanPart,
    /// In the order that the quorum rules give (`membership::plan`).
    pub(crate) change: PlanPart,
    /// An earlier run has made the new member a voter.
    pub(crate) is_voter: bool,
    /// The same in the etcd for events.
    pub(crate) events: PlanPart,
    /// The API servers learn the new member.
    pub(crate) api_servers: PlanPart,
}

pub(crate) fn order_steps(node: &NodeParts, member: &MemberParts) -> PlanPart {
    let NodeParts {
        prepare,
        start_kubelet,
        admit,
        leave,
        balancers,
        ..
    } = node;
    let (before_member, after_member) = match node.placement {
        // The capacity never drops: the old node leaves last.
        NodePlacement::OtherHost => (vec![prepare, start_kubelet], vec![admit, balancers, leave]),
        NodePlacement::NewMachine if start_kubelet.steps.is_empty() => {
            (vec![prepare], vec![leave, admit, balancers])
        }
        // The new kubelet has the name of the old one, and the member needs it.
        NodePlacement::NewMachine => (vec![prepare, leave, start_kubelet], vec![admit, balancers]),
        // To leave is to wipe what was prepared.
        NodePlacement::SameMachine => (
            vec![],
            vec![leave, prepare, start_kubelet, admit, balancers],
        ),
    };
    let mut until_voter = PlanPart::concat([&node.before_hook, &node.move_clients])
        .followed_by(PlanPart::concat(before_member))
        .followed_by(member.change.clone());
    // The quorum counts on the new member by now: its kubelet must stay, whatever fails.
    if member.is_voter {
        until_voter = until_voter.without_undo();
    }
    PlanPart::concat([&member.opening, &until_voter, &member.events])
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
    use crate::engine::StepFailure;
    use crate::engine::step::StepDefinition;
    use std::sync::Arc;

    fn part(id: &str) -> PlanPart {
        async fn do_nothing((): &()) -> Result<String, StepFailure> {
            Ok(String::new())
        }
        let step = StepDefinition::once(id, do_nothing).undo(do_nothing);
        PlanPart::from_steps([step.bind_context(&Arc::new(()))])
    }

    /// Steps that can't be undone end in `!`.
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
        Vec::from_iter(names).join(" ")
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
    fn kubelet_of_a_voter_is_never_undone() {
        assert_eq!(
            list_steps(NodePlacement::OtherHost, true, true),
            "clients! prepare! kubelet! member! admit balancers leave servers hook"
        );
    }
}
