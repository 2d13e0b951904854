//! Decides from the state of the cluster whether a node may be drained or removed. No I/O.

use super::etcd_membership::{self, EventsMembership, LeavingMember};
use super::leaving_node::{find_host_name, identify_node, select_nodes, survey_pods};
use super::losses::{self, NodeLosses};
use super::remove_context::list_own_units;
use super::{RemoveContext, RemoveFacts, RemoveFindings, RemoveGoal, RemoveOptions, plan};
use crate::drain::{self, DrainSettings, PodSurvey};
use crate::fence::{self, HostFence, QuorumStatus};
use crate::maintenance_cordon;
use crate::route::{self, RouteFindings};
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstances};
use kopsrun_cluster::kube::{Node, Pod, controller, is_ready};
use kopsrun_facts::api_route::endpoint_change::LeavingControlPlane;
use kopsrun_facts::machine::{check_node_layout, refuse_obstacles};
use kopsrun_facts::workloads::pod_label;
use kopsrun_facts::{concurrent_maintenance, control_plane, node, urls};
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::hint::suggest_options;
use kopsrun_step_engine::hooks::{HookFiles, HookMoment};
use kopsrun_step_engine::{OperationError, RunContext, groups};
use std::sync::Arc;

/// Returns everything that the steps of the drain or removal need, or all reasons to refuse it.
pub fn decide(
    cx: &RunContext,
    options: &RemoveOptions,
    state: &ClusterState,
) -> PlanResult<RemoveFindings> {
    let nodes = &select_nodes(&cx.site, options, state)?;
    let host = find_host_name(&cx.site, nodes, &options.node);
    let node = node::find(&cx.site, nodes, &host);
    // After a drain, no hook would undo the first. The replacement of a control-plane node has run it already.
    let is_run_earlier = options.replaced && groups::control_plane_hosts(&cx.site).contains(&host);
    let hooks = if options.goal == RemoveGoal::Remove && !is_run_earlier {
        options
            .hooks
            .with_inventory(&[HookMoment::Before], &cx.site, &host)?
    } else {
        options.hooks.clone()
    };
    let options = &RemoveOptions {
        drain: ask_about_losses(cx, options, node, state)?,
        hooks,
        node: host,
        ..options.clone()
    };
    let removal = NodeRemoval {
        cx,
        options,
        state,
        nodes,
        host: state.host(&options.node),
        node,
        identity: identify_node(&cx.site, options, nodes, state)?,
    };

    let member = removal.find_member();
    let events_member = removal.find_events_member();
    let facts = removal.check_rules();
    let fence = removal.plan_fence();
    let backup = removal.find_backup();
    let routes = removal.plan_routes();
    PlanChecks::default()
        .and(&removal.check_pods())
        .and(&member)
        .and(&removal.check_inventory_groups())
        .and(&facts)
        .and(&fence)
        .and(&backup)
        .and(&events_member)
        .and(&removal.check_machine())
        .and(&routes)
        .finish()?;

    let member = member?;
    let events_member = events_member?;
    let fence = fence?;
    let facts = RemoveFacts {
        membership: member.as_ref().map(|member| member.notes.clone()),
        ..facts?
    };

    let mut notes = fence
        .as_ref()
        .map(|fence| fence.list_notes())
        .unwrap_or_default();
    if let Some(set) = backup? {
        notes.push(format!("the backup {set} is recent and verified"));
    }
    notes.extend(removal.describe_finalizers());

    let options = adapt_options(options, &facts);
    let context = removal.build_context(&options, &facts, member, events_member.is_some())?;
    PlanChecks::default()
        .and(&context.check_step_file(state))
        .and(&state.check_hooks(&options.hooks, super::REMOVE, &options.node))
        .finish()?;

    Ok(RemoveFindings {
        facts,
        options,
        notes,
        context: Arc::new(context),
        for_events: events_member.map(Arc::new),
        routes: routes?,
        fence,
    })
}

/// Returns the settings of the drain, with the losses to which the operator agrees on a terminal.
/// Without that consent, `check_pods` refuses together with the other checks.
fn ask_about_losses(
    cx: &RunContext,
    options: &RemoveOptions,
    node: Option<&Node>,
    state: &ClusterState,
) -> PlanResult<DrainSettings> {
    let is_lost = options.machine_is_new || options.kubelet_is_awaited;
    let can_ask = !cx.mode.yes && !cx.mode.plan_only && !is_lost;
    if can_ask
        && let Some(node) = node.filter(|node| is_ready(node))
        && let Ok(survey) = survey_pods(options, node::name(node), Some(node), state).attempt()?
    {
        let losses = survey.list_losses();
        if let Ok(agreed) = options
            .drain
            .ask_for_consent(cx, &losses, state)
            .attempt()?
        {
            return Ok(agreed);
        }
    }
    Ok(options.drain.clone())
}

/// Returns the options as they count for a machine that is gone.
fn adapt_options(options: &RemoveOptions, facts: &RemoveFacts) -> RemoveOptions {
    let mut options = options.clone();
    if !facts.machine_is_gone() {
        return options;
    }

    // Whatever was on the machine is lost already, so it needs no consent.
    options.drain.emptydir = true;
    options.drain.unmanaged = true;
    // An external load balancer still has to forget the machine, so the hooks run. They must not
    // run on another machine that has taken its address.
    options.hooks.machine_is_off = true;
    if facts.other_machine || !facts.in_inventory {
        options.hooks = HookFiles::default();
    }
    options
}

/// The input that all checks of one drain or removal share.
struct NodeRemoval<'a> {
    cx: &'a RunContext,
    options: &'a RemoveOptions,
    state: &'a ClusterState,
    nodes: &'a [Node],
    host: ClusterHost<'a>,
    /// `None` if an earlier run has deleted the node.
    node: Option<&'a Node>,
    /// The result of [`identify_node`].
    identity: RemoveFacts,
}

impl NodeRemoval<'_> {
    fn is_removal(&self) -> bool {
        self.options.goal == RemoveGoal::Remove
    }

    /// Returns true if the steps will work on the node's own machine.
    fn has_machine(&self) -> bool {
        let identity = &self.identity;
        self.is_removal()
            && identity.in_inventory
            && identity.unreachable.is_none()
            && !identity.other_machine
    }

    fn survey_pods(&self) -> PlanResult<PodSurvey> {
        survey_pods(self.options, &self.identity.node, self.node, self.state)
    }

    /// Refuses if a pod would be lost without consent, or would get no successor.
    fn check_pods(&self) -> PlanResult<()> {
        if self.identity.unreachable.is_some() || self.identity.other_machine {
            return Ok(());
        }

        let survey = self.survey_pods()?;
        let successors =
            drain::check_successors(&survey.list_leaving(), &self.options.drain, self.state);
        PlanChecks::default()
            .and(&survey.check_allowed_losses())
            .and(&successors)
            .finish()
    }

    /// Completes the facts, and applies the rules of [`plan::check_rules`] to them.
    fn check_rules(&self) -> PlanResult<RemoveFacts> {
        let facts = self.describe_pods();
        let other_api_servers = self.list_other_api_servers();
        let tools = self.state.maintenance_tools();
        PlanChecks::default()
            .and(&facts)
            .and(&other_api_servers)
            .and(&tools)
            .finish()?;

        let facts = RemoveFacts {
            other_api_servers: other_api_servers?,
            others_at_work: concurrent_maintenance::list_maintenance(
                tools?,
                self.nodes,
                &self.identity.node,
            ),
            ..facts?
        };
        plan::check_rules(&facts, self.options)?;
        Ok(facts)
    }

    /// Returns the facts with those about pods and volumes filled in.
    fn describe_pods(&self) -> PlanResult<RemoveFacts> {
        let data = self.state.data_copies();
        let survey = self.survey_pods()?;
        let machine = self.has_machine().then_some(self.host);
        let key = ["node_losses", &format!("{:?}", self.options)];
        let at_stake = self.state.compute_once(&key, || {
            NodeLosses::from_state(
                self.options,
                &self.identity.node,
                machine,
                self.nodes,
                &survey,
                self.state,
            )
        });
        let budgets = if survey.evict.is_empty() {
            Ok(&[][..])
        } else {
            self.state.budgets()
        };
        PlanChecks::default()
            .and(&at_stake)
            .and(&budgets)
            .and(&data)
            .finish()?;

        let at_stake: NodeLosses = at_stake?;
        Ok(RemoveFacts {
            evict: survey.evict.len(),
            stay: survey.stay,
            losses: survey.refuse.iter().map(pod_label).collect(),
            blocked: survey
                .blocking_budgets(budgets?, &at_stake.outlook)
                .collect(),
            at_stake,
            data: data?.clone(),
            ..self.identity.clone()
        })
    }

    /// Returns none without asking them, unless a control-plane node leaves without a replacement.
    fn list_other_api_servers(&self) -> PlanResult<Vec<(String, Option<bool>)>> {
        if !self.is_removal() || !self.identity.is_control_plane || self.options.replaced {
            return Ok(Vec::new());
        }

        let hosts = groups::control_plane_hosts(&self.cx.site);
        let others = hosts.iter().filter(|host| *host != self.host.name);
        collect_all(others.map(|host| {
            let readiness = self.state.host(host).api_server_readiness()?;
            Ok((host.clone(), readiness))
        }))
    }

    fn find_member(&self) -> PlanResult<Option<LeavingMember>> {
        if !self.identity.leaves_etcd(self.options) {
            return Ok(None);
        }
        let has_successor = self.options.successor.is_some();
        etcd_membership::find_member(&self.cx.site, self.host.name, has_successor, self.state)
    }

    fn find_events_member(&self) -> PlanResult<Option<EventsMembership>> {
        if !self.identity.leaves_etcd(self.options) {
            return Ok(None);
        }
        let has_successor = self.options.successor.is_some();
        etcd_membership::find_events_member(self.cx, self.host.name, has_successor, self.state)
    }

    /// Returns the name of the backup that must exist before a live member is removed, or `None` if
    /// no backup is required.
    fn find_backup(&self) -> PlanResult<Option<String>> {
        let Some(limit) = self.options.backup_age else {
            return Ok(None);
        };
        if !self.identity.leaves_etcd(self.options)
            || self.identity.machine_is_gone()
            || etcd_membership::is_removed(&self.cx.site, self.host.name, self.state)?
        {
            return Ok(None);
        }
        Ok(Some(self.state.require_recent_backup(limit)?))
    }

    fn plan_fence(&self) -> PlanResult<Option<Arc<HostFence>>> {
        if !self.identity.will_be_fenced {
            return Ok(None);
        }

        let host = self.host.name;
        fence::require_own_device(&self.cx.site, host)?;
        let by_hand = suggest_options(
            "or power the machine off by hand, then confirm that with this option",
            "--fenced",
        )
        .value(&host);
        let device = self.host.fence_device(self.node);
        let device = device.map_refusals(|why| why.hint(by_hand.clone()));
        PlanChecks::default()
            .and(&fence::check_quorum(self.cx, host, self.state))
            .and(&device)
            .finish()?;

        Ok(Some(HostFence::new(
            self.cx,
            host,
            self.node,
            device?.clone(),
            QuorumStatus::Intact,
        )))
    }

    fn plan_routes(&self) -> PlanResult<RouteFindings> {
        if !self.identity.takes_address_away(self.options) {
            return Ok(RouteFindings::default());
        }
        let leaving = LeavingControlPlane::with_all_addresses(self.host.name);
        route::decide(self.cx, Some(leaving), None, self.state)
    }

    /// Refuses a node that has a role in Kubernetes which the inventory doesn't give it.
    fn check_inventory_groups(&self) -> PlanResult<()> {
        let Some(node) = self.node else {
            return Ok(());
        };
        if !self.is_removal() {
            return Ok(());
        }

        node::check_inventory_groups(&self.cx.site, node, self.host.name)?;
        let name = node::name(node);
        if !self.identity.member && self.state.pods_on(name, "")?.iter().any(is_etcd_pod) {
            return Err(refuse_unlisted_member(name).into());
        }
        Ok(())
    }

    /// Refuses a machine on which the step files would miss something, or would destroy too much.
    fn check_machine(&self) -> PlanResult<()> {
        if !self.has_machine() {
            return Ok(());
        }
        let directories = self.check_shared_directories();
        let instances = self.host.etcd_instances(EtcdClusterKind::Main);
        let components = instances.and_then(|instances| self.check_components(&instances));
        PlanChecks::default()
            .and(&components)
            .and(&directories)
            .finish()
    }

    fn check_components(&self, instances: &EtcdInstances) -> PlanResult<()> {
        let layout = check_node_layout(
            self.host.name,
            &instances.machine,
            self.identity.is_control_plane,
        );
        let mut member_obstacles = Vec::new();
        if self.identity.member
            && let Some(member) = &instances.member
        {
            member_obstacles = member.obstacles();
            member_obstacles.retain(|obstacle| obstacle.prevents_stop);
        }

        PlanChecks::default()
            .and(&layout)
            .and(&self.check_unlisted_roles(instances))
            .and(&refuse_obstacles(self.host.name, member_obstacles))
            .finish()
    }

    /// Refuses a machine that runs an etcd member or an API server although its host is not in the
    /// matching inventory group. An etcd that no API server uses belongs to another cluster.
    fn check_unlisted_roles(&self, instances: &EtcdInstances) -> PlanResult<()> {
        let identity = &self.identity;
        if !identity.member
            && let Some(member) = &instances.member
            && member.state.process.is_some()
            && (identity.is_control_plane
                || self.is_used_by_api_server(&member.settings.client_urls())?)
        {
            return Err(refuse_unlisted_member(&identity.node).into());
        }

        if !identity.is_control_plane && control_plane::api_address(&instances.machine).is_some() {
            return Err(OperationError::new(format!(
                "{} runs an API server, but is not in the inventory group '{}'",
                identity.node,
                groups::CONTROL_PLANE[0]
            ))
            .hint("add it to that group, and to 'etcd' if it is an etcd member")
            .into());
        }
        Ok(())
    }

    /// Returns true if an API server has one of these etcd URLs. A control-plane host that can't be
    /// read is left out, because a dead one must not keep other nodes from leaving.
    fn is_used_by_api_server(&self, client_urls: &[String]) -> PlanResult<bool> {
        let hosts = groups::control_plane_hosts(&self.cx.site);
        let servers = collect_all(
            hosts
                .iter()
                .map(|host| self.state.host(host).machine().attempt()),
        )?;
        let mut named = servers
            .into_iter()
            .flatten()
            .flat_map(control_plane::etcd_servers_of);
        Ok(named.any(|url| !urls::is_local(&url) && client_urls.contains(&url)))
    }

    fn check_shared_directories(&self) -> PlanResult<()> {
        let Some(directory) = self.host.shared_directories()?.first() else {
            return Ok(());
        };
        let host = self.host.name;
        Err(OperationError::new(format!(
            "{directory} on {host} is on a network file system: the removal would delete its files for all hosts"
        ))
        .hint(format!(
            "on {host}, unmount it and put a copy on the local disk in its place; then run this command again"
        ))
        .into())
    }

    fn describe_finalizers(&self) -> Option<String> {
        let finalizers = self.node?.metadata.finalizers.as_ref()?;
        self.is_removal().then(|| {
            format!(
                "deleting the node will wait for its finalizers: {}",
                finalizers.join(", ")
            )
        })
    }

    /// `options` are the result of [`adapt_options`].
    fn build_context(
        &self,
        options: &RemoveOptions,
        facts: &RemoveFacts,
        member: Option<LeavingMember>,
        has_events_etcd: bool,
    ) -> PlanResult<RemoveContext> {
        let identity = &self.identity;
        let mut own_units = Vec::new();
        if self.has_machine() {
            let instances = self.host.etcd_instances(EtcdClusterKind::Main)?;
            own_units = list_own_units(&instances, identity.member, has_events_etcd);
        }

        Ok(RemoveContext {
            cx: self.cx.clone(),
            drain: options.drain.clone(),
            host: options.node.clone(),
            node: identity.node.clone(),
            has_machine: self.has_machine(),
            is_retired: self.is_removal() && !losses::comes_back(options),
            keeps_last_copies: facts.needs_consent_for_data(options),
            has_successor: options.successor.is_some(),
            is_server: identity.is_control_plane || identity.member,
            own_units,
            member_id: member.map(|member| member.id),
            mark: maintenance_cordon::mark(&self.cx.run),
        })
    }
}

fn refuse_unlisted_member(node: &str) -> OperationError {
    OperationError::new(format!(
        "{node} runs an etcd member, but is not in the inventory group '{}'",
        groups::ETCD
    ))
    .hint("add it to that group: its member is then removed first, if etcd keeps its quorum")
}

/// Returns true for the static pod of an etcd member.
fn is_etcd_pod(pod: &Pod) -> bool {
    controller(pod).is_some_and(|(kind, _)| kind == "Node")
        && pod_label(pod).starts_with("kube-system/etcd-")
}
