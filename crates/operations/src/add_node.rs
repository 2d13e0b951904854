//! `kopsrun add-node`: joins machines as nodes, and as etcd members if the inventory says so.

use crate::Operation;
use crate::replace_node::{NewMachine, NodeReplacement, ReplaceOptions};
use kopsrun_cluster::kube::is_ready;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::node;
use kopsrun_state::{ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::{self, is_member};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::hooks::{self, HookFiles, HookMoment};
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{OperationError, OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_steps::join::state_before_replacement;
use kopsrun_steps::join::{self, COMMAND, JoinFindings, JoinRequest, is_meant_as_node};
use kopsrun_steps::lock_cluster;
use kopsrun_steps::membership::{self, MemberFindings, MembershipRequest};
use kopsrun_steps::order::{MemberParts, NodeParts, order_steps};
use kopsrun_steps::outcome;
use kopsrun_steps::route::balancers::UpdateBalancers;
use kopsrun_steps::route::{self, RouteFindings};
use kopsrun_steps::{maintenance_cordon, readiness};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Options of `add-node`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddOptions {
    /// The inventory hosts to add.
    pub nodes: Vec<String>,
    pub hooks: HookFiles,
    /// The maximum age of the latest verified backup, or `None` if no backup is required.
    pub backup_age: Option<Duration>,
    pub ready_timeout: readiness::ReadyTimeout,
    /// The replacement that this run is the first half of. The new node inherits from its old one.
    #[serde(skip)]
    pub replacement: Option<ReplaceOptions>,
}

pub(crate) struct AddFindings {
    /// The findings for the nodes, or `None` if Kubernetes is not installed or is unreachable.
    nodes: Option<NewNodes>,
    /// The findings for the etcd member, or `None` if no host to add is in the group `etcd`.
    member: Option<MemberFindings>,
    /// The hooks of each host to add, in the order of the options.
    hooks: Vec<HookFiles>,
}

enum NewNodes {
    /// The hosts join as new nodes. The `JoinFindings` are `None` if only the etcd member is
    /// missing.
    Join(Option<JoinFindings>, RouteFindings),
    Replace(Box<(ReplaceOptions, NodeReplacement)>),
}

impl AddOptions {
    /// Returns the options of the runs that add these nodes, in order. Each etcd member has its own
    /// run, because its plan depends on the members before it. The other nodes share the first run,
    /// so that a mistyped name is refused before any change.
    pub fn split_into_runs(&self, site: &ClusterSite) -> Vec<Self> {
        let (members, others): (Vec<_>, Vec<_>) = self
            .nodes
            .iter()
            .cloned()
            .partition(|host| is_member(site, host));

        let mut runs = Vec::new();
        if !others.is_empty() {
            runs.push(others);
        }
        runs.extend(members.into_iter().map(|host| vec![host]));

        runs.into_iter()
            .map(|nodes| Self {
                nodes,
                ..self.clone()
            })
            .collect()
    }
}

impl Operation for AddOptions {
    type Facts = AddFindings;

    /// Refuses a new machine at a dead node's address: it would take over the old node and its
    /// pods, with no report of lost volumes. For an etcd member, `add-node` plans the replacement
    /// itself.
    fn refuses_new_machines(&self, cx: &RunContext) -> bool {
        !self.nodes.iter().any(|host| is_member(&cx.site, host))
    }

    fn list_hosts(&self) -> Option<Vec<String>> {
        Some(self.nodes.clone())
    }

    fn list_new_machines(&self, _: &RunContext) -> Vec<String> {
        self.nodes.clone()
    }

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        match self.find_member(cx) {
            // `decide` refuses this, so there is nothing to lock.
            Some(_) if self.nodes.len() > 1 => Ok(()),
            Some(host) => membership::prepare(cx, &self.build_member_request(host)).await,
            None => {
                // Without Kubernetes there is nothing to lock or to plan.
                cx.kube().await?;
                lock_cluster(cx).await?;
                for host in &self.nodes {
                    cx.supersede_intents(host).await;
                }
                Ok(())
            }
        }
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        let check_hooks = |host: &String| {
            let hooks = self
                .hooks
                .with_inventory(&[HookMoment::After], &cx.site, host)?;
            state.check_hooks(&hooks, COMMAND, host).map(|()| hooks)
        };
        let hooks = collect_all(self.nodes.iter().map(check_hooks));
        let facts = match self.find_member(cx) {
            Some(host) => self.decide_with_member(cx, host, state),
            None => self
                .decide_nodes(cx, false, state)
                .map(|nodes| AddFindings {
                    nodes: Some(nodes),
                    member: None,
                    hooks: Vec::new(),
                }),
        };

        PlanChecks::default().and(&hooks).and(&facts).finish()?;
        Ok(AddFindings {
            hooks: hooks?,
            ..facts?
        })
    }

    fn plan(&self, cx: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let nodes = facts
            .nodes
            .as_ref()
            .map(|found| self.plan_nodes(cx, found, &facts.hooks));
        let (title, member) = match &facts.member {
            Some(member) => (member.title.clone(), member.plan_parts()),
            None => (
                format!("Add {}", self.nodes.join(", ")),
                MemberParts::default(),
            ),
        };
        let part = order_steps(&nodes.unwrap_or_default(), &member);
        Ok(OperationPlan::new(title, part.with_time(3)))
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
        let mut done = OperationReport::done("");
        if ended.is_done() {
            let subject = format!("{}:", self.nodes.join(", "));
            done = outcome::report_joined(&cx.site, &self.nodes, &subject).await;
        }
        Ok(ended.into_report(
            cx,
            done,
            "no node was changed; new machines keep what was installed",
        ))
    }
}

impl AddOptions {
    /// Returns the first of the hosts to add that is in the group `etcd`.
    fn find_member(&self, cx: &RunContext) -> Option<&String> {
        self.nodes.iter().find(|host| is_member(&cx.site, host))
    }

    fn build_member_request(&self, host: &str) -> MembershipRequest {
        let replacement = self.replacement.as_ref();
        MembershipRequest {
            node: host.to_owned(),
            adds: true,
            discard_data: replacement.is_some_and(|options| options.discard_data),
            backup_age: self.backup_age,
            ..MembershipRequest::default()
        }
    }

    fn decide_with_member(
        &self,
        cx: &RunContext,
        host: &str,
        state: &ClusterState,
    ) -> PlanResult<AddFindings> {
        if self.nodes.len() > 1 {
            return Err(OperationError::new(format!(
                "{host} will be an etcd member, and members must be added one at a time"
            ))
            .hint(suggest_command("add it alone first", "kopsrun add-node").value(&host))
            .into());
        }

        let member = membership::decide(cx, &self.build_member_request(host), state)?;
        let mut nodes = None;
        if member.has_kubernetes {
            nodes = Some(self.decide_member_node(cx, host, member.new_key.is_some(), state)?);
        }
        Ok(AddFindings {
            nodes,
            member: Some(member),
            hooks: Vec::new(),
        })
    }

    /// Decides about the node of an etcd member's host. A node whose machine is gone is replaced, as
    /// with `replace-node`. An earlier run may already have deleted that node.
    fn decide_member_node(
        &self,
        cx: &RunContext,
        host: &str,
        is_unconfirmed: bool,
        state: &ClusterState,
    ) -> PlanResult<NewNodes> {
        let now = node::find(&cx.site, state.nodes()?, host);
        let before = state_before_replacement(host, host, now, state)?;
        let is_lost = match now.and_then(|node| node.metadata.uid.as_ref()) {
            Some(uid) if *uid == before.uid => {
                is_unconfirmed || state.lacks_node(&cx.site, host)?
            }
            _ => !before.uid.is_empty(),
        };

        if !is_lost {
            return self.decide_nodes(cx, is_unconfirmed, state);
        }

        let replacement = ReplaceOptions {
            node: host.to_owned(),
            ready_timeout: self.ready_timeout,
            ..Default::default()
        };
        let machine = NewMachine {
            has_member: true,
            is_unconfirmed,
        };
        let mut found = replacement.decide_node(cx, machine, state)?;
        // `plan_nodes` adds the hooks of a new node.
        found.hooks = HookFiles::default();
        Ok(NewNodes::Replace(Box::new((replacement, found))))
    }

    fn decide_nodes(
        &self,
        cx: &RunContext,
        is_unconfirmed: bool,
        state: &ClusterState,
    ) -> PlanResult<NewNodes> {
        let all = state.nodes()?;
        let mut joining = None;
        // The host of an etcd member may lack only the member. But a killed run may have left its
        // node half joined.
        let needs_no_node = |host: &String| {
            is_member(&cx.site, host)
                && match node::find(&cx.site, all, host) {
                    Some(node) => is_ready(node) && !maintenance_cordon::is_held(node),
                    None => !is_meant_as_node(&cx.site, all, host),
                }
        };

        if !self.nodes.iter().all(needs_no_node) {
            let mut before = None;
            if let Some((old, new)) = self.replacement.as_ref().map(ReplaceOptions::hosts) {
                let now = node::find(&cx.site, all, old);
                before = Some(state_before_replacement(old, new, now, state)?);
            }
            let request = JoinRequest {
                hosts: &self.nodes,
                replaces: before.as_ref(),
                version: None,
                patience: self.ready_timeout,
                is_unconfirmed,
                has_hook: self.hooks.before.is_some(),
            };
            joining = Some(join::decide(cx, request, state)?);
        }

        // This reads all hosts, and waits for those that are down. So it follows the other refusals.
        let routes = match self.find_control_plane(cx) {
            Some(host) => route::decide(cx, None, Some(host), state)?,
            None => RouteFindings::default(),
        };
        Ok(NewNodes::Join(joining, routes))
    }

    /// Returns the first of the hosts to add that is a control-plane host.
    fn find_control_plane(&self, cx: &RunContext) -> Option<&String> {
        let control_plane_hosts = groups::control_plane_hosts(&cx.site);
        self.nodes
            .iter()
            .find(|host| control_plane_hosts.contains(host))
    }

    fn plan_nodes(&self, cx: &RunContext, found: &NewNodes, all_hooks: &[HookFiles]) -> NodeParts {
        let mut parts = match found {
            NewNodes::Replace(replacement) => replacement.0.plan_node(cx, &replacement.1),
            NewNodes::Join(joining, routes) => {
                let balancers = self.find_control_plane(cx).map(|host| UpdateBalancers {
                    cx: cx.clone(),
                    without: None,
                    with: Some(host.clone()),
                    later: None,
                    former: BTreeSet::new(),
                });
                NodeParts {
                    move_clients: routes.move_clients(),
                    keepalived: routes.update_keepalived().followed_by(
                        self.find_control_plane(cx)
                            .map(|host| routes.start_keepalived(cx, host))
                            .unwrap_or_default(),
                    ),
                    balancers: PlanPart::from_steps(balancers.map(UpdateBalancers::step)),
                    ..joining
                        .as_ref()
                        .map(JoinFindings::plan_parts)
                        .unwrap_or_default()
                }
            }
        };

        for (index, (host, files)) in self.nodes.iter().zip(all_hooks).enumerate() {
            let suffix = if index == 0 {
                String::new()
            } else {
                format!("-{host}")
            };
            let [before, after] = HookMoment::BOTH
                .map(|moment| hooks::plan_part(files, moment, cx, COMMAND, host, &suffix));
            parts.before_hook = before.followed_by(parts.before_hook);
            parts.after_hook = parts.after_hook.followed_by(after);
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::draw_operation;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::{TestCluster, assert_plan};

    fn add(hosts: &[&str]) -> AddOptions {
        AddOptions {
            nodes: hosts.iter().map(ToString::to_string).collect(),
            ..AddOptions::default()
        }
    }

    #[test]
    fn one_worker_joins_before_the_others() {
        let cluster = TestCluster::new();
        let hosts = ["node4", "node6", "node7"];
        let joining = JoinFindings::for_test(&cluster, &hosts, false);
        let facts = AddFindings {
            nodes: Some(NewNodes::Join(Some(joining), RouteFindings::default())),
            member: None,
            hooks: Vec::new(),
        };
        assert_plan(
            "add-workers",
            &draw_operation(&cluster, &add(&hosts), &facts),
        );
    }

    /// A record in which one step has started twice can't be resumed.
    #[test]
    fn the_hooks_of_two_nodes_are_two_steps() {
        let cluster = TestCluster::new();
        let files = HookFiles {
            after: Some("/after.yml".into()),
            ..HookFiles::default()
        };
        let found = NewNodes::Join(None, RouteFindings::default());

        let parts =
            add(&["node6", "node7"]).plan_nodes(&cluster.cx, &found, &[files.clone(), files]);

        let ids: Vec<_> = parts
            .after_hook
            .planned
            .iter()
            .map(|step| &step.id)
            .collect();
        assert_eq!(ids, ["after-node", "after-node-node7"]);
    }

    #[test]
    fn kubelet_starts_before_the_member_that_it_runs() {
        let cluster = TestCluster::new();
        let joining = JoinFindings::for_test(&cluster, &["node3"], true);
        let request = MembershipRequest {
            node: "node3".to_owned(),
            adds: true,
            ..MembershipRequest::default()
        };
        let facts = AddFindings {
            nodes: Some(NewNodes::Join(Some(joining), RouteFindings::default())),
            member: Some(MemberFindings::for_test(&cluster, &request, "++")),
            hooks: Vec::new(),
        };
        assert_plan(
            "add-control-plane",
            &draw_operation(&cluster, &add(&["node3"]), &facts),
        );
    }

    #[test]
    fn a_member_is_not_added_together_with_other_hosts() {
        let cluster = TestCluster::new();
        let options = add(&["node4", "node3"]);

        let text = PlantedState::new(&cluster.cx)
            .refusal(|state| options.decide(&cluster.cx, state).map(drop));

        assert!(
            text.contains("node3 will be an etcd member, and members must be added one at a time"),
            "{text}"
        );
    }
}
