//! Decides from the state of the cluster which nodes change, and in which order. No I/O.

use super::{
    COMMAND, ComponentGroup, ConfigureContext, ConfigureFindings, ConfigureOptions, select_updates,
};
use kopsrun_cluster::kube::Node;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::configuration::{self, pod, rules};
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_facts::{control_plane, node};
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_options;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanImpact, PlanPart, RunContext};
use kopsrun_steps::readiness::ReadinessConditions;
use kopsrun_steps::rolling::{self, RollingTarget};
use kopsrun_steps::settings_drift::{DriftScope, NodeSettings, SettingsDrift};
use kopsrun_steps::{change_settings, maintenance_cordon, trial};
use kopsrun_tools::backup::trial_start::TrialChange;
use std::sync::Arc;

/// Returns everything that the steps need, or all reasons to refuse the new settings.
pub(super) fn decide(
    cx: &RunContext,
    options: &ConfigureOptions,
    state: &ClusterState,
) -> PlanResult<ConfigureFindings> {
    let spec = ClusterSpec::read(&cx.site)?;
    let nodes = state.nodes();
    PlanChecks::default()
        .and(&state.refuse_rotation())
        .and(&nodes)
        .finish()?;
    let nodes = nodes?;

    let mut drift = compare_settings(&cx.site, &spec, options, nodes, state)?;
    refuse_changes(&drift)?;
    collect_all(
        drift
            .nodes
            .iter_mut()
            .map(|node| complete_updates(node, state)),
    )?;

    let context = ConfigureContext {
        cx: cx.clone(),
        spec,
        options: options.rolling.clone(),
        drift,
    };
    let control_plane = context.order_control_plane(nodes, state);
    let kubelet_waves =
        state.compute_once(&["kubelet_waves"], || context.order_kubelets(nodes, state));
    PlanChecks::default()
        .and(&control_plane)
        .and(&kubelet_waves)
        .finish()?;
    let control_plane = control_plane?;
    let kubelet_waves = kubelet_waves?;

    let targets = control_plane.iter().chain(kubelet_waves.iter().flatten());
    let maintenance = if targets.clone().next().is_some() {
        state
            .check_other_maintenance(context.options.despite_others)
            .map(drop)
    } else {
        Ok(())
    };
    let hooks = context
        .options
        .check_hooks(COMMAND, targets, &cx.site, state);
    let drain_notes = context.check_drains(&kubelet_waves, state);
    let trial = if options.without_trial {
        Ok(PlanPart::default())
    } else {
        context.plan_trial(&control_plane, state)
    };
    PlanChecks::default()
        .and(&maintenance)
        .and(&hooks)
        .and(&drain_notes)
        .and(&context.check_backup(state))
        .and(&trial)
        .finish()?;

    let mut notes = drain_notes?;
    notes.extend(context.describe_api_pause());
    notes.extend(hooks?);
    Ok(ConfigureFindings {
        context: Arc::new(context),
        notes,
        trial: trial?,
        control_plane,
        kubelet_waves,
    })
}

/// Compares the settings of the selected hosts that are nodes with the inventory.
fn compare_settings(
    site: &ClusterSite,
    spec: &ClusterSpec,
    options: &ConfigureOptions,
    nodes: &[Node],
    state: &ClusterState,
) -> PlanResult<SettingsDrift> {
    let mut hosts = options.select_hosts(spec);
    let has_node = |host: &str| state.find_node(site, nodes, host).is_some();
    let unmatched = hosts.iter().filter(|host| !has_node(host));
    collect_all(unmatched.map(|host| Ok(node::refuse_contested(site, nodes, host)?)))?;
    hosts.retain(|host| has_node(host));

    let scope = DriftScope {
        hosts: &hosts,
        is_limited: options.is_limited,
        discards_edits: options.discard_edits,
    };
    SettingsDrift::decide(site, spec, &scope, state)
}

/// Refuses a change that is not safe, or that would overwrite a manual edit.
fn refuse_changes(drift: &SettingsDrift) -> Result<(), OperationError> {
    if let Some((first, others)) = drift.refusals.split_first() {
        return Err(others
            .iter()
            .fold(OperationError::new(first), OperationError::hint));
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
    let discard = suggest_options("to lose them, add", "--discard-edits");
    let message =
        "the new settings would undo changes that were made by hand on the nodes".to_owned();
    Err(OperationError::new(message).hints(hints).hint(discard))
}

/// Refuses a node whose components would not take their updates. If its API server's certificate
/// lacks names, adds a new certificate to the updates.
fn complete_updates(node: &mut NodeSettings, state: &ClusterState) -> PlanResult<()> {
    if node.updates.is_empty() {
        return Ok(());
    }

    let host = state.host(&node.host);
    change_settings::check_components(host, &node.updates)?;

    let kind = ComponentKind::ApiServer;
    if !node.missing_names.is_empty()
        && let Some(manifest) = node.desired.get(&kind)
        && let Some(update) = node.updates.iter_mut().find(|update| update.kind == kind)
    {
        let path = pod::find_certificate(manifest).unwrap_or_default();
        let certificate = host.certificate_with_names(&path, &node.missing_names)?;
        update.files.insert(0, certificate.clone());
    }
    Ok(())
}

fn is_control_plane_healthy(host: ClusterHost<'_>) -> PlanResult<bool> {
    Ok(control_plane::find_stopped(host.machine()?).is_none() && host.is_api_server_ready()?)
}

/// Returns true if an earlier run of `configure` has left the node cordoned for a drain.
fn is_left_cordoned(node: &Node, state: &ClusterState) -> PlanResult<bool> {
    let Some(id) = maintenance_cordon::holder(node) else {
        return Ok(false);
    };

    let run_id = id.clone();
    let is_configure = state.read_input(&["is_configure_run", &id], move |reader| {
        let run = kopsrun_journal::summary(&reader.site.runs, &run_id);
        Ok(run.is_some_and(|run| run.meta.command == COMMAND))
    });
    is_configure.copied()
}

impl ConfigureContext {
    fn target(&self, host: &str, node: &Node, drains: bool) -> RollingTarget {
        RollingTarget {
            name: node::name(node).to_owned(),
            host: host.to_owned(),
            is_node: drains,
            is_control_plane: self.spec.is_control_plane(host),
            ready: ReadinessConditions::default(),
        }
    }

    /// Returns the control-plane nodes to change, unhealthy ones first: the change may repair such
    /// a node, and no other may stop while it is down.
    fn order_control_plane(
        &self,
        nodes: &[Node],
        state: &ClusterState,
    ) -> PlanResult<Vec<RollingTarget>> {
        let all = self.drift.nodes.iter();
        let changed = all
            .filter(|settings| !select_updates(settings, ComponentGroup::ControlPlane).is_empty());
        let mut targets = collect_all(changed.map(|NodeSettings { host, .. }| {
            let is_healthy = is_control_plane_healthy(state.host(host))?;
            let node = node::require_node(&self.cx.site, nodes, host)?;
            Ok((is_healthy, self.target(host, node, false)))
        }))?;

        targets.sort_by_key(|(is_healthy, _)| *is_healthy);
        Ok(targets.into_iter().map(|(_, target)| target).collect())
    }

    /// Returns `None` if the node's kubelet needs no change.
    fn find_kubelet_target(
        &self,
        settings: &NodeSettings,
        nodes: &[Node],
        state: &ClusterState,
    ) -> PlanResult<Option<RollingTarget>> {
        let node = state.require_node(&self.cx.site, nodes, &settings.host)?;
        let updates = select_updates(settings, ComponentGroup::Kubelet);
        let is_begun = is_left_cordoned(node, state)?;
        if !is_begun && updates.is_empty() {
            return Ok(None);
        }

        let mut changes = updates.iter().flat_map(|update| &update.changes);
        let drains = is_begun || changes.any(rules::needs_drain);
        let mut target = self.target(&settings.host, node, drains);
        if drains {
            target.ready.drivers = state.csi_drivers(&target.name)?.to_vec();
        }
        Ok(Some(target))
    }

    /// Returns the waves in which the kubelets change: one worker node alone, the other worker
    /// nodes as the budget allows, then the control-plane nodes one at a time.
    fn order_kubelets(
        &self,
        nodes: &[Node],
        state: &ClusterState,
    ) -> PlanResult<Vec<Vec<RollingTarget>>> {
        let all = self.drift.nodes.iter();
        let targets = collect_all(all.map(|one| self.find_kubelet_target(one, nodes, state)))?;
        let (control_plane, workers): (Vec<_>, Vec<_>) = targets
            .into_iter()
            .flatten()
            .partition(|target| target.is_control_plane);

        let counted = rolling::budget_nodes(
            &self.cx.site,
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
            .chain(control_plane.into_iter().map(|target| vec![target]))
            .collect())
    }

    /// Refuses drains that would lose pods. Returns the notes about the drains.
    fn check_drains(
        &self,
        kubelet_waves: &[Vec<RollingTarget>],
        state: &ClusterState,
    ) -> PlanResult<Vec<String>> {
        let targets = kubelet_waves.iter().flatten();
        let drained: Vec<_> = targets.filter(|target| target.is_node).collect();
        if drained.is_empty() {
            return Ok(Vec::new());
        }

        let mut notes = vec![format!(
            "these kubelet settings need a drain of {}",
            list_some(drained.iter().map(|target| &target.name))
        )];
        notes.extend(rolling::survey_pods(&drained, &self.options.drain, state)?);
        Ok(notes)
    }

    fn check_backup(&self, state: &ClusterState) -> PlanResult<()> {
        if self.drift.restarts_control_plane()
            && let Some(limit) = self.options.backup_age
        {
            state.require_recent_backup(limit)?;
        }
        Ok(())
    }

    fn describe_api_pause(&self) -> Option<String> {
        let note = "the API may pause while the only control-plane node restarts";
        let is_alone = self.spec.control_plane_hosts.len() == 1;
        (is_alone && self.drift.restarts_control_plane())
            .then(|| PlanImpact::Downtime.describe(note))
    }

    /// Plans a trial start for the control-plane components that restart. It doesn't include etcd.
    fn plan_trial(&self, targets: &[RollingTarget], state: &ClusterState) -> PlanResult<PlanPart> {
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
            return Ok(PlanPart::default());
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
        trial::plan_trial(&self.cx, &hosts, "trial", "the new settings", change, state)
    }
}
