//! Collects facts about the old node, the machine that replaces it, and the clients of its API
//! server. This module changes nothing.

use super::{COMMAND, NewMachine, NodeReplacement, ReplaceOptions, is_control_plane_host};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::hooks::HookFiles;
use crate::engine::{RunContext, StepFailure};
use crate::facts::addresses;
use crate::facts::api_route::endpoint_change::LeavingControlPlane;
use crate::facts::node::{self, own_machine};
use crate::state::StateReader;
use crate::steps::join::ReplacedNode;
use crate::steps::order::NodePlacement;
use crate::steps::{join, remove, route};
use kopsrun_cluster::kube::{KubeClient, Node, is_ready, is_unreachable};
use kopsrun_journal::EventSink;
use std::collections::BTreeSet;
use std::time::Duration;

/// The time limit for Kubernetes to notice that a kubelet is gone.
const NOT_READY_LIMIT: Duration = Duration::from_secs(120);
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
            join::state_before_replacement(cx, kube, old, new, node::find(&cx.site, &all, old))
                .await?;
        // If no node was matched, make sure that there is none. Otherwise the new node would join,
        // and the old one would stay with its pods.
        if before.uid.is_empty() {
            node::require_absent(&cx.site, &all, old)?;
        }

        let is_control_plane = is_control_plane_host(&cx.site, old);
        let mut former = BTreeSet::new();
        if is_control_plane && old == new {
            former = before.former_addresses(cx).await;
        }
        let observe = observe_machines(cx, self, machine, kube, all, before, &former);
        let mut found = Box::pin(observe).await?;
        self.hooks.check(cx, COMMAND, new)?;

        if is_control_plane {
            found.is_old_machine_off =
                self.hooks.before.is_some() && cx.site.host(old).await.is_err();
            let moves = old != new || !former.is_empty();
            let leaving = moves.then_some(LeavingControlPlane {
                host: old,
                former: &former,
            });
            found.routes = route::observe(cx, kube, leaving, moves.then_some(new)).await?;
        }
        Ok(NodeReplacement { former, ..found })
    }
}

/// Checks that the old node may leave and the new one may join. `former` are the addresses that the
/// node had and its new machine lacks.
async fn observe_machines(
    cx: &RunContext,
    options: &ReplaceOptions,
    machine: NewMachine,
    kube: &KubeClient,
    mut all: Vec<Node>,
    before: ReplacedNode,
    former: &BTreeSet<String>,
) -> Result<NodeReplacement, StepFailure> {
    let member = machine.has_member;
    let is_unconfirmed = machine.is_unconfirmed;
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

    // An earlier run may already have joined the new node under the same name.
    let old = now.filter(|node| node.metadata.uid.as_deref() == Some(before.uid.as_str()));
    let target = options.target_host().to_owned();
    let leaving = build_remove_options(&cx.site, options, is_unconfirmed);
    let request = join::JoinRequest {
        hosts: std::slice::from_ref(&target),
        replaces: Some(&before),
        patience: options.ready_timeout,
        is_unconfirmed,
    };

    // If an earlier run was killed after it deleted the node, its machine must still be cleaned up.
    let unfinished = now.is_none()
        && !before.uid.is_empty()
        && (target != options.node || options.in_place && !member);
    let leaves = old.is_some() || unfinished && cx.site.host(&options.node).await.is_ok();
    let observe_leave = async |nodes: &[Node]| {
        if leaves {
            let cx = cx.with_kube(kube);
            let reader = StateReader::new(&cx).with_nodes(nodes);
            remove::observe(&reader, &leaving).await.map(Some)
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
    if same && let Some(address) = former.first() {
        let node = &options.node;
        return Err(StepFailure::new(format!(
            "the control plane on {node} is configured for {address}, but the machine no longer has that address"
        ))
        .hint(format!("assign {address} to the machine again, or reinstall its operating system and then run: kopsrun replace-node {node} --accept-new-host-key {node}")));
    }
    // Keep the node: resetting its kubelet would stop the new etcd member.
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
            // Check the new machine as if the wait were over, so that a refusal comes at once.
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

/// Builds the options with which the old node is removed.
fn build_remove_options(
    site: &ClusterSite,
    options: &ReplaceOptions,
    is_unconfirmed: bool,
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
        ..remove::RemoveOptions::default()
    }
}

/// Removes the conditions of a node from the local list, so that it no longer counts as Ready.
fn forget_conditions(nodes: &mut [Node], name: &str) {
    let named = nodes.iter_mut().filter(|entry| node::name(entry) == name);
    for status in named.filter_map(|entry| entry.status.as_mut()) {
        status.conditions = None;
    }
}

/// Returns true if the old node runs on the machine that is at its address now. Fails if no machine
/// is reachable there, because nothing could then replace the node.
async fn is_the_same(
    site: &ClusterSite,
    options: &ReplaceOptions,
    old: &Node,
    all: &[Node],
) -> Result<bool, StepFailure> {
    match site.host(&options.node).await {
        Ok(machine) => {
            // Refuse a machine that runs another node. As a new machine it would seem to be a
            // clone, and the advice for a clone would reset a healthy node.
            own_machine::refuse_other_node(old, all, &machine).await?;
            node::runs_on_machine(old, &machine).await
        }
        Err(why) if is_ready(old) => Err(why.into()),
        Err(why) => {
            let node = &options.node;
            let why = StepFailure::from(why);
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

/// Waits until Kubernetes marks the old node as unreachable, which takes about 40 s. This is needed
/// if another machine is at the node's address, but the old kubelet reported a moment ago.
async fn wait_until_unreachable(
    cx: &RunContext,
    kube: &KubeClient,
    node: &str,
) -> Result<(), StepFailure> {
    cx.inform(None, format!("the old kubelet of {node} reported recently: waiting until Kubernetes marks it unreachable"));

    let probe = async || {
        let now = kube.node(node).await?;
        Ok(if now.as_ref().is_none_or(is_unreachable) {
            Ok(())
        } else {
            Err(format!(
                "the kubelet of {node} still reports to the cluster, but not from the machine at its address"
            ))
        })
    };
    let on_timeout = |why| {
        StepFailure::new(why)
            .hint("the old machine is running at another address: power it off first")
    };

    cx.wait()
        .until(
            "the old node to become unreachable",
            PAUSE,
            NOT_READY_LIMIT,
            probe,
            on_timeout,
        )
        .await
}
