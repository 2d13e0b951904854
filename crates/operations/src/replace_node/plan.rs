//! Plans the steps for the Kubernetes node: the old one leaves, and the new one joins with its
//! labels and taints. `steps::order` decides their order.

use super::{COMMAND, NodeReplacement, ReplaceOptions, is_control_plane_host, wait_for_kubelet};
use kopsrun_step_engine::hooks::{self, HookFiles, HookMoment};
use kopsrun_step_engine::{PlanPart, RunContext};
use kopsrun_steps::join::JoinFindings;
use kopsrun_steps::order::NodeParts;
use kopsrun_steps::remove::RemoveFindings;
use kopsrun_steps::route::balancers::UpdateBalancers;
use std::collections::BTreeSet;

impl ReplaceOptions {
    pub(crate) fn plan_node(&self, cx: &RunContext, found: &NodeReplacement) -> NodeParts {
        let (old, new) = self.hosts();
        let was_control_plane = is_control_plane_host(&cx.site, old);
        let moves = old != new;

        let mut parts = found
            .join
            .as_ref()
            .map(JoinFindings::plan_parts)
            .unwrap_or_default();
        parts.placement = found.placement;
        if let Some(node) = &found.awaited_node {
            parts.wait_for_lease = wait_for_kubelet::plan_lease_wait(cx, node);
            parts.wait_for_unreachable = wait_for_kubelet::plan_unreachable_wait(cx, node);
        }
        parts.leave = found
            .leave
            .as_ref()
            .map(RemoveFindings::plan_part)
            .unwrap_or_default();
        if let Some(before) = &found.before {
            parts.leave = before.add_as_intent(parts.leave);
        }

        // The API server of a leaving node may stop together with its etcd member, so the hook runs
        // and the clients move before all else. For a worker, the hook is a step of `leave`.
        if was_control_plane {
            parts.before_hook =
                hooks::plan_part(&found.hooks, HookMoment::Before, cx, COMMAND, old, "");
            let balancers = moves.then(|| UpdateBalancers {
                cx: cx.clone(),
                without: Some(old.to_owned()),
                with: None,
                later: Some(new.to_owned()),
                former: BTreeSet::new(),
            });
            parts.move_clients = found
                .routes
                .move_clients()
                .ends_with(balancers.map(UpdateBalancers::step));
        }

        if was_control_plane || is_control_plane_host(&cx.site, new) {
            let balancers = UpdateBalancers {
                cx: cx.clone(),
                without: moves.then(|| old.to_owned()),
                // A host that keeps its name is not added: an undo would then remove it.
                with: moves.then(|| new.to_owned()),
                later: None,
                former: found.former.clone(),
            };
            parts.balancers = PlanPart::from_steps([balancers.step()]);
        }

        parts.keepalived = found
            .routes
            .update_keepalived()
            .followed_by(found.routes.start_keepalived(cx, new));
        let of_new_machine = HookFiles {
            machine_is_off: false,
            ..found.hooks.clone()
        };
        parts.after_hook =
            hooks::plan_part(&of_new_machine, HookMoment::After, cx, COMMAND, new, "");
        parts
    }
}
