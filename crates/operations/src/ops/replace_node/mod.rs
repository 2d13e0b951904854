//! Replace a node: the steps of `remove-node` for the old one and those of `add-node` for the new one, in the order of `steps::order`.
//! Where the host is an etcd member, they surround the steps of `steps::membership`.

mod api_routes;
mod kubernetes_steps;

use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups::is_member;
use crate::engine::hooks::{self, HookFiles, HookMoment};
use crate::engine::intents;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepFailure, StepsEnd};
use crate::facts::node;
use crate::steps::lock_cluster_for_intents;
use crate::steps::membership::{self, MemberFindings, MembershipRequest};
use crate::steps::order::{MemberParts, NodeParts, order_steps};
use crate::steps::{drain, host_key, readiness};
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_journal::{RunEnd, RunState};
use serde::{Deserialize, Serialize};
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
}

impl ReplaceOptions {
    /// Where the new member will live.
    pub fn target_host(&self) -> &str {
        self.with.as_deref().unwrap_or(&self.node)
    }

    fn hosts(&self) -> (&str, &str) {
        (&self.node, self.target_host())
    }

    /// `--before-node` runs before all steps. Else it runs when the old node is about to be drained.
    fn hook_comes_first(&self, site: &ClusterSite) -> bool {
        api_routes::is_plane_host(site, &self.node)
    }

    fn key_consent(&self) -> host_key::KeyConsent {
        match &self.host_key {
            Some(fingerprint) => host_key::KeyConsent::Fingerprint(fingerprint.clone()),
            None if self.accept_new_host_key => host_key::KeyConsent::AnyKey,
            None => host_key::KeyConsent::None,
        }
    }
}

pub(crate) struct ReplaceFindings {
    node: NodeParts,
    /// Where the old or the new host is in the group `etcd`.
    member: Option<MemberFindings>,
    /// Otherwise: the confirmation of a new host key.
    host_key: PlanPart,
}

impl Operation for ReplaceOptions {
    type Facts = ReplaceFindings;

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let observed = self.observe_hosts(cx).await;
        observed.map_err(|stop| stop.hint_refusal(|| replaced_lately(cx, self)))
    }

    fn plan(&self, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        if let Some(member) = &facts.member {
            return Ok(OperationPlan::new(
                &member.title,
                order_steps(&facts.node, &member.parts),
            ));
        }
        let title = match self.hosts() {
            (old, new) if old == new => format!("Replace {old}"),
            (old, new) => format!("Replace {old} with {new}"),
        };
        let no_member = MemberParts {
            opening: facts.host_key.clone(),
            ..MemberParts::default()
        };
        Ok(OperationPlan::new(
            title,
            order_steps(&facts.node, &no_member),
        ))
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
        if ended.is_done() {
            node::forget_facts(cx, new);
        }
        let done = OperationReport::done(format!("{new} is Ready and schedulable"));
        Ok(ended.into_report(cx, done, &format!("the changes to {old} were rolled back")))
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
            let (_, key) = host_key::enter(cx, new, &self.key_consent()).await?;
            lock_cluster_for_intents(cx).await?;
            let machine = NewMachine {
                has_member: false,
                is_unconfirmed: key.is_some(),
            };
            return Ok(ReplaceFindings {
                node: self.observe_node(cx, &kube, machine).await?,
                member: None,
                host_key: key.map(|key| key.plan_part()).unwrap_or_default(),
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
            is_unconfirmed: member.is_unconfirmed,
        };
        let node = match &member.kube {
            Some(kube) => self.observe_node(cx, kube, machine).await?,
            None => NodeParts::default(),
        };
        Ok(ReplaceFindings {
            node,
            member: Some(member),
            host_key: PlanPart::default(),
        })
    }

    pub(crate) async fn observe_node(
        &self,
        cx: &RunContext,
        kube: &KubeClient,
        machine: NewMachine,
    ) -> Result<NodeParts, StepFailure> {
        let hosts @ (old, new) = self.hosts();
        let former = api_routes::former_addresses(cx, hosts, kube).await?;
        let mut parts = kubernetes_steps::build_steps(cx, self, machine, kube, &former).await?;
        parts.balancers = PlanPart::from_steps(api_routes::balancers_step(cx, hosts, &former));
        parts.after_hook = PlanPart::from_steps(hooks::step(
            &self.hooks,
            HookMoment::After,
            cx,
            (COMMAND, new),
        )?);
        if self.hook_comes_first(&cx.site) && self.hooks.before.is_some() {
            let files = HookFiles {
                machine_is_off: cx.site.host(old).await.is_err(),
                ..self.hooks.clone()
            };
            parts.before_hook =
                PlanPart::from_steps(hooks::step(&files, HookMoment::Before, cx, (COMMAND, old))?);
        }
        let (move_clients, keepalived) = api_routes::build_steps(cx, hosts, &former, kube).await?;
        Ok(NodeParts {
            move_clients,
            keepalived: PlanPart::from_steps(keepalived),
            ..parts
        })
    }
}
