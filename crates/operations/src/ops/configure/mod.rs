//! A part of `apply` that gives the cluster the inventory's settings.
//!
//! The order is: a trial start, the control-plane nodes one at a time, the kubelets, kube-proxy,
//! the add-ons. Each of kubeadm's ConfigMaps is written only after all its nodes have taken the
//! change, so a change that fails never reaches an upgrade or a new node.

mod add_ons;
pub(crate) mod certificate;
pub(crate) mod config_maps;
mod proxy;
#[cfg(test)]
mod whole_plan_tests;

use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepFailure, StepsEnd};
use crate::facts::addresses;
use crate::facts::certs::rotation;
use crate::facts::configuration::changes::SettingChange;
use crate::facts::configuration::documents::DocumentKind;
use crate::facts::configuration::node::NodeSettings;
use crate::facts::configuration::update::ComponentUpdate;
use crate::facts::configuration::{self, SettingsDrift, rules};
use crate::facts::machine::read_machine;
use crate::facts::node::{self, api};
use crate::facts::spec::ClusterSpec;
use crate::facts::{concurrent_maintenance, control_plane, recent_backup};
use crate::steps::change_settings::{self, prepare_rollout};
use crate::steps::readiness::ReadinessConditions;
use crate::steps::rolling::{self, RollingOptions, RollingTarget, steps};
use crate::steps::{lock_cluster, maintenance_cordon, trial};
use crate::tools::backup::trial_start::TrialChange;
use crate::wording::list_some;
use futures::future::try_join_all;
use kopsrun_cluster::kube::{KubeClient, Node};
use kopsrun_cluster::machine::ComponentKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The name of the command in run records.
pub const COMMAND: &str = "configure";

/// Options of `configure`, taken from those of `apply`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConfigureOptions {
    /// Change only the hosts in `rolling`.
    pub is_limited: bool,
    pub discard_edits: bool,
    pub without_trial: bool,
    #[serde(flatten)]
    pub rolling: RollingOptions,
}

/// The state that the steps share.
pub(crate) struct ConfigureContext {
    cx: RunContext,
    kube: KubeClient,
    spec: ClusterSpec,
    options: RollingOptions,
    drift: SettingsDrift,
}

pub(crate) struct ConfigureFindings {
    context: Arc<ConfigureContext>,
    notes: Vec<String>,
    trial: PlanPart,
    /// The control-plane nodes to change, in order.
    control_plane: Vec<RollingTarget>,
    kubelet_waves: Vec<Vec<RollingTarget>>,
}

/// Returns the node's updates of the kubelet if `is_kubelet`, else those of all other components.
fn select_updates(node: &NodeSettings, is_kubelet: bool) -> Vec<ComponentUpdate> {
    node.updates
        .iter()
        .filter(|update| (update.kind == ComponentKind::Kubelet) == is_kubelet)
        .cloned()
        .collect()
}

/// Refuses a change that is not safe, or that would overwrite a manual edit.
fn refuse_changes(drift: &SettingsDrift) -> Result<(), StepFailure> {
    if let Some((first, others)) = drift.refusals.split_first() {
        return Err(others
            .iter()
            .fold(StepFailure::new(first), StepFailure::hint));
    }

    let edited = || drift.nodes.iter().filter(|node| node.has_edit_in_the_way);
    let edits =
        edited().flat_map(|node| node.edits.iter().map(|edit| (&*node.host, edit.describe())));
    let mut hints = configuration::group_by_text(edits);
    if hints.is_empty() {
        return Ok(());
    }

    hints.extend(configuration::advise_keeping(
        edited().map(|node| (&*node.host, &*node.edits)),
    ));
    hints.push("to lose them, add: --discard-edits".to_owned());
    let message =
        "the new settings would undo changes that were made by hand on the nodes".to_owned();
    Err(StepFailure { message, hints })
}

impl ConfigureContext {
    fn target(&self, host: &str, node: &Node, drains: bool) -> RollingTarget {
        RollingTarget {
            name: node::name(node).to_owned(),
            host: host.to_owned(),
            is_node: drains,
            plane: self.spec.is_control_plane(host),
            ready: ReadinessConditions::default(),
        }
    }

    /// Returns the control-plane nodes to change, unhealthy ones first: the change may repair such
    /// a node, and no other may stop while it is down.
    async fn order_control_plane(&self, nodes: &[Node]) -> Result<Vec<RollingTarget>, StepFailure> {
        let site = &self.cx.site;
        let mut targets = Vec::new();
        for settings in self
            .drift
            .nodes
            .iter()
            .filter(|settings| !select_updates(settings, false).is_empty())
        {
            let host = &settings.host;
            let machine = read_machine(&site.host(host).await?).await?;
            let is_healthy =
                control_plane::find_stopped(&machine).is_none() && api::answers(site, host).await;
            let node = node::require_node(site, nodes, host)?;
            targets.push((is_healthy, self.target(host, node, false)));
        }

        targets.sort_by_key(|(is_healthy, _)| *is_healthy);
        Ok(targets.into_iter().map(|(_, target)| target).collect())
    }

    /// Returns the waves in which the kubelets change: one worker node alone, the other worker
    /// nodes as the budget allows, then the control-plane nodes one at a time.
    async fn order_kubelets(&self, nodes: &[Node]) -> Result<Vec<Vec<RollingTarget>>, StepFailure> {
        let site = &self.cx.site;
        let mut targets = Vec::new();
        for settings in &self.drift.nodes {
            let node = node::require_node(site, nodes, &settings.host)?;
            let updates = select_updates(settings, true);
            let is_begun = is_left_cordoned(&self.cx, node);
            let drains = is_begun
                || updates
                    .iter()
                    .flat_map(|update| &update.changes)
                    .any(rules::needs_drain);
            if is_begun || !updates.is_empty() {
                let mut target = self.target(&settings.host, node, drains);
                if drains {
                    target.ready.drivers = self.kube.drivers(&target.name).await?;
                }
                targets.push(target);
            }
        }

        let (planes, workers): (Vec<_>, Vec<_>) =
            targets.into_iter().partition(|target| target.plane);
        let counted = rolling::budget_nodes(
            site,
            nodes,
            &self.spec.control_plane_hosts,
            &rolling::names(&workers),
        );
        let waves = rolling::worker_waves(counted, self.options.budget, false)?.into_iter();
        let waves = waves.map(|names| {
            workers
                .iter()
                .filter(|worker| names.contains(&worker.name))
                .cloned()
                .collect()
        });
        Ok(waves
            .chain(planes.into_iter().map(|target| vec![target]))
            .collect())
    }

    /// Plans a trial start for the control-plane components that restart. It doesn't include etcd.
    async fn plan_trial(&self, targets: &[RollingTarget]) -> PlanPart {
        let restarts = |node: &&NodeSettings| {
            node.updates.iter().any(|update| {
                update.restarts && ComponentKind::CONTROL_PLANE.contains(&update.kind)
            })
        };
        let find = |host: &str| {
            self.drift
                .nodes
                .iter()
                .filter(restarts)
                .find(|node| node.host == host)
        };
        let hosts: Vec<_> = targets
            .iter()
            .filter_map(|target| Some(find(&target.host)?.host.clone()))
            .collect();
        if hosts.is_empty() {
            return PlanPart::default();
        }

        let change = |host: &str| TrialChange {
            version: None,
            manifests: find(host)
                .map(|node| node.desired.clone())
                .unwrap_or_default(),
            files: find(host)
                .into_iter()
                .flat_map(|node| &node.updates)
                .flat_map(|update| update.files.clone())
                .collect(),
        };
        trial::plan_trial(&self.cx, &hosts, "trial", "the new settings", change).await
    }
}

/// Returns true if an earlier run of `configure` has left the node cordoned for a drain.
fn is_left_cordoned(cx: &RunContext, node: &Node) -> bool {
    maintenance_cordon::holder(node).is_some_and(|id| {
        kopsrun_journal::summary(&cx.site.runs, &id).is_some_and(|run| run.meta.command == COMMAND)
    })
}

impl ConfigureFindings {
    fn plan_waves(&self, is_kubelet: bool, waves: Vec<Vec<RollingTarget>>) -> PlanPart {
        let ConfigureContext {
            cx,
            kube,
            options,
            drift,
            ..
        } = &*self.context;
        let updates: BTreeMap<_, _> = drift
            .nodes
            .iter()
            .map(|node| (node.host.clone(), select_updates(node, is_kubelet)))
            .collect();
        let (suffix, subject) = if is_kubelet {
            ("-kubelet", "kubelet")
        } else {
            ("", "control plane")
        };
        let rollout = prepare_rollout(cx, kube, COMMAND, suffix, options, updates.clone());

        let step = |wave: Vec<RollingTarget>| {
            let mut restarted: Vec<_> = wave
                .iter()
                .filter_map(|target| updates.get(&target.host))
                .flatten()
                .filter(|update| update.restarts)
                .map(|update| update.kind.program())
                .collect();
            restarted.dedup();
            let what = match restarted.join(", ").as_str() {
                "" => "write the files; nothing restarts".to_owned(),
                names => format!(
                    "write the files, restart {names}, and put the old files back if that fails"
                ),
            };
            let title = format!(
                "Configure the {subject} of {}",
                list_some(rolling::names(&wave))
            );
            steps::wave::step(&rollout, wave, title, &what)
        };

        let kind = if is_kubelet {
            DocumentKind::Kubelet
        } else {
            DocumentKind::Cluster
        };
        PlanPart::from_steps(options.join_waves(waves).into_iter().map(step))
            .ends_with(config_maps::step(&self.context, kind))
    }
}

impl Operation for ConfigureOptions {
    type Facts = ConfigureFindings;

    fn command(&self) -> &'static str {
        COMMAND
    }

    fn list_hosts(&self) -> Option<Vec<String>> {
        self.is_limited.then(|| self.rolling.hosts.clone())
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let site = &cx.site;
        let spec = ClusterSpec::read(site)?;
        let mut hosts = spec.hosts();
        hosts.retain(|host| !self.is_limited || self.rolling.hosts.contains(host));
        change_settings::wait_for_reverts(cx, &hosts).await?;

        let kube = node::open(site).await?;
        lock_cluster(cx).await?;
        rotation::refuse_under_way(site).await?;
        let nodes = addresses::list_nodes(site, &kube).await?;
        for host in &hosts {
            node::refuse_contested(site, &nodes, host)?;
        }
        hosts.retain(|host| node::find(site, &nodes, host).is_some());

        let mut drift = SettingsDrift::read(
            site,
            &kube,
            &spec,
            &hosts,
            self.is_limited,
            self.discard_edits,
        )
        .await?;
        refuse_changes(&drift)?;

        let checks = drift
            .nodes
            .iter_mut()
            .filter(|node| !node.updates.is_empty())
            .map(async |node| {
                let remote = site.host(&node.host).await?;
                change_settings::check_components(&remote, &node.updates).await?;
                certificate::add_names(&remote, node).await
            });
        try_join_all(checks.collect::<Vec<_>>()).await?;

        let context = Arc::new(ConfigureContext {
            cx: cx.clone(),
            kube,
            spec,
            options: self.rolling.clone(),
            drift,
        });
        let control_plane = context.order_control_plane(&nodes).await?;
        let kubelet_waves = context.order_kubelets(&nodes).await?;

        if let Some(first) = control_plane
            .iter()
            .chain(kubelet_waves.iter().flatten())
            .next()
        {
            let others = concurrent_maintenance::find_maintenance(&context.kube, &nodes).await?;
            concurrent_maintenance::refuse(&others, self.rolling.despite_others)?;
            self.rolling.hooks.check(cx, COMMAND, &first.host)?;
        }

        let drained: Vec<_> = kubelet_waves
            .iter()
            .flatten()
            .filter(|target| target.is_node)
            .collect();
        let mut notes = Vec::new();
        if !drained.is_empty() {
            notes.push(format!(
                "these kubelet settings need a drain of {}",
                crate::wording::list_some(drained.iter().map(|target| &target.name))
            ));
            notes.extend(
                rolling::survey_pods(cx, &context.kube, &drained, &self.rolling.drain).await?,
            );
        }

        if context.drift.restarts_control_plane() {
            if context.spec.control_plane_hosts.len() == 1 {
                notes.push(
                    "there is only one control-plane node, so the API may pause while it restarts"
                        .to_owned(),
                );
            }
            if let Some(limit) = self.rolling.backup_age {
                recent_backup::require_recent_backup(site, limit).await?;
            }
        }

        let mut trial = PlanPart::default();
        if !self.without_trial {
            trial = context.plan_trial(&control_plane).await;
        }
        Ok(ConfigureFindings {
            context,
            notes,
            trial,
            control_plane,
            kubelet_waves,
        })
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let mut parts = [
            facts.plan_waves(
                false,
                facts
                    .control_plane
                    .iter()
                    .map(|target| vec![target.clone()])
                    .collect(),
            ),
            facts.plan_waves(true, facts.kubelet_waves.clone()),
        ];

        // The kubelets go first if they get serving certificates: an API server with
        // `--kubelet-certificate-authority` reaches only kubelets whose certificates are signed.
        let updates = facts
            .context
            .drift
            .nodes
            .iter()
            .flat_map(|node| &node.updates);
        if updates
            .flat_map(|update| &update.changes)
            .any(SettingChange::requests_serving_certificate)
        {
            parts.reverse();
        }

        let part = PlanPart::from_notes(facts.notes.clone())
            .followed_by(facts.trial.clone())
            .followed_by(PlanPart::concat(&parts))
            .ends_with(proxy::step(&facts.context))
            .followed_by(add_ons::plan_part(&facts.context));
        Ok(OperationPlan::new("Change the cluster's settings", part))
    }

    async fn report(
        &self,
        cx: &RunContext,
        _: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let done = OperationReport::done("the nodes have the inventory's settings");
        Ok(ended.into_report(cx, done, rolling::UNDONE))
    }
}
