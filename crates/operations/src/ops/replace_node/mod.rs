//! Replace a node: the steps of `remove-node` for the old one and those of `add-node` for the new one, in the order of `steps::order`.
//! Where the host is an etcd member, they surround the steps of `steps::membership`.

mod collect_facts;
mod plan;
#[cfg(test)]
mod whole_plan_tests;

use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups::{self, is_member};
use crate::engine::hooks::HookFiles;
use crate::engine::intents;
use crate::engine::playbook_path;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanEffects, RunContext, StepFailure, StepsEnd};
use crate::facts::node;
use crate::steps::lock_cluster_for_intents;
use crate::steps::membership::{self, MemberFindings, MembershipRequest};
use crate::steps::order::{MemberParts, NodePlacement, order_steps};
use crate::steps::outcome;
use crate::steps::{drain, host_key, join, readiness, remove, remove_keys, route};
use jiff::{SignedDuration, Timestamp};
use kopsrun_journal::{RunEnd, RunState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The verb, as runs record it.
pub const COMMAND: &str = intents::REPLACE_NODE;

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplaceOptions {
    /// Inventory name of the node whose member is replaced.
    pub node: String,
    /// The inventory name of another node that takes its place.
    pub with: Option<String>,
    pub in_place: bool,
    pub discard_data: bool,
    /// The machine's new host key was confirmed on the command line.
    pub accept_new_host_key: bool,
    /// The fingerprint of the only host key that the new machine may present.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_key: Option<String>,
    pub drain: drain::DrainSettings,
    pub hooks: HookFiles,
    /// How old a proven backup may be; none: there needn't be one.
    pub backup_age: Option<Duration>,
    pub ready_timeout: readiness::ReadyTimeout,
    /// The operator confirms that the unreachable old machine is powered off.
    pub fenced: bool,
    /// Others may be at work on the nodes.
    pub despite_others: bool,
    /// Volumes that have their data on the old machine are given up.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub abandon_volumes: bool,
}

impl ReplaceOptions {
    /// Where the new member will live.
    pub fn target_host(&self) -> &str {
        self.with.as_deref().unwrap_or(&self.node)
    }

    fn hosts(&self) -> (&str, &str) {
        (&self.node, self.target_host())
    }

    /// Also for a run that finds the old node gone, or that changes only the etcd member.
    fn list_effects(&self, site: &ClusterSite) -> PlanEffects {
        let (old, new) = self.hosts();
        PlanEffects {
            retired_hosts: Vec::from_iter((old != new).then(|| old.to_owned())),
            new_planes: Vec::from_iter(
                (old != new && is_plane_host(site, old)).then(|| new.to_owned()),
            ),
            ..PlanEffects::default()
        }
    }

    /// The old machine leaves for good, and can be reached.
    fn retires_machine(&self, facts: &ReplaceFindings) -> bool {
        let (old, new) = self.hosts();
        let leave = facts.node.as_ref().and_then(|found| found.leave.as_ref());
        old != new
            && match leave {
                Some(leave) => leave.has_machine(),
                None => facts
                    .member
                    .as_ref()
                    .is_some_and(|member| member.leaves_etcd_host),
            }
    }

    fn key_consent(&self) -> host_key::KeyConsent {
        match &self.host_key {
            Some(fingerprint) => host_key::KeyConsent::Fingerprint(fingerprint.clone()),
            None if self.accept_new_host_key => host_key::KeyConsent::AnyKey,
            None => host_key::KeyConsent::None,
        }
    }
}

/// `etcd status` shows the names of members, which kubespray doesn't take from their hosts.
fn describe_unknown_host(site: &ClusterSite, name: &str) -> StepFailure {
    let failure = StepFailure::new(format!("{name} is not in the inventory"))
        .suggest(name, &site.inventory.hosts());
    if !failure.hints.is_empty() {
        return failure;
    }
    failure
        .hint("name a host, not an etcd member; to see the host of a dead member: kopsrun doctor")
        .hint("a new host must be in the inventory, in the groups of the old one")
}

fn is_plane_host(site: &ClusterSite, host: &str) -> bool {
    groups::control_plane_hosts(site)
        .iter()
        .any(|plane| plane == host)
}

pub(crate) struct ReplaceFindings {
    /// None: there is no Kubernetes, or it doesn't answer.
    node: Option<NodeReplacement>,
    /// Where the old or the new host is in the group `etcd`.
    member: Option<MemberFindings>,
    /// Otherwise: a host key that has to be confirmed.
    new_key: Option<host_key::UnconfirmedKey>,
}

/// What was found about the Kubernetes node. Without `join` it stays as it is, and only the host's etcd member is replaced.
#[derive(Default)]
pub(crate) struct NodeReplacement {
    placement: NodePlacement,
    before: Option<join::ReplacedNode>,
    /// None: an earlier run has removed the old node.
    leave: Option<remove::RemoveFindings>,
    join: Option<join::JoinFindings>,
    routes: route::RouteFindings,
    /// Of a control-plane node that keeps its name: the addresses that its new machine doesn't have.
    former: BTreeSet<String>,
    is_old_machine_off: bool,
}

impl Operation for ReplaceOptions {
    type Facts = ReplaceFindings;

    fn list_hosts(&self) -> Option<Vec<String>> {
        Some(self.with.iter().chain([&self.node]).cloned().collect())
    }

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let observed = self.observe_hosts(cx).await;
        observed.map_err(|stop| stop.hint_refusal(|| replaced_lately(cx, self)))
    }

    fn plan(&self, cx: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let node = facts.node.as_ref().map(|found| self.plan_node(cx, found));
        let mut node = node.unwrap_or_default();
        node.leave = node.leave.with_effects(self.list_effects(&cx.site));
        let remove_keys = self
            .retires_machine(facts)
            .then(|| remove_keys::step(cx, &self.node));
        let title = match self.hosts() {
            (old, new) if old == new => format!("Replace {old}"),
            (old, new) => format!("Replace {old} with {new}"),
        };
        if let Some(member) = &facts.member {
            let has_node = facts
                .node
                .as_ref()
                .is_some_and(|found| found.join.is_some());
            let title = if has_node {
                format!("{title}, and its etcd member")
            } else {
                member.title.clone()
            };
            return Ok(OperationPlan::new(
                title,
                order_steps(&node, &member.plan_parts()).ends_with(remove_keys),
            ));
        }
        let key = facts
            .new_key
            .as_ref()
            .map(host_key::UnconfirmedKey::plan_part);
        let no_member = MemberParts {
            opening: key.unwrap_or_default(),
            ..MemberParts::default()
        };
        let mut part = order_steps(&node, &no_member).ends_with(remove_keys);
        if playbook_path::is_edited(&cx.site, &cx.run, "replace-node.yml")? {
            part.notes.push("your replace-node.yml doesn't run here: it is for etcd members; nodes use remove-node.yml and add-node.yml".to_owned());
        }
        Ok(OperationPlan::new(title, part))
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
        let (old, new) = self.hosts();
        let mut done = OperationReport::done("");
        if ended.is_done() {
            node::forget_facts(cx, new);
            done = outcome::report_joined(&cx.site, &[new.to_owned()], &format!("{new} is")).await;
        }
        Ok(ended.into_report(
            cx,
            done,
            &format!(
                "the changes to {old} were rolled back; the new machine keeps what was installed"
            ),
        ))
    }
}

/// For who lost sight of the run that did it, and begins it again.
fn replaced_lately(cx: &RunContext, options: &ReplaceOptions) -> Option<String> {
    let now = Timestamp::now();
    let tries = cx.list_tries(&[COMMAND], now - SignedDuration::from_hours(24));
    let run = tries.ok()?.into_iter().find(|run| {
        run.state == RunState::Ended(RunEnd::Done)
            && now.duration_since(run.last) < SignedDuration::from_hours(1)
            && run.meta.options["node"] == options.node
            && !run.meta.only_plans()
    })?;
    let ago = now.duration_since(run.last).as_mins();
    let (node, id) = (&options.node, &run.meta.id);
    Some(format!(
        "{node} was replaced {ago} min ago: kopsrun runs show {id}"
    ))
}

/// What is known of the machine that takes the node's place.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewMachine {
    /// It gets an etcd member too, so a healthy node is no reason to refuse.
    pub(crate) has_member: bool,
    /// Its host key is not confirmed, so it can't be inspected: only a plan is shown.
    pub(crate) is_unconfirmed: bool,
}

impl ReplaceOptions {
    async fn observe_hosts(&self, cx: &RunContext) -> Result<ReplaceFindings, OperationStop> {
        let (old, new) = self.hosts();

        if !is_member(&cx.site, old)
            && !is_member(&cx.site, new)
            && let Some(kube) = node::open_if_there(&cx.site).await?
        {
            if !cx.site.inventory.has_host(new) {
                return Err(describe_unknown_host(&cx.site, new).into());
            }
            let (_, key) = host_key::enter(cx, new, &self.key_consent()).await?;
            lock_cluster_for_intents(cx).await?;
            let machine = NewMachine {
                has_member: false,
                is_unconfirmed: key.is_some(),
            };
            return Ok(ReplaceFindings {
                node: Some(self.observe_node(cx, &kube, machine).await?),
                member: None,
                new_key: key,
            });
        }
        let request = MembershipRequest {
            node: self.node.clone(),
            with: self.with.clone().filter(|with| with != old),
            adds: false,
            in_place: self.in_place,
            discard_data: self.discard_data,
            key_consent: self.key_consent(),
            backup_age: self.backup_age,
        };
        let member = membership::observe(cx, &request).await?;
        let machine = NewMachine {
            has_member: true,
            is_unconfirmed: member.new_key.is_some(),
        };
        let node = match &member.kube {
            Some(kube) => Some(self.observe_node(cx, kube, machine).await?),
            None => None,
        };
        Ok(ReplaceFindings {
            node,
            member: Some(member),
            new_key: None,
        })
    }
}
