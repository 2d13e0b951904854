//! Replaces a node: runs the steps of `remove-node` for the old one and those of `add-node` for the
//! new one, in the order of `steps::order`. If the host is an etcd member, they surround the steps
//! of `steps::membership`.

mod decide;
mod forecast;
mod plan;
mod version;
mod wait_for_kubelet;
#[cfg(test)]
mod whole_plan_tests;

pub use forecast::{ReplacementForecast, forecast_replacement};

use crate::Operation;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::is_unreachable;
use kopsrun_facts::node;
use kopsrun_journal::{RunEnd, RunState};
use kopsrun_state::{AssumedLoss, ClusterState, PlanOutcome, PlanResult, PlanStop, StateReader};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::{self, is_member};
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::hooks::HookFiles;
use kopsrun_step_engine::intents;
use kopsrun_step_engine::playbook_path;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{OperationError, OperationPlan, PlanEffects, RunContext, StepsEnd};
use kopsrun_steps::lock_cluster_for_intents;
use kopsrun_steps::membership::{self, MemberFindings, MembershipRequest};
use kopsrun_steps::order::{MemberParts, NodePlacement, order_steps};
use kopsrun_steps::outcome;
use kopsrun_steps::{drain, host_key, join, readiness, remove, remove_data, remove_keys, route};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The name of this command in run records.
pub const COMMAND: &str = intents::REPLACE_NODE;

/// Options of `replace-node`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplaceOptions {
    /// The inventory name of the host to replace.
    pub node: String,
    /// The inventory name of another host that takes its place.
    pub with: Option<String>,
    /// The Kubernetes version of the new node: `1.34.3`, or `1.34` for that of the API servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    pub in_place: bool,
    pub discard_data: bool,
    /// Accept the new host key of the machine, as confirmed on the command line.
    pub accept_new_host_key: bool,
    /// The fingerprint of the only host key that the new machine may present.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_key: Option<String>,
    pub drain: drain::DrainSettings,
    pub hooks: HookFiles,
    /// The maximum age of the required verified backup, or `None` if no backup is required.
    pub backup_age: Option<Duration>,
    pub ready_timeout: readiness::ReadyTimeout,
    /// The operator confirms that the unreachable old machine is powered off.
    pub fenced: bool,
    /// Continue although kured or another operator has cordoned nodes.
    pub despite_others: bool,
    /// Give up the volumes whose data is on the old machine.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub abandon_volumes: bool,
}

impl ReplaceOptions {
    /// Returns the host of the new node and member: that of `--with`, or else the same host.
    pub fn target_host(&self) -> &str {
        self.with.as_deref().unwrap_or(&self.node)
    }

    /// Returns the names of the old and the new host.
    pub(crate) fn hosts(&self) -> (&str, &str) {
        (&self.node, self.target_host())
    }

    /// Returns the effects of the replacement. They also apply to a run that finds the old node
    /// gone, or that changes only the etcd member.
    fn list_effects(&self, site: &ClusterSite) -> PlanEffects {
        let (old, new) = self.hosts();
        let mut effects = PlanEffects::default();
        if old != new {
            effects.retired_hosts.push(old.to_owned());
            if is_control_plane_host(site, old) {
                effects.new_control_plane_hosts.push(new.to_owned());
            }
        }
        effects
    }

    /// Returns true if the old machine leaves the cluster permanently, and is reachable.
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

    pub(crate) fn key_consent(&self) -> host_key::KeyConsent {
        match &self.host_key {
            Some(fingerprint) => host_key::KeyConsent::Fingerprint(fingerprint.clone()),
            None if self.accept_new_host_key => host_key::KeyConsent::AnyKey,
            None => host_key::KeyConsent::None,
        }
    }
}

/// Builds the refusal for a name that is not in the inventory. It may be the name of an etcd
/// member, as `etcd status` shows it: kubespray does not name members after their hosts.
fn describe_unknown_host(site: &ClusterSite, name: &str) -> OperationError {
    let failure = OperationError::new(format!("{name} is not in the inventory"))
        .suggest(name, &site.inventory.hosts());
    if !failure.hints.is_empty() {
        return failure;
    }
    failure
        .hint(suggest_command(
            "name a host, not an etcd member; to see the host of a dead member",
            "kopsrun doctor",
        ))
        .hint("a new host must be in the inventory, in the groups of the old one")
}

fn is_control_plane_host(site: &ClusterSite, host: &str) -> bool {
    groups::control_plane_hosts(site)
        .iter()
        .any(|other| other == host)
}

pub(crate) struct ReplaceFindings {
    /// The facts about the node, or `None` if there is no Kubernetes or it does not answer.
    node: Option<NodeReplacement>,
    /// The facts about the etcd member, if the old or the new host is in the group `etcd`.
    member: Option<MemberFindings>,
    /// A host key that must still be confirmed. Used only if `member` is `None`.
    new_key: Option<host_key::UnconfirmedKey>,
}

/// The facts about the Kubernetes node. If `join` is `None`, the node is kept, and only the host's
/// etcd member is replaced.
#[derive(Default)]
pub(crate) struct NodeReplacement {
    placement: NodePlacement,
    /// The name of the old node, if the run must first wait until it is marked unreachable.
    awaited_node: Option<String>,
    before: Option<join::ReplacedNode>,
    /// The removal of the old node, or `None` if an earlier run has already removed it.
    leave: Option<remove::RemoveFindings>,
    join: Option<join::JoinFindings>,
    routes: route::RouteFindings,
    /// The addresses that a control-plane node had and its new machine lacks, if it keeps its name.
    former: BTreeSet<String>,
    /// The hooks of the options, or else those of the inventory.
    pub(crate) hooks: HookFiles,
}

impl Operation for ReplaceOptions {
    type Facts = ReplaceFindings;

    const DRAINS_NODES: bool = true;

    fn list_hosts(&self) -> Option<Vec<String>> {
        Some(self.with.iter().chain([&self.node]).cloned().collect())
    }

    fn list_new_machines(&self, _: &RunContext) -> Vec<String> {
        vec![self.target_host().to_owned()]
    }

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        let prepared = self.prepare_hosts(cx).await;
        prepared.map_err(|stop| stop.hint_refusal(|| replaced_lately(cx, &self.node)))
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        let decided = match self.find_missing_machine(cx, state)? {
            Some(machine) => state.assume_lost(machine, || self.decide_hosts(cx, state)),
            None => self.decide_hosts(cx, state),
        };
        let mut facts = decided.map_refusals(|refusal| self.keep_version_in_hints(refusal));
        if let Err(PlanStop::Refused(refusals)) = &mut facts
            && let Some(last) = refusals.last_mut()
        {
            let node = self.node.clone();
            let hint = state.read_input(&["replaced_lately", &self.node], move |reader| {
                Ok(replaced_lately(reader.require_run()?, &node))
            })?;
            last.hints.extend(hint.clone());
        }
        facts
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
            let remove_data = self
                .retires_machine(facts)
                .then(|| remove_data::plan_part(cx, &self.node));
            return Ok(OperationPlan::new(
                title,
                order_steps(&node, &member.plan_parts())
                    .followed_by(remove_data.unwrap_or_default())
                    .ends_with(remove_keys)
                    .with_time(5),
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

/// Returns a hint if this node was replaced in the last hour, so that a repeated command is not a
/// surprise.
fn replaced_lately(cx: &RunContext, node: &str) -> Option<OperatorHint> {
    let now = Timestamp::now();
    let tries = cx.list_tries(&[COMMAND], now - SignedDuration::from_hours(24));
    let run = tries.ok()?.into_iter().find(|run| {
        run.state == RunState::Ended(RunEnd::Done)
            && now.duration_since(run.last) < SignedDuration::from_hours(1)
            && run.meta.options["node"] == node
            && !run.meta.only_plans()
    })?;

    let ago = now.duration_since(run.last).as_mins();
    let id = &run.meta.id;
    Some(
        suggest_command(
            format!("{node} was replaced {ago} min ago"),
            "kopsrun runs show",
        )
        .value(&id),
    )
}

/// The known properties of the machine that replaces the node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewMachine {
    /// True if the machine also gets an etcd member. A healthy node is then no reason to refuse.
    pub(crate) has_member: bool,
    /// True if its host key is not confirmed. It cannot be inspected then, so only a plan is shown.
    pub(crate) is_unconfirmed: bool,
}

impl ReplaceOptions {
    /// Returns true if only a Kubernetes node is replaced, because neither host has an etcd member.
    fn is_without_member(&self, site: &ClusterSite, state: &ClusterState) -> PlanResult<bool> {
        let (old, new) = self.hosts();
        Ok(!is_member(site, old) && !is_member(site, new) && state.has_kubernetes()?)
    }

    fn build_member_request(&self) -> MembershipRequest {
        MembershipRequest {
            node: self.node.clone(),
            with: self.with.clone().filter(|with| *with != self.node),
            adds: false,
            in_place: self.in_place,
            discard_data: self.discard_data,
            key_consent: self.key_consent(),
            backup_age: self.backup_age,
        }
    }

    async fn prepare_hosts(&self, cx: &RunContext) -> Result<(), OperationStop> {
        let mut reader = StateReader::new(cx);
        let is_without_member = reader.decide(|state| self.is_without_member(&cx.site, state));
        if !is_without_member.await? {
            return membership::prepare(cx, &self.build_member_request()).await;
        }

        // An unknown host has no key to confirm, and `decide` refuses it.
        let new = self.target_host();
        if cx.site.inventory.has_host(new) {
            host_key::prepare(cx, new, &self.key_consent()).await?;
            lock_cluster_for_intents(cx).await?;
        }
        Ok(())
    }

    /// Returns the machine of a dead node if only a plan is shown, and nothing answers at its address
    /// yet. The operator must learn of the losses before a reinstallation destroys the disks.
    fn find_missing_machine(
        &self,
        cx: &RunContext,
        state: &ClusterState,
    ) -> PlanResult<Option<AssumedLoss>> {
        let (old, new) = self.hosts();
        // The preview of another command stands for a real run, but a report stands for `--plan`.
        let is_shown = cx.mode.plan_only && (!cx.is_preview() || state.is_for_report());
        let is_wanted = is_shown && old == new && !self.in_place;
        if !is_wanted || !cx.site.inventory.has_host(old) {
            return Ok(None);
        }
        let host = state.host(old);
        if host.why_unreachable()?.is_none()
            || matches!(host.untrusted_key().attempt()?, Ok(Some(_)))
        {
            return Ok(None);
        }

        let nodes = state.nodes().attempt()?.unwrap_or_default();
        let dead = node::find(&cx.site, nodes, old).filter(|node| is_unreachable(node));
        Ok(dead.map(|node| AssumedLoss {
            host: old.to_owned(),
            node: Some(node::name(node).to_owned()),
        }))
    }

    fn decide_hosts(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<ReplaceFindings> {
        if self.is_without_member(&cx.site, state)? {
            return self.decide_without_member(cx, state);
        }

        let member = membership::decide(cx, &self.build_member_request(), state)?;
        let machine = NewMachine {
            has_member: true,
            is_unconfirmed: member.new_key.is_some(),
        };
        let mut node = None;
        if member.has_kubernetes {
            node = Some(self.decide_node(cx, machine, state)?);
        }
        if self.to.is_some() && node.as_ref().is_none_or(|found| found.join.is_none()) {
            return Err(OperationError::new(format!(
                "only the etcd member of {} is replaced, so --to has no effect",
                self.node
            ))
            .hint("run the command without --to; `kopsrun upgrade` changes the version of a node that stays")
            .into());
        }

        Ok(ReplaceFindings {
            node,
            member: Some(member),
            new_key: None,
        })
    }

    fn decide_without_member(
        &self,
        cx: &RunContext,
        state: &ClusterState,
    ) -> PlanResult<ReplaceFindings> {
        let new = self.target_host();
        if !cx.site.inventory.has_host(new) {
            return Err(describe_unknown_host(&cx.site, new).into());
        }

        let new_key = host_key::decide(cx, new, state)?;
        let machine = NewMachine {
            has_member: false,
            is_unconfirmed: new_key.is_some(),
        };
        Ok(ReplaceFindings {
            node: Some(self.decide_node(cx, machine, state)?),
            member: None,
            new_key,
        })
    }
}
