//! Answers "could I lose this node today?" for each node and each zone, and checks the next minor
//! upgrade. The answers come from the plans of the operations themselves. No I/O.

use super::FindingSeverity::{Fine, Warning};
use super::loss_effects::{ServerLayout, ServerLoss, StoredData};
use super::{DoctorFinding, FindingCheck, hosts};
use crate::cluster_status::overview::list_routes;
use crate::finding::join_lines;
use kopsrun_cluster::kube::is_ready;
use kopsrun_facts::data_copies::ApplicationData;
use kopsrun_facts::{api_route, node};
use kopsrun_operations::recovery::forecast_recovery;
use kopsrun_operations::replace_node::forecast_replacement;
use kopsrun_operations::upgrade::forecast_upgrade;
use kopsrun_state::{AssumedLoss, ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::{self, FEW_WORKERS};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, RunContext};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The machines that die.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LossScope {
    /// The machine of this host of the inventory.
    Host(String),
    /// The machines of all nodes with this value of `topology.kubernetes.io/zone`.
    Zone(String),
}

/// The way to a whole cluster, once empty machines have taken the place of the dead ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecoveryPath {
    ReplaceNode,
    Recover,
    /// There is none for this reason. Its hints say how to get one.
    Missing(OperationError),
    /// No plan was made for this worker of a big cluster, and that of no other one applies.
    Unknown,
}

/// The prediction for one loss.
#[derive(Debug, Clone)]
pub struct LossForecast {
    pub scope: LossScope,
    /// What happens, in short clauses that don't name the host. There is at least one.
    pub effects: Vec<String>,
    /// The data sets and volumes without a copy elsewhere, or `None` if they are unknown.
    pub lost_data: Option<BTreeSet<String>>,
    pub recovery_path: RecoveryPath,
}

impl LossForecast {
    /// Returns a warning if there is no recovery path, and otherwise a finding that is fine.
    pub fn to_finding(&self) -> DoctorFinding {
        let effects = self.effects.join("; ");
        let (severity, message) = match &self.recovery_path {
            RecoveryPath::Missing(why) => {
                let why = join_lines(&why.message);
                (Warning, format!("no recovery path after a loss: {why}"))
            }
            RecoveryPath::Unknown => (
                Warning,
                "the recovery path after a loss is not checked".to_owned(),
            ),
            RecoveryPath::ReplaceNode | RecoveryPath::Recover => (Fine, effects),
        };
        let finding = match &self.scope {
            LossScope::Host(host) => FindingCheck::Loss.on_host(host, severity, message),
            LossScope::Zone(zone) => {
                FindingCheck::Loss.on_cluster(severity, format!("zone {zone}: {message}"))
            }
        };

        match &self.recovery_path {
            RecoveryPath::Missing(why) => finding.advise_all(why.hints.clone()),
            RecoveryPath::Unknown => finding,
            RecoveryPath::Recover => {
                finding.advise(suggest_command("after the loss", "kopsrun recover"))
            }
            RecoveryPath::ReplaceNode => {
                let replace = suggest_command("after the loss", "kopsrun replace-node");
                let hint = replace.value(finding.subject.name());
                finding.advise(hint)
            }
        }
    }
}

/// The forecasts, with two facts that they rest on.
#[derive(Debug, Default)]
pub struct LossOutlook {
    pub losses: Vec<LossForecast>,
    /// Each distinct route to the API servers, with the number of nodes that use it.
    pub routes: Vec<(String, usize)>,
    /// The copies of the applications' data, or `None` if they are unknown.
    pub data: Option<ApplicationData>,
}

pub(super) fn build_outlook(cx: &RunContext, state: &ClusterState) -> PlanResult<LossOutlook> {
    let losses = predict_losses(cx, state)?;
    if losses.is_empty() {
        return Ok(LossOutlook::default());
    }

    // The forecasts have read both already.
    let routes = list_routes(&groups::control_planes_and_workers(&cx.site), state)?;
    let routes = api_route::group_routes(&cx.site, &routes).into_iter();
    Ok(LossOutlook {
        losses,
        routes: routes.map(|(way, hosts)| (way, hosts.len())).collect(),
        data: state.data_copies().attempt()?.ok().cloned(),
    })
}

pub(super) struct ClusterForecast {
    pub(super) losses: Vec<LossForecast>,
    pub(super) upgrade: Option<DoctorFinding>,
}

/// A machine that works now.
struct LivingMachine {
    machine: AssumedLoss,
    /// The host whose plan stands for this one, or `None` if no plan does.
    planned_as: Option<String>,
}

impl LivingMachine {
    fn is_planned(&self) -> bool {
        self.planned_as.as_ref() == Some(&self.machine.host)
    }
}

pub(super) fn predict_all(cx: &RunContext, state: &ClusterState) -> PlanResult<ClusterForecast> {
    let losses = state.compute_once(&["losses"], || predict_losses(cx, state));
    let upgrade = state.compute_once(&["next_upgrade"], || check_next_upgrade(&cx.site, state));
    PlanChecks::default().and(&losses).and(&upgrade).finish()?;
    Ok(ClusterForecast {
        losses: losses?,
        upgrade: upgrade?,
    })
}

/// Returns the working machines, servers first. There are none if Kubernetes or etcd is down: the
/// loss has happened then, and other findings say what to do.
fn list_machines(site: &ClusterSite, state: &ClusterState) -> PlanResult<Rc<Vec<LivingMachine>>> {
    state.compute_once(&["living_machines"], || {
        let etcd = state.etcd().attempt();
        let nodes = state.nodes().attempt();
        let checked = hosts::check_hosts(site, state)?;
        let has_quorum = etcd?.is_ok_and(|view| view.voters().has_quorum());
        let nodes = match nodes? {
            Ok(nodes) if has_quorum => nodes,
            _ => return Ok(Rc::default()),
        };

        let odd_nodes = state.odd_nodes(&checked.list_unusable(site)).attempt()?;
        let odd_nodes = odd_nodes.unwrap_or_default();
        let odd_hosts: BTreeSet<&String> = odd_nodes.iter().map(|odd| &odd.host).collect();
        let servers = groups::servers(site);
        let workers = groups::plain_workers(site);

        let mut samples = WorkerSamples::default();
        let mut machines = Vec::new();
        for host in servers.iter().chain(&workers) {
            let node = state.find_node(site, nodes, host);
            let is_server = servers.contains(host);
            if !checked.has_root(host) || !is_server && !node.is_some_and(is_ready) {
                continue;
            }

            let planned_as = if is_server {
                Some(host.clone())
            } else if workers.len() <= FEW_WORKERS || odd_hosts.contains(host) {
                samples.choose_alone(host)
            } else {
                samples.choose_for_groups(site, host)
            };
            let machine = AssumedLoss {
                host: host.clone(),
                node: node.map(|node| node::name(node).to_owned()),
            };
            machines.push(LivingMachine {
                machine,
                planned_as,
            });
        }
        Ok(Rc::new(machines))
    })
}

/// The workers that get a plan. A plan reads several hosts, so their number is limited.
#[derive(Default)]
struct WorkerSamples {
    /// The first worker of each combination of inventory groups.
    by_groups: BTreeMap<Vec<String>, String>,
    /// The number of workers that stand only for themselves.
    alone: usize,
}

impl WorkerSamples {
    fn choose_alone(&mut self, host: &str) -> Option<String> {
        self.alone += 1;
        (self.alone <= FEW_WORKERS).then(|| host.to_owned())
    }

    fn choose_for_groups(&mut self, site: &ClusterSite, host: &str) -> Option<String> {
        let groups = site.inventory.groups_of(host);
        let groups: Vec<String> = groups.iter().map(ToString::to_string).collect();
        if self.by_groups.len() < FEW_WORKERS && !self.by_groups.contains_key(&groups) {
            self.by_groups.insert(groups.clone(), host.to_owned());
        }
        self.by_groups.get(&groups).cloned()
    }
}

/// Returns a forecast for each working machine, and for each zone if there are several.
fn predict_losses(cx: &RunContext, state: &ClusterState) -> PlanResult<Vec<LossForecast>> {
    let machines = list_machines(&cx.site, state)?;
    if machines.is_empty() {
        return Ok(Vec::new());
    }

    let data_facts = StoredData::require_facts(state);
    let layout = ServerLayout::from_state(&cx.site, state)?;
    let planned = machines.iter().filter(|one| one.is_planned()).map(|one| {
        let host = one.machine.host.as_str();
        let plan = state.compute_once(&["recovery_path", host], || {
            plan_recovery_path(cx, &one.machine, &layout.predict_loss(&[host]), state)
        });
        Ok((host, plan?))
    });
    let planned: BTreeMap<&str, PlannedRecovery> = collect_all(planned)?.into_iter().collect();
    data_facts?;

    let data = StoredData::from_state(state)?;
    let mut losses = Vec::new();
    for one in machines.iter() {
        let path = match one.planned_as.as_deref().map(|sample| &planned[sample]) {
            // The obstacle of a sample may be its own.
            Some(path) if one.is_planned() || path.recovery_path == RecoveryPath::ReplaceNode => {
                path.clone()
            }
            _ => PlannedRecovery {
                effects: Vec::new(),
                recovery_path: RecoveryPath::Unknown,
            },
        };
        let nodes = one.machine.node.as_deref().into_iter().collect();
        let scope = LossScope::Host(one.machine.host.clone());
        losses.push(path.into_forecast(scope, &nodes, &data));
    }

    let zones = predict_zones(&cx.site, &machines, &losses, &layout, &data, state)?;
    losses.extend(zones);
    Ok(losses)
}

/// `of_hosts` has the forecast for each of the `machines`, in the same order.
fn predict_zones(
    site: &ClusterSite,
    machines: &[LivingMachine],
    of_hosts: &[LossForecast],
    layout: &ServerLayout<'_>,
    data: &StoredData<'_>,
    state: &ClusterState,
) -> PlanResult<Vec<LossForecast>> {
    let mut zones = BTreeMap::<String, BTreeSet<&str>>::new();
    for one in state.nodes()? {
        zones
            .entry(node::zone(one))
            .or_default()
            .insert(node::name(one));
    }
    zones.remove("");
    if zones.len() < 2 {
        return Ok(Vec::new());
    }

    // A server that SSH doesn't reach may still have a healthy etcd member.
    let servers = groups::servers(site);
    let all_nodes = state.nodes()?;
    let zone_of = |host: &str| state.find_node(site, all_nodes, host).map(node::zone);

    let mut by_node = BTreeMap::new();
    for (one, loss) in machines.iter().zip(of_hosts) {
        if let Some(node) = &one.machine.node {
            by_node.insert(
                node.as_str(),
                (one.machine.host.as_str(), &loss.recovery_path),
            );
        }
    }
    collect_all(zones.into_iter().map(|(zone, nodes)| {
        let paths = nodes.iter().filter_map(|node| by_node.get(node).copied());
        let paths: BTreeMap<&str, &RecoveryPath> = paths.collect();
        let mut hosts: Vec<&str> = servers.iter().map(String::as_str).collect();
        hosts.retain(|host| zone_of(host).as_ref() == Some(&zone));
        hosts.extend(paths.keys());
        let mut path = plan_recovery(site, &layout.predict_loss(&hosts), state)?;
        if path.recovery_path == RecoveryPath::Recover {
            path.recovery_path = join_paths(&paths);
        }
        Ok(path.into_forecast(LossScope::Zone(zone), &nodes, data))
    }))
}

/// Returns the recovery path for all these hosts together. `recover` replaces each of them, so it meets
/// the obstacles of each.
fn join_paths(paths: &BTreeMap<&str, &RecoveryPath>) -> RecoveryPath {
    for (host, path) in paths {
        if let RecoveryPath::Missing(why) = path {
            return RecoveryPath::Missing(OperationError {
                message: format!("see the warning about its host {host}"),
                hints: why.hints.clone(),
            });
        }
    }
    if paths.values().any(|path| **path == RecoveryPath::Unknown) {
        return RecoveryPath::Unknown;
    }
    RecoveryPath::Recover
}

/// A recovery path, with all effects of the loss but those on the applications' data.
#[derive(Clone)]
struct PlannedRecovery {
    effects: Vec<String>,
    recovery_path: RecoveryPath,
}

impl PlannedRecovery {
    fn into_forecast(
        self,
        scope: LossScope,
        nodes: &BTreeSet<&str>,
        data: &StoredData<'_>,
    ) -> LossForecast {
        let (on_data, lost_data) = data.predict_loss(nodes);
        let mut effects = [self.effects, on_data].concat();
        if effects.is_empty() {
            effects.push("no volume is lost".to_owned());
        }
        LossForecast {
            scope,
            effects,
            lost_data,
            recovery_path: self.recovery_path,
        }
    }
}

fn plan_recovery_path(
    cx: &RunContext,
    machine: &AssumedLoss,
    loss: &ServerLoss,
    state: &ClusterState,
) -> PlanResult<PlannedRecovery> {
    if loss.needs_recovery {
        return plan_recovery(&cx.site, loss, state);
    }

    let mut effects = loss.effects.clone();
    let obstacle = match forecast_replacement(cx, machine.clone(), state).attempt()? {
        Err(why) => Some(why),
        Ok(forecast) => {
            if forecast.are_settings_unknown {
                effects.push("its own settings are unknown".to_owned());
            } else if forecast.unsaved_settings.is_some() {
                effects.push("its own settings are lost".to_owned());
            }
            forecast.unsaved_settings
        }
    };
    let recovery_path = obstacle.map_or(RecoveryPath::ReplaceNode, RecoveryPath::Missing);
    Ok(PlannedRecovery {
        effects,
        recovery_path,
    })
}

fn plan_recovery(
    site: &ClusterSite,
    loss: &ServerLoss,
    state: &ClusterState,
) -> PlanResult<PlannedRecovery> {
    let mut effects = loss.effects.clone();
    let recovery_path = match forecast_recovery(site, loss.parts, state).attempt()? {
        Err(why) => RecoveryPath::Missing(why),
        Ok(set) => {
            if loss.parts.etcd_data
                && let Some(set) = set
            {
                effects.push(format!(
                    "all changes since {} are lost",
                    set.taken.strftime("%F %R UTC")
                ));
                if !set.has_stacked_control_plane {
                    effects.push("you need etcd's programs for --programs".to_owned());
                }
            }
            RecoveryPath::Recover
        }
    };
    Ok(PlannedRecovery {
        effects,
        recovery_path,
    })
}

/// Returns a finding about the upgrade to the next minor version, or `None` if the cluster is down.
fn check_next_upgrade(
    site: &ClusterSite,
    state: &ClusterState,
) -> PlanResult<Option<DoctorFinding>> {
    let machines = list_machines(site, state)?;
    let planned = machines.iter().filter(|one| one.is_planned());
    let hosts: Vec<String> = planned.map(|one| one.machine.host.clone()).collect();
    if hosts.is_empty() {
        return Ok(None);
    }

    let finding = |severity, message: String| FindingCheck::Upgrade.on_cluster(severity, message);
    let forecast = match forecast_upgrade(site, hosts, state).attempt()? {
        Ok(Some(forecast)) => forecast,
        Ok(None) => return Ok(None),
        Err(why) => {
            return Ok(Some(finding(
                Warning,
                format!("not checked: {}", join_lines(&why.message)),
            )));
        }
    };

    let version = format!("v{}.{}", forecast.to.major, forecast.to.minor);
    Ok(Some(if let Some(why) = forecast.obstacle {
        let message = format!(
            "an upgrade to {version} would be refused: {}",
            join_lines(&why.message)
        );
        let plan = suggest_command("see the details", "kopsrun upgrade --to");
        finding(Warning, message).advise(plan.value(&version).words("--plan"))
    } else if !forecast.removed_apis.is_empty() {
        let finding = finding(Warning, list_some(forecast.removed_apis));
        finding.advise("update these clients before the upgrade")
    } else if let Some(why) = forecast.unchecked {
        let why = join_lines(&why.message);
        finding(
            Fine,
            format!("the versions allow {version}; the machines are not checked: {why}"),
        )
    } else {
        finding(
            Fine,
            format!("the versions, and the machines that were asked, allow {version}"),
        )
    }))
}
