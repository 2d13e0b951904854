//! The old node, the machine that takes its place, and who uses its API server. Changes nothing.

use super::{COMMAND, NewMachine, NodeReplacement, ReplaceOptions, is_plane_host};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::hooks::HookFiles;
use crate::engine::{RunContext, StepFailure};
use crate::facts::addresses;
use crate::facts::api_route::endpoint_change::LeavingPlane;
use crate::facts::node::{self, own_machine};
use crate::steps::join::ReplacedNode;
use crate::steps::order::NodePlacement;
use crate::steps::{join, remove, route};
use kopsrun_cluster::kube::{KubeClient, Node, is_ready, is_unreachable};
use kopsrun_journal::EventSink;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long Kubernetes may take to notice that a kubelet is gone.
const SILENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(500);

impl ReplaceOptions {
    pub(crate) async fn observe_node(
        &self,
        cx: &RunContext,
        kube: &KubeClient,
        machine: NewMachine,
    ) -> Result<NodeReplacement, StepFailure> {
        let (old, new) = self.hosts();
        let all = addresses::list_nodes(&cx.site, kube).await?;
        let before =
            join::state_before_replacement(cx, kube, (old, new), node::find(&cx.site, &all, old))
                .await?;
        // Else the new node would join, and the old one would stay with its pods.
        if before.uid.is_empty() {
            node::require_absent(&cx.site, &all, old)?;
        }
        let is_plane = is_plane_host(&cx.site, old);
        let mut former = BTreeSet::new();
        if is_plane && old == new {
            former = before.former_addresses(cx).await;
        }
        let observe = observe_machines(cx, self, machine, kube, (all, before, &former));
        let mut found = Box::pin(observe).await?;
        self.hooks.check(cx, COMMAND, new)?;
        if is_plane {
            found.is_old_machine_off =
                self.hooks.before.is_some() && cx.site.host(old).await.is_err();
            let moves = old != new || !former.is_empty();
            let leaving = moves.then_some(LeavingPlane {
                host: old,
                former: &former,
            });
            found.routes = route::observe(cx, kube, (leaving, moves.then_some(new))).await?;
        }
        Ok(NodeReplacement { former, ..found })
    }
}

/// Whether the old node may leave and the new one may join. `former`: addresses that the node had, and its new machine lacks.
async fn observe_machines(
    cx: &RunContext,
    options: &ReplaceOptions,
    machine: NewMachine,
    kube: &KubeClient,
    (mut all, before, former): (Vec<Node>, ReplacedNode, &BTreeSet<String>),
) -> Result<NodeReplacement, StepFailure> {
    let (member, is_unconfirmed) = (machine.has_member, machine.is_unconfirmed);
    let now = node::find(&cx.site, &all, &options.node).cloned();
    let now = now.as_ref();
    let is_meant = |host| join::is_meant_as_node(&cx.site, &all, host);
    if member
        && before.uid.is_empty()
        && !is_meant(&options.node)
        && !is_meant(options.target_host())
    {
        return Ok(NodeReplacement::default());
    }
    // An earlier run may have brought the new one in already.
    let old = now.filter(|node| node.metadata.uid.as_deref() == Some(before.uid.as_str()));
    let target = options.target_host().to_owned();
    let leaving = remove::RemoveOptions {
        node: options.node.clone(),
        goal: remove::RemoveGoal::Remove,
        drain: options.drain.clone(),
        fenced: options.fenced,
        despite_others: options.despite_others,
        hooks: HookFiles {
            before: options
                .hooks
                .before
                .clone()
                .filter(|_| !is_plane_host(&cx.site, &options.node)),
            ..HookFiles::default()
        },
        abandon_volumes: options.abandon_volumes,
        replaced: true,
        successor: Some(target.clone()).filter(|new| *new != options.node),
        machine_is_new: is_unconfirmed && target == options.node,
        ..remove::RemoveOptions::default()
    };
    let request = join::JoinRequest {
        hosts: std::slice::from_ref(&target),
        replaces: Some(&before),
        patience: options.ready_timeout,
        is_unconfirmed,
    };
    // An earlier run was killed after it had deleted the node: what is left on its machine still goes.
    let unfinished = now.is_none()
        && !before.uid.is_empty()
        && (target != options.node || options.in_place && !member);
    let leaves = old.is_some() || unfinished && cx.site.host(&options.node).await.is_ok();
    let observe_leave = async |nodes: &[Node]| {
        if leaves {
            remove::observe(cx, &leaving, kube, nodes).await.map(Some)
        } else {
            Ok(None)
        }
    };
    if target != options.node {
        return Ok(NodeReplacement {
            join: Some(join::observe(cx, request, &all, kube).await?),
            leave: observe_leave(&all).await?,
            before: Some(before.clone()),
            ..NodeReplacement::default()
        });
    }
    let same = match old {
        Some(old) if !is_unconfirmed => is_the_same(&cx.site, options, old, &all).await?,
        _ => false,
    };
    if let Some(address) = former.first().filter(|_| same) {
        let node = &options.node;
        return Err(StepFailure::new(format!(
            "the control plane on {node} is configured for {address}, but the machine no longer has that address"
        ))
        .hint(format!("assign {address} to the machine again, or reinstall its operating system and then run: kopsrun replace-node {node} --accept-new-host-key {node}")));
    }
    // Its kubelet runs the member, or stands beside it: to begin anew with it would end the new member.
    if same && member {
        return Ok(NodeReplacement::default());
    }
    let mut joining = None;
    if let Some(old) = old {
        if same && is_ready(old) && !options.in_place {
            let node = &options.node;
            return Err(StepFailure::new(format!(
                "{node} is healthy (Ready); nothing was changed"
            ))
            .hint(format!(
                "to replace it with another machine: kopsrun replace-node {node} --with NEWNODE"
            ))
            .hint(format!(
                "to rebuild it on the same machine: kopsrun replace-node {node} --in-place"
            )));
        }
        if !same && !is_unreachable(old) && !is_unconfirmed {
            // The new machine is judged as if the wait were over, so that a refusal comes at once.
            forget_conditions(&mut all, node::name(old));
            joining = Some(join::observe(cx, request, &all, kube).await?);
            wait_until_unreachable(cx, kube, node::name(old)).await?;
            all = kube.nodes().await?;
        }
    }
    let leave = observe_leave(&all).await?;
    let joining = match joining {
        Some(joining) => joining,
        None => join::observe(cx, request, &all, kube).await?,
    };
    let placement = if same || options.in_place {
        NodePlacement::SameMachine
    } else {
        NodePlacement::NewMachine
    };
    Ok(NodeReplacement {
        placement,
        join: Some(joining),
        leave,
        before: Some(before.clone()),
        ..NodeReplacement::default()
    })
}

/// In our copy of the list, the node no longer counts as Ready.
fn forget_conditions(nodes: &mut [Node], name: &str) {
    let named = nodes.iter_mut().filter(|one| node::name(one) == name);
    for status in named.filter_map(|one| one.status.as_mut()) {
        status.conditions = None;
    }
}

/// The node is on the machine that stands at its address now. Without any machine there, nothing can take the node's place.
async fn is_the_same(
    site: &ClusterSite,
    options: &ReplaceOptions,
    old: &Node,
    all: &[Node],
) -> Result<bool, StepFailure> {
    match site.host(&options.node).await {
        Ok(machine) => {
            // As a new machine it would look like a clone, and the advice for that would reset a healthy node.
            own_machine::refuse_other_node(old, all, &machine).await?;
            node::runs_on_machine(old, &machine).await
        }
        Err(why) if is_ready(old) => Err(why.into()),
        Err(why) => {
            let (node, why) = (&options.node, StepFailure::from(why));
            let mut failure = StepFailure::new(format!(
                "{node} has no machine that could replace it: {why}"
            ));
            failure.hints = why.hints;
            let (first, fenced) = if crate::facts::fence::has_device(site, node) {
                ("have it powered off", "")
            } else {
                ("power it off", " --fenced")
            };
            Err(failure
                .hint(format!("start a new machine at its address, then: kopsrun replace-node {node} --accept-new-host-key {node}"))
                .hint(format!("or {first}, and use another host: kopsrun replace-node {node} --with NEWNODE{fenced}"))
                .hint(format!("or {first}, and do without it: kopsrun remove-node {node}{fenced}")))
        }
    }
}

/// Another machine stands at the address of the node, whose kubelet spoke a moment ago: Kubernetes takes 40 s to notice that it is gone.
async fn wait_until_unreachable(
    cx: &RunContext,
    kube: &KubeClient,
    node: &str,
) -> Result<(), StepFailure> {
    cx.inform(None, format!("the old kubelet of {node} reported recently: waiting until Kubernetes marks it unreachable"));
    let look = async || {
        let now = kube.node(node).await?;
        Ok(if now.as_ref().is_none_or(is_unreachable) {
            Ok(())
        } else {
            Err(format!(
                "the kubelet of {node} still reports to the cluster, but not from the machine at its address"
            ))
        })
    };
    let late = |why| {
        StepFailure::new(why)
            .hint("the old machine is running at another address: power it off first")
    };
    cx.wait()
        .until(
            "the old node to become unreachable",
            (PAUSE, SILENCE),
            look,
            late,
        )
        .await
}
