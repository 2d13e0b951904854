//! `kopsrun add-node`: machines become nodes, and an etcd member where the inventory says so.

use crate::engine::groups::{self, is_member};
use crate::engine::hooks::{self, HookFiles, HookMoment};
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepFailure, StepsEnd};
use crate::facts::node;
use crate::ops::replace_node;
use crate::steps::join::state_before_replacement;
use crate::steps::join::{COMMAND, JoinRequest, build_steps, is_meant_as_node};
use crate::steps::lock_cluster;
use crate::steps::membership::{self, MemberFindings, MembershipRequest};
use crate::steps::order::{MemberParts, NodeParts, order_steps};
use crate::steps::route::balancers::UpdateBalancers;
use crate::steps::route::move_endpoint;
use crate::steps::{maintenance_cordon, readiness};
use kopsrun_cluster::kube::{KubeClient, Node, is_ready};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddOptions {
    /// Hosts of the inventory.
    pub nodes: Vec<String>,
    pub hooks: HookFiles,
    /// How old a proven backup may be; none: there needn't be one.
    pub backup_age: Option<Duration>,
    pub ready_timeout: readiness::ReadyTimeout,
}

pub(crate) struct AddFindings {
    node: NodeParts,
    /// None: no host is in the group `etcd`.
    member: Option<MemberFindings>,
}

impl Operation for AddOptions {
    type Facts = AddFindings;

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let Some(host) = self.nodes.iter().find(|host| is_member(&cx.site, host)) else {
            let kube = node::open(&cx.site).await?;
            lock_cluster(cx).await?;
            for host in &self.nodes {
                cx.supersede_intents(host).await;
            }
            let node = self
                .observe_nodes(cx, &kube, &kube.nodes().await?, false)
                .await?;
            return Ok(AddFindings {
                node: self.add_hooks(cx, node)?,
                member: None,
            });
        };
        if self.nodes.len() > 1 {
            return Err(StepFailure::new(format!(
                "{host} will be an etcd member, and members must be added one at a time"
            ))
            .hint(format!("add it alone first: kopsrun add-node {host}"))
            .into());
        }
        let request = MembershipRequest {
            node: host.clone(),
            adds: true,
            backup_age: self.backup_age,
            ..MembershipRequest::default()
        };
        let member = membership::observe(cx, &request).await?;
        let mut node = NodeParts::default();
        if let Some(kube) = &member.kube {
            node = self
                .observe_member_node(cx, kube, host, member.is_unconfirmed)
                .await?;
            node = self.add_hooks(cx, node)?;
        }
        Ok(AddFindings {
            node,
            member: Some(member),
        })
    }

    fn plan(&self, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        Ok(match &facts.member {
            Some(member) => {
                OperationPlan::new(&member.title, order_steps(&facts.node, &member.parts))
            }
            None => OperationPlan::new(
                format!("Add {}", self.nodes.join(", ")),
                order_steps(&facts.node, &MemberParts::default()),
            ),
        })
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        if let Some(member) = &facts.member {
            return Ok(member.report(cx, ended).await);
        }
        let done =
            OperationReport::done(format!("{}: Ready and schedulable", self.nodes.join(", ")));
        Ok(ended.into_report(cx, done, "the changes were rolled back"))
    }
}

impl AddOptions {
    /// The node of a machine that is gone is replaced, whichever command was typed. An earlier run may have deleted it.
    async fn observe_member_node(
        &self,
        cx: &RunContext,
        kube: &KubeClient,
        host: &str,
        is_unconfirmed: bool,
    ) -> Result<NodeParts, StepFailure> {
        let nodes = kube.nodes().await?;
        let now = node::find(&cx.site, &nodes, host);
        let before = state_before_replacement(cx, host, now).await?;
        let is_lost = match now.and_then(|node| node.metadata.uid.as_ref()) {
            Some(uid) if *uid == before.uid => {
                is_unconfirmed || node::lacks_node(&cx.site, host).await
            }
            _ => !before.uid.is_empty(),
        };
        if !is_lost {
            return self.observe_nodes(cx, kube, &nodes, is_unconfirmed).await;
        }
        let replacement = replace_node::ReplaceOptions {
            node: host.to_owned(),
            ready_timeout: self.ready_timeout,
            ..Default::default()
        };
        let machine = replace_node::NewMachine {
            has_member: true,
            is_unconfirmed,
        };
        replacement.observe_node(cx, kube, machine).await
    }

    async fn observe_nodes(
        &self,
        cx: &RunContext,
        kube: &KubeClient,
        all: &[Node],
        is_unconfirmed: bool,
    ) -> Result<NodeParts, StepFailure> {
        let mut parts = NodeParts::default();
        // Of an etcd member, only the member may be missing. A run that was killed may have left the node half.
        let needs_no_node = |host: &String| {
            is_member(&cx.site, host)
                && match node::find(&cx.site, all, host) {
                    Some(node) => is_ready(node) && !maintenance_cordon::is_held(node),
                    None => !is_meant_as_node(&cx.site, all, host),
                }
        };
        if !self.nodes.iter().all(needs_no_node) {
            let request = JoinRequest {
                hosts: &self.nodes,
                replaces: None,
                patience: self.ready_timeout,
                is_unconfirmed,
            };
            parts = build_steps(cx, request, all, kube).await?;
        }
        let control_plane_hosts = groups::control_plane_hosts(&cx.site);
        if let Some(plane) = self
            .nodes
            .iter()
            .find(|host| control_plane_hosts.contains(host))
        {
            let balancers = UpdateBalancers {
                cx: cx.clone(),
                without: None,
                with: Some(plane.clone()),
                later: None,
                former: BTreeSet::new(),
            };
            parts.move_clients = move_endpoint::build_steps(cx, kube, (None, Some(plane))).await?;
            parts.balancers = PlanPart::from_steps([balancers.step()]);
        }
        Ok(parts)
    }

    fn add_hooks(&self, cx: &RunContext, mut parts: NodeParts) -> Result<NodeParts, StepFailure> {
        for host in &self.nodes {
            let hook = |moment| hooks::step(&self.hooks, moment, cx, (COMMAND, host));
            parts.before_hook =
                PlanPart::from_steps(hook(HookMoment::Before)?).followed_by(parts.before_hook);
            parts.after_hook = parts.after_hook.ends_with(hook(HookMoment::After)?);
        }
        Ok(parts)
    }
}
