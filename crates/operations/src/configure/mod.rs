//! A part of `apply` that gives the cluster the inventory's settings.
//!
//! The order is: a trial start, the control-plane nodes one at a time, the kubelets, kube-proxy,
//! the add-ons. Each of kubeadm's ConfigMaps is written only after all its nodes have taken the
//! change, so a change that fails never reaches an upgrade or a new node.

mod add_ons;
pub(crate) mod config_maps;
mod decide;
mod proxy;
#[cfg(test)]
mod whole_plan_tests;

use crate::Operation;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::configuration::changes::SettingChange;
use kopsrun_facts::configuration::documents::DocumentKind;
use kopsrun_facts::configuration::update::ComponentUpdate;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_steps::change_settings::{self, prepare_rollout};
use kopsrun_steps::lock_cluster;
use kopsrun_steps::rolling::{self, RollingOptions, RollingTarget, steps};
use kopsrun_steps::settings_drift::{NodeSettings, SettingsDrift};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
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

/// The components of a node that get their new settings together.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ComponentGroup {
    /// All components other than the kubelet.
    ControlPlane,
    Kubelet,
}

/// Returns the node's updates of the components in `group`.
fn select_updates(node: &NodeSettings, group: ComponentGroup) -> Vec<ComponentUpdate> {
    let is_kubelet = group == ComponentGroup::Kubelet;
    node.updates
        .iter()
        .filter(|update| (update.kind == ComponentKind::Kubelet) == is_kubelet)
        .cloned()
        .collect()
}

impl ConfigureOptions {
    fn select_hosts(&self, spec: &ClusterSpec) -> Vec<String> {
        let mut hosts = spec.hosts();
        hosts.retain(|host| !self.is_limited || self.rolling.hosts.contains(host));
        hosts
    }
}

impl ConfigureFindings {
    fn describe_impacts(&self) -> Vec<String> {
        let nodes = self.context.drift.nodes.iter();
        let updates = nodes.flat_map(|node| &node.updates);
        let restarting = updates.filter(|update| update.restarts);
        let programs: BTreeSet<_> = restarting.map(|update| update.kind.program()).collect();

        let mut notes = Vec::new();
        notes.extend(rolling::describe_drains(&self.kubelet_waves));
        if !programs.is_empty() {
            notes.push(PlanImpact::Restart.describe(list_some(programs)));
        }
        // A restart is faster than an upgrade or a reboot.
        let waves = self.control_plane.len() + self.kubelet_waves.len();
        notes.push(PlanImpact::estimate_time(waves.max(1)));
        notes
    }

    fn plan_waves(&self, group: ComponentGroup, waves: Vec<Vec<RollingTarget>>) -> PlanPart {
        let ConfigureContext {
            cx, options, drift, ..
        } = &*self.context;
        let updates: BTreeMap<_, _> = drift
            .nodes
            .iter()
            .map(|node| (node.host.clone(), select_updates(node, group)))
            .collect();
        let (suffix, subject) = match group {
            ComponentGroup::ControlPlane => ("", "control plane"),
            ComponentGroup::Kubelet => ("-kubelet", "kubelet"),
        };
        let rollout = prepare_rollout(cx, COMMAND, suffix, options, updates.clone());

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

        let kind = match group {
            ComponentGroup::ControlPlane => DocumentKind::Cluster,
            ComponentGroup::Kubelet => DocumentKind::Kubelet,
        };
        PlanPart::from_steps(options.join_waves(waves).into_iter().map(step))
            .ends_with(config_maps::step(&self.context, kind))
    }
}

impl Operation for ConfigureOptions {
    type Facts = ConfigureFindings;

    const DRAINS_NODES: bool = true;

    fn command(&self) -> &'static str {
        COMMAND
    }

    fn list_hosts(&self) -> Option<Vec<String>> {
        self.is_limited.then(|| self.rolling.hosts.clone())
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        let hosts = self.select_hosts(&ClusterSpec::read(&cx.site)?);
        change_settings::wait_for_reverts(cx, &hosts).await?;
        // An unreachable API explains more than a failure of the lock would.
        cx.kube().await?;
        lock_cluster(cx).await
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        decide::decide(cx, self, state)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let mut parts = [
            facts.plan_waves(
                ComponentGroup::ControlPlane,
                facts
                    .control_plane
                    .iter()
                    .map(|target| vec![target.clone()])
                    .collect(),
            ),
            facts.plan_waves(ComponentGroup::Kubelet, facts.kubelet_waves.clone()),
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
            .with_notes(facts.describe_impacts())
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
