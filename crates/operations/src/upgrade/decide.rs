//! Decides from the state of the cluster whether and how it is upgraded. No I/O.

use super::add_ons::{self, KeptAddOns};
use super::catch_up::plan_catch_up;
use super::hand_edits::{self, KubeadmOutlook};
use super::kubernetes_change::{KubernetesChange, UpgradeTarget, VersionSupply};
use super::kubespray::{KubesprayInput, KubesprayUpgrade};
use super::{COMMAND, UpgradeFacts, UpgradeFindings, UpgradeOptions, UpgradePlan, VersionPlan};
use super::{check_requirements, collect_facts, package_sources, plan, route};
use crate::upgrade_etcd::{self, EtcdUpgradeFindings};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::concurrent_maintenance;
use kopsrun_state::{ClusterState, PlanChecks, PlanResult, PlanStop, collect_all};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::OperationReport;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, PlanPart, RunContext};
use kopsrun_steps::provisioner::NodeProvisioner;
use kopsrun_steps::rolling::{self, RollingContext};
use kopsrun_steps::trial;
use kopsrun_tools::backup::trial_start::TrialChange;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns everything that the steps of the upgrade need, or the reasons to refuse it.
pub(super) fn decide(
    cx: &RunContext,
    cli_options: &UpgradeOptions,
    state: &ClusterState,
) -> PlanResult<UpgradeFindings> {
    let mut facts = collect_facts::describe_cluster(&cx.site, cli_options, state)?;
    let mut options = package_sources::complete_versions(&cx.site, &facts, cli_options, state)?;
    let to = route::parse_version(&options.to)?;

    // An interrupted run may have upgraded etcd already. Then etcd is not checked again: the node
    // that the run left half-way may have a member that is down.
    let reached = if facts.is_begun { facts.etcd } else { None };
    let etcd = upgrade_etcd::decide_newest(cx, &options.etcd_options(), reached, state)?;
    facts.etcd = etcd.as_ref().map(|etcd| etcd.goal).or(facts.etcd);

    let (plan, kubespray) = plan_hosts(cx, &mut facts, &options, to, state)?;
    let drained: Vec<&str> = plan.nodes().iter().map(|node| node.name.as_str()).collect();
    let catch_up = plan_catch_up(cx, &facts.nodes, to, &options, state)?;
    let changes_etcd = etcd.as_ref().is_some_and(EtcdUpgradeFindings::disturbs);
    let is_idle = drained.is_empty() && kubespray.members.is_empty();
    if is_idle && (catch_up.steps.is_empty() || changes_etcd) {
        return Err(end_without_nodes(to, etcd));
    }

    // The operator is asked after the quick checks, and before the slow ones.
    let despite_others = options.rolling.despite_others;
    PlanChecks::default()
        .and(&state.refuse_rotation())
        .and(&concurrent_maintenance::refuse(
            &facts.others_at_work,
            despite_others,
        ))
        .finish()?;
    if is_idle {
        return Ok(UpgradeFindings {
            catch_up,
            to,
            ..UpgradeFindings::default()
        });
    }

    let keeps_pods = matches!(&facts.nodes[..], [only] if only.kubelet.minor == to.minor && only.is_control_plane);
    if !keeps_pods {
        let settings = &cli_options.rolling.drain;
        options.rolling.drain = settings.ask_about_losses(cx, &drained, state)?;
    }

    let mut targets = state.compute_once(&["upgrade_targets"], || {
        collect_facts::find_targets(&cx.site, &plan, &options.rolling, state)
    })?;
    for target in targets.values_mut() {
        target.next_containerd = kubespray.find_containerd(&target.node.host);
    }
    let upgrade = ClusterUpgrade {
        cx,
        state,
        targets,
        options,
        facts,
        plan,
        kubespray,
        to,
        keeps_pods,
    };
    upgrade.check_all(etcd, catch_up)
}

/// Orders the nodes, and decides what kubespray does. Adds to `facts` what follows from that.
fn plan_hosts(
    cx: &RunContext,
    facts: &mut UpgradeFacts,
    options: &UpgradeOptions,
    to: ReleaseVersion,
    state: &ClusterState,
) -> PlanResult<(UpgradePlan, Arc<KubesprayUpgrade>)> {
    let site = &cx.site;
    facts.first_host = KubesprayInput {
        site,
        state,
        facts,
        options,
        to,
    }
    .find_first()?;
    let plan = state.compute_once(&["upgrade_plan"], || plan(facts, to, options))?;

    let input = KubesprayInput {
        site,
        state,
        facts,
        options,
        to,
    };
    let kubespray =
        state.compute_once(&["upgrade_kubespray"], || input.decide(&plan).map(Arc::new))?;
    facts.etcd = kubespray.members.oldest.or(facts.etcd);
    Ok((plan, kubespray))
}

/// Returns the end of a run in which all selected nodes already have the version `to`.
fn end_without_nodes(to: ReleaseVersion, etcd: Option<EtcdUpgradeFindings>) -> PlanStop {
    let Some(etcd) = etcd.filter(EtcdUpgradeFindings::disturbs) else {
        let text = "all selected nodes already run this version; nothing was changed";
        return OperationReport::done(text).into();
    };

    let why = OperationError::new(format!(
        "all selected nodes already run v{to}; only etcd needs an upgrade"
    ));
    let hint = suggest_command(
        "pass the same releases as --programs or --image to",
        "kopsrun etcd upgrade --to",
    )
    .value(&etcd.goal);
    why.hint(hint).into()
}

/// The input that all checks of one upgrade share.
struct ClusterUpgrade<'a> {
    cx: &'a RunContext,
    state: &'a ClusterState,
    /// The options with full versions, and with the operator's consent to losses.
    options: UpgradeOptions,
    facts: UpgradeFacts,
    plan: UpgradePlan,
    /// The nodes that the plan changes, by name.
    targets: BTreeMap<String, UpgradeTarget>,
    kubespray: Arc<KubesprayUpgrade>,
    to: ReleaseVersion,
    /// See [`KubernetesChange::keeps_pods`].
    keeps_pods: bool,
}

impl ClusterUpgrade<'_> {
    fn check_all(
        &self,
        etcd: Option<EtcdUpgradeFindings>,
        catch_up: PlanPart,
    ) -> PlanResult<UpgradeFindings> {
        let keeps_chain = check_requirements::needs_cross_certificate(&self.targets, self.state);
        let etcd_version = plan::check_etcd_version(&self.facts, self.to, &self.options);
        let add_ons = self.check_add_ons();
        let supplies = collect_all(self.plan.versions.iter().map(|one| self.find_supply(one)));
        let machines = self.check_machines();
        let outlook = self.check_edits();
        let pods = self.check_pods();
        let removed_apis = self.describe_removed_apis();
        let backup = self.find_backup();
        PlanChecks::default()
            .and(&etcd_version)
            .and(&keeps_chain)
            .and(&add_ons)
            .and(&supplies)
            .and(&machines)
            .and(&outlook)
            .and(&pods)
            .and(&backup)
            .finish()?;

        let keeps_chain = keeps_chain?;
        let add_ons = add_ons?;
        let supplies = supplies?;
        let outlook = outlook?;
        let mut notes = self.plan.notes.clone();
        notes.extend(etcd_version?);
        if keeps_chain {
            notes.push(check_requirements::CHAIN_NOTE.to_owned());
        }
        notes.extend(add_ons.notes);
        notes.extend(supplies.iter().flat_map(|supply| supply.notes.clone()));
        notes.extend(machines?);
        notes.extend(outlook.notes.iter().cloned());
        notes.extend(pods?);
        notes.extend(self.kubespray.notes.iter().cloned());
        notes.extend(removed_apis?);
        let backup = backup?;
        let outdates_backups = backup.is_some() && self.changes_control_plane();
        notes.extend(backup);

        let rolls = self.build_rolls(supplies, &add_ons.skipped_phases, keeps_chain);
        let trials = self.plan_trials(&outlook);
        let step_files = rolls
            .iter()
            .map(|(change, rollout)| change.check_step_files(rollout, self.state));
        let step_files = collect_all(step_files);
        let targets = self.targets.values().map(|target| &target.node);
        let rolling = &self.options.rolling;
        let hooks = rolling.check_hooks(super::COMMAND, targets, &self.cx.site, self.state);
        PlanChecks::default()
            .and(&step_files)
            .and(&hooks)
            .finish()?;
        notes.extend(hooks?);
        Ok(UpgradeFindings {
            notes,
            catch_up,
            trials: trials?,
            etcd,
            kubespray: Arc::clone(&self.kubespray),
            rolls,
            to: self.to,
            outdates_backups,
            nodes: count_of(self.targets.len(), "node"),
        })
    }

    /// Returns the provisioner of each control-plane node that is upgraded.
    fn list_control_plane_provisioners(&self) -> Vec<&NodeProvisioner> {
        let targets = self.targets.values();
        let control_plane = targets.filter(|target| target.node.is_control_plane);
        control_plane.map(|target| &target.provisioner).collect()
    }

    fn changes_control_plane(&self) -> bool {
        self.targets
            .values()
            .any(|target| target.node.is_control_plane)
    }

    fn check_add_ons(&self) -> PlanResult<KeptAddOns> {
        let provisioners = self.list_control_plane_provisioners();
        if self.options.back || !provisioners.contains(&&NodeProvisioner::Kubeadm) {
            return Ok(KeptAddOns::default());
        }
        let first = self.plan.versions[0].version;
        add_ons::check(first, self.options.discard_edits, self.state)
    }

    fn find_supply(&self, one: &VersionPlan) -> PlanResult<VersionSupply> {
        if self.options.back {
            return Ok(VersionSupply::default());
        }
        let key = ["upgrade_supply", &one.version.to_string()];
        self.state.compute_once(&key, || {
            let change = KubernetesChange::new(one, &self.targets, false);
            change.find_supply(self.cx, one.version == self.to, self.state)
        })
    }

    fn check_machines(&self) -> PlanResult<Vec<String>> {
        if self.options.back {
            return Ok(Vec::new());
        }
        let route: Vec<_> = self.plan.versions.iter().map(|one| one.version).collect();
        self.state.compute_once(&["upgrade_requirements"], || {
            check_requirements::check(&self.cx.site, &self.targets, &route, self.state)
        })
    }

    fn check_edits(&self) -> PlanResult<KubeadmOutlook> {
        if self.options.back {
            return Ok(KubeadmOutlook::default());
        }
        hand_edits::check(&self.targets, self.options.discard_edits, self.state)
    }

    fn check_pods(&self) -> PlanResult<Vec<String>> {
        if self.keeps_pods {
            return Ok(vec![
                "the pods keep running: the only node needs no drain for a patch release"
                    .to_owned(),
            ]);
        }
        let nodes: Vec<_> = self.targets.values().map(|target| &target.node).collect();
        rolling::survey_pods(&nodes, &self.options.rolling.drain, self.state)
    }

    fn describe_removed_apis(&self) -> PlanResult<Vec<String>> {
        if !self.changes_control_plane() {
            return Ok(Vec::new());
        }
        check_requirements::describe_removed_apis(&self.cx.site, self.to, self.state)
    }

    /// Returns a note on the backup that a change of the control plane or of etcd needs, or `None` if no backup
    /// is required.
    fn find_backup(&self) -> PlanResult<Option<String>> {
        let Some(limit) = self.options.rolling.backup_age else {
            return Ok(None);
        };
        // A rollback needs no recent backup: it is used when something is already broken.
        if self.options.back || !self.changes_control_plane() && self.kubespray.members.is_empty() {
            return Ok(None);
        }

        let set = self.state.require_recent_backup(limit)?;
        Ok(Some(format!("the backup {set} is recent and verified")))
    }

    /// Returns the change and the rollout of each version. `supplies` has one entry for each.
    fn build_rolls(
        &self,
        supplies: Vec<VersionSupply>,
        skipped_phases: &[String],
        keeps_chain: bool,
    ) -> Vec<(Arc<KubernetesChange>, Arc<RollingContext>)> {
        let progress = Arc::default();
        let mut rolls = Vec::new();
        for (one, supply) in self.plan.versions.iter().zip(supplies) {
            let mut change = KubernetesChange::new(one, &self.targets, self.options.back)
                .keep_certificates(keeps_chain)
                .with_kubespray(Arc::clone(&self.kubespray))
                .with_supply(supply, skipped_phases);
            change.keeps_pods = self.keeps_pods;
            let change = Arc::new(change);

            let rollout = Arc::new(RollingContext {
                command: COMMAND,
                step_suffix: if one.version == self.to {
                    String::new()
                } else {
                    format!("-{}", change.version)
                },
                cx: self.cx.clone(),
                options: self.options.rolling.clone(),
                change: Arc::clone(&change) as _,
                progress: Arc::clone(&progress),
            });
            rolls.push((change, rollout));
        }
        rolls
    }

    fn plan_trials(&self, outlook: &KubeadmOutlook) -> PlanResult<PlanPart> {
        // A trial start must not delay a node that an interrupted run left half-way.
        if self.options.back || self.options.without_trial || self.facts.is_begun {
            return Ok(PlanPart::default());
        }

        let trials = self
            .plan
            .versions
            .iter()
            .map(|one| self.plan_trial(one, outlook));
        let trials = collect_all(trials)?.into_iter();
        Ok(trials.fold(PlanPart::default(), PlanPart::followed_by))
    }

    /// Plans a trial start of the control plane, unless an API server of the cluster already runs
    /// that version or a newer one.
    fn plan_trial(&self, one: &VersionPlan, outlook: &KubeadmOutlook) -> PlanResult<PlanPart> {
        let nodes = one.waves.iter().flatten();
        let control_plane = nodes.filter(|node| node.is_control_plane);
        let hosts: Vec<_> = control_plane.map(|node| node.host.clone()).collect();
        let mut servers = self.facts.nodes.iter().map(|node| node.server);
        if hosts.is_empty() || servers.any(|server| server >= Some(one.version)) {
            return Ok(PlanPart::default());
        }

        let manifests = outlook.predict_manifests(one.version, self.state)?;
        let change = |host: &str| TrialChange {
            version: Some(one.version),
            manifests: manifests.get(host).cloned().unwrap_or_default(),
            files: Vec::new(),
        };
        let version = format!("v{}", one.version);
        let id = format!("trial-{version}");
        trial::plan_trial(self.cx, &hosts, &id, &version, change, self.state)
    }
}
