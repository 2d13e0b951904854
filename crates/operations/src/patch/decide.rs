//! Decides from the state of the cluster which hosts are patched, and in which order. No I/O.

use super::advisory::{self, ScannerFinding};
use super::system_change::SystemChange;
use super::{COMMAND, PatchFindings, PatchOptions, RebootPolicy, packages, pending, report};
use kopsrun_cluster::kube::kubelet_version;
use kopsrun_cluster::machine::{ComponentKind, KernelState};
use kopsrun_cluster::{ObservedMember, ReleaseVersion};
use kopsrun_facts::etcd::host_members;
use kopsrun_facts::system_packages::SystemState;
use kopsrun_facts::template::container_runtime::ContainerRuntime;
use kopsrun_facts::{machine, node};
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::list_texts;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanImpact, RunContext, groups};
use kopsrun_steps::drain::DrainSettings;
use kopsrun_steps::rolling::{self, RollingContext, RollingOptions, RollingTarget};
use kopsrun_steps::{machine_rules, maintenance_cordon, readiness};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns everything that the steps need, or the reasons to refuse.
pub(super) fn decide(
    cx: &RunContext,
    options: &PatchOptions,
    state: &ClusterState,
) -> PlanResult<PatchFindings> {
    let advisory = read_advisory(options, state);
    PlanChecks::default()
        .and(&check_package_names(&options.packages))
        .and(&advisory)
        .finish()?;

    // Ask about losses first: that takes seconds, and the search for updates takes minutes.
    let rolling = RollingOptions {
        drain: ask_about_losses(cx, &options.rolling, state)?,
        ..options.rolling.clone()
    };
    let change = Arc::new(find_updates(&cx.site, options, state)?);
    if cx.mode.plan_only && !cx.is_preview() && cx.site.recording.is_none() {
        // The counts are of use even if the plan is refused.
        let found = Arc::clone(&change);
        state.read_input(&["pending_counts"], move |reader| {
            pending::write_counts(reader.require_run()?, &found);
            Ok(())
        })?;
    }
    let rollout = Arc::new(RollingContext {
        command: COMMAND,
        step_suffix: String::new(),
        cx: cx.clone(),
        options: rolling,
        change: Arc::clone(&change) as _,
        progress: Arc::default(),
    });

    let patch = ClusterPatch {
        site: &cx.site,
        state,
        options: &rollout.options,
        change: &change,
        targets: list_targets(&cx.site, &change, state)?,
    };
    let (notes, waves) = patch.check_all()?;
    Ok(PatchFindings {
        change,
        advisory: advisory?.to_vec(),
        rollout,
        notes,
        waves,
    })
}

fn check_package_names(names: &[String]) -> Result<(), OperationError> {
    let is_odd = |name: &&String| name.is_empty() || !packages::is_plain(name);
    match names.iter().find(is_odd) {
        Some(odd) => Err(OperationError::new(format!(
            "'{odd}' is not a valid package name"
        ))),
        None => Ok(()),
    }
}

/// Returns no findings without `--advisory`.
fn read_advisory<'a>(
    options: &PatchOptions,
    state: &'a ClusterState,
) -> PlanResult<&'a [ScannerFinding]> {
    let Some(file) = options.advisory.clone() else {
        return Ok(&[]);
    };
    let key = ["advisory", &file.display().to_string()];
    let findings = state.read_input(&key, move |_| advisory::read(&file))?;
    Ok(findings)
}

/// Returns the settings of the drains, with the consent that the operator gives now.
fn ask_about_losses(
    cx: &RunContext,
    options: &RollingOptions,
    state: &ClusterState,
) -> PlanResult<DrainSettings> {
    let nodes = state.nodes()?;
    let hosts = options.hosts.iter();
    let selected = hosts.filter_map(|host| state.find_node(&cx.site, nodes, host));
    let selected: Vec<&str> = selected.map(node::name).collect();

    // Only a node that has updates is drained, so it is too early to refuse.
    let answer = options
        .drain
        .ask_about_losses(cx, &selected, state)
        .attempt()?;
    Ok(answer.unwrap_or_else(|why| {
        let hints = list_texts(&why.hints).join("; ");
        let text = format!("on a node that has updates, {}: {hints}", why.message);
        state.inform(None, text);
        options.drain.clone()
    }))
}

/// Returns true for a control-plane or etcd host.
fn is_server(site: &ClusterSite, host: &String) -> bool {
    groups::is_member(site, host) || groups::control_plane_hosts(site).contains(host)
}

/// Returns the selected hosts that belong to the cluster. Refuses if there is none.
fn select_hosts<'a>(
    site: &ClusterSite,
    selected: &'a [String],
    state: &ClusterState,
) -> PlanResult<Vec<&'a str>> {
    let nodes = state.nodes()?;
    let mut checks = PlanChecks::default();
    let mut hosts = Vec::new();
    for host in selected {
        let has_node = state.find_node(site, nodes, host).is_some();
        if !has_node {
            checks = checks.and(&node::refuse_contested(site, nodes, host));
        }
        if has_node || is_server(site, host) {
            hosts.push(host.as_str());
        }
    }
    checks.finish()?;

    if hosts.is_empty() {
        return Err(
            OperationError::new("none of the selected hosts belongs to the cluster").into(),
        );
    }
    Ok(hosts)
}

/// Returns the change with the updates of each host. The package lists of the hosts are refreshed,
/// even if only a plan is made.
fn find_updates(
    site: &ClusterSite,
    options: &PatchOptions,
    state: &ClusterState,
) -> PlanResult<SystemChange> {
    let hosts = select_hosts(site, &options.rolling.hosts, state)?;
    // These faults show at once, so they must not wait for the search on the other hosts.
    state.compute_once(&["patch_host_checks"], || {
        options.rolling.check_hosts(site, &hosts, |host| {
            packages::restartable_services(site, host)?;
            state.host(host).require_reachable()
        })
    })?;

    let selection = options.to_selection();
    let unfinished = state.read_input(&["unfinished_patch"], |reader| {
        report::find_unfinished_report(reader.require_run()?)
    });
    let systems = options.rolling.check_hosts(site, &hosts, |host| {
        let system = state.host(host).pending_updates(&selection)?;
        require_classes(host, system)?;
        Ok(system)
    })?;
    require_installed(&options.packages, &systems)?;

    let mut report = unfinished?.clone();
    let mut by_host = BTreeMap::new();
    for (host, system) in hosts.into_iter().zip(systems) {
        report
            .entry(host.to_owned())
            .or_insert_with(|| report::PatchedHost {
                boot_id_before: system.boot_id.clone(),
                ..Default::default()
            });
        by_host.insert(host.to_owned(), system.clone());
    }
    Ok(SystemChange {
        options: options.clone(),
        hosts: by_host,
        report: report.into(),
        is_report_saved: false.into(),
    })
}

/// Refuses `--security` for a host whose updates it would never find.
fn require_classes(host: &str, system: &SystemState) -> Result<(), OperationError> {
    if !system.is_system_unclassified || system.unclassified.is_empty() {
        return Ok(());
    }
    Err(OperationError::new(format!(
        "{host}: its system's package sources mark no security updates, so --security can't judge the updates of {}",
        list_some(&system.unclassified)
    ))
    .hint("to install all updates, run the command without --security"))
}

/// Refuses a name in `--package` that no host has.
fn require_installed(names: &[String], systems: &[&SystemState]) -> Result<(), OperationError> {
    let is_missing = |name: &&String| !systems.iter().any(|system| system.has.contains(name));
    match names.iter().find(is_missing) {
        Some(name) => Err(OperationError::new(format!(
            "the package {name} is not installed on any selected host"
        ))),
        None => Ok(()),
    }
}

/// Returns the hosts that have work left.
fn list_targets(
    site: &ClusterSite,
    change: &SystemChange,
    state: &ClusterState,
) -> PlanResult<Vec<RollingTarget>> {
    let nodes = state.nodes()?;
    let control_plane_hosts = groups::control_plane_hosts(site);
    let targets = change.hosts.iter().map(|(host, system)| {
        let node = state.find_node(site, nodes, host);
        if change.is_done(host, system) && !node.is_some_and(maintenance_cordon::is_held) {
            return Ok(None);
        }

        let mut ready = readiness::ReadinessConditions::default();
        if let Some(node) = node {
            node::check_inventory_groups(site, node, host)?;
            ready.drivers = state.csi_drivers(node::name(node))?.to_vec();
        }
        Ok(Some(RollingTarget {
            name: node.map_or(host.as_str(), node::name).to_owned(),
            host: host.clone(),
            is_node: node.is_some(),
            is_control_plane: control_plane_hosts.contains(host),
            ready,
        }))
    });
    Ok(collect_all(targets)?.into_iter().flatten().collect())
}

/// The input that all checks of one run share.
struct ClusterPatch<'a> {
    site: &'a ClusterSite,
    state: &'a ClusterState,
    options: &'a RollingOptions,
    change: &'a SystemChange,
    /// The hosts that have work left.
    targets: Vec<RollingTarget>,
}

impl ClusterPatch<'_> {
    /// Returns the notes for the plan, and the targets in waves. Refuses if the cluster can't do
    /// without the hosts while they are patched.
    fn check_all(&self) -> PlanResult<(Vec<String>, Vec<Vec<RollingTarget>>)> {
        if self.targets.is_empty() {
            return Ok(Default::default());
        }
        let (servers, workers): (Vec<_>, Vec<_>) = self
            .targets
            .iter()
            .cloned()
            .partition(|target| is_server(self.site, &target.host));

        let hooks = self
            .options
            .check_hooks(COMMAND, &self.targets, self.site, self.state);
        let others = self
            .state
            .check_other_maintenance(self.options.despite_others);
        let reboots = self.check_reboots();
        let pods = self.check_pods();
        let server_notes = self.check_servers(&servers);
        let worker_waves = self
            .state
            .compute_once(&["patch_waves"], || self.split_workers(&workers, &servers));
        PlanChecks::default()
            .and(&hooks)
            .and(&others)
            .and(&reboots)
            .and(&pods)
            .and(&server_notes)
            .and(&worker_waves)
            .finish()?;

        let mut notes = others?;
        notes.push(self.change.describe_updates());
        notes.extend(reboots?);
        notes.extend(self.change.describe_gaps());
        notes.extend(pods?);
        notes.extend(server_notes?);
        notes.extend(hooks?);

        let servers = self.sort_servers(servers)?.into_iter();
        let server_waves = servers.map(|target| vec![target]);
        Ok((notes, server_waves.chain(worker_waves?).collect()))
    }

    /// Refuses hosts that wouldn't come back from a reboot. Returns a note if one of the hosts is the
    /// controller.
    fn check_reboots(&self) -> PlanResult<Option<String>> {
        if self.change.options.reboot == RebootPolicy::Never {
            return Ok(None);
        }

        let own_boot = self.state.read_input(&["controller_boot_id"], |_| {
            Ok(KernelState::read_local().boot_id)
        });
        let hosts = self
            .targets
            .iter()
            .map(|target| self.state.host(&target.host));
        collect_all(hosts.map(|host| check_boot(self.site, host, self.state)))?;

        let own_boot = own_boot?;
        let is_controller = |target: &&RollingTarget| {
            !own_boot.is_empty() && self.change.hosts[&target.host].boot_id == *own_boot
        };
        Ok(self.targets.iter().find(is_controller).map(|target| format!(
            "kopsrun runs on {}: a reboot ends this run, and leaves the node cordoned until you run the same command again",
            target.host
        )))
    }

    fn check_pods(&self) -> PlanResult<Vec<String>> {
        let drained: Vec<_> = self
            .targets
            .iter()
            .filter(|target| target.is_node)
            .collect();
        rolling::survey_pods(&drained, &self.options.drain, self.state)
    }

    /// Refuses to patch control-plane or etcd hosts without a recent backup, or while etcd can't be
    /// read. Returns notes for the plan.
    fn check_servers(&self, servers: &[RollingTarget]) -> PlanResult<Vec<String>> {
        let mut notes = Vec::new();
        if servers.is_empty() {
            return Ok(notes);
        }

        let etcd = self.state.etcd();
        if let Some(limit) = self.options.backup_age {
            let set = self.state.require_recent_backup(limit)?;
            notes.push(format!("the backup {set} is recent and verified"));
        }
        if etcd?.voters().total == 1 || groups::control_plane_hosts(self.site).len() == 1 {
            notes.push(PlanImpact::Downtime.describe(
                "the API is down while the only control-plane node or etcd member reboots",
            ));
        }
        Ok(notes)
    }

    /// Puts the hosts that are out of service first, and the etcd leader last.
    fn sort_servers(&self, mut servers: Vec<RollingTarget>) -> PlanResult<Vec<RollingTarget>> {
        if servers.is_empty() {
            return Ok(servers);
        }

        let view = self.state.etcd()?;
        let report = self.change.report();
        servers.sort_by_cached_key(|target| {
            let seen = host_members::find_member(self.site, view, &target.host);
            let serves = seen.is_none_or(ObservedMember::healthy)
                && report[&target.host].out_of_service_since.is_none();
            let leads = seen.is_some_and(|seen| view.leader == Some(seen.member.id));
            (serves, leads)
        });
        Ok(servers)
    }

    /// Splits the workers into waves, as the budget allows once the `servers` are done.
    fn split_workers(
        &self,
        workers: &[RollingTarget],
        servers: &[RollingTarget],
    ) -> PlanResult<Vec<Vec<RollingTarget>>> {
        let mut done_before = groups::control_plane_hosts(self.site);
        done_before.extend(servers.iter().map(|target| target.host.clone()));
        let nodes = self.state.nodes()?;
        let budget =
            rolling::budget_nodes(self.site, nodes, &done_before, &rolling::names(workers));

        let waves = rolling::worker_waves(budget, self.options.budget, false)?;
        let waves = waves.iter().map(|wave| {
            let targets = workers.iter().filter(|target| wave.contains(&target.name));
            targets.cloned().collect()
        });
        Ok(waves.collect())
    }
}

/// Refuses a host on which a component wouldn't start after a reboot.
fn check_boot(site: &ClusterSite, host: ClusterHost<'_>, state: &ClusterState) -> PlanResult<()> {
    let model = host.machine()?;
    PlanChecks::default()
        .and(&machine::check_start_at_boot(host.name, model))
        .and(&check_swap(host))
        .and(&check_kubelet(site, host, state))
        .finish()
}

/// Refuses settings that were changed since the kubelet's start, and that it can't start with.
fn check_kubelet(
    site: &ClusterSite,
    host: ClusterHost<'_>,
    state: &ClusterState,
) -> PlanResult<()> {
    let model = host.machine()?;
    if model.component(ComponentKind::Kubelet).is_none() {
        return Ok(());
    }
    let Some(node) = state.find_node(site, state.nodes()?, host.name) else {
        return Ok(());
    };

    if let Some(version) = ReleaseVersion::parse(kubelet_version(node).use_for_this_node_only()) {
        machine_rules::check_next_flags(host.name, model, version.minor)?;
    }
    let setup = host.kubelet_setup()?;
    setup.require_certificate(host.name)?;
    if ContainerRuntime::of_node(node) != Some(ContainerRuntime::Containerd) || !setup.disables_cri
    {
        return Ok(());
    }
    Err(OperationError::new(format!(
        "after a reboot, containerd on {} would not serve the kubelet",
        host.name
    ))
    .hint("remove cri from disabled_plugins in /etc/containerd/config.toml, and compare that file with another node's")
    .into())
}

fn check_swap(host: ClusterHost<'_>) -> PlanResult<()> {
    if !machine::fails_with_swap(host.machine()?) || !host.has_swap_at_boot()? {
        return Ok(());
    }

    let name = host.name;
    Err(OperationError::new(format!(
        "after a reboot, {name} would have swap, and its kubelet would not start"
    ))
    .hint(format!(
        "on {name}, remove swap from /etc/fstab, or run: systemctl mask swap.target"
    ))
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::test_objects::make_node;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    #[test]
    fn a_named_package_must_be_plain_and_installed_somewhere() {
        let names = |name: &str| [name.to_owned()];
        let with_openssl = SystemState {
            has: names("openssl").into(),
            ..SystemState::default()
        };
        let systems = [&SystemState::default(), &with_openssl];

        assert_eq!(check_package_names(&names("libstdc++6")), Ok(()));
        let refusal = check_package_names(&names("--force")).expect_err("an option");
        assert_eq!(refusal.message, "'--force' is not a valid package name");
        assert_eq!(require_installed(&names("openssl"), &systems), Ok(()));
        assert!(require_installed(&names("nginx"), &systems).is_err());
    }

    #[test]
    fn a_spare_host_is_not_patched() {
        let cluster = TestCluster::new();
        let site = &cluster.cx.site;
        let mut state = PlantedState::new(&cluster.cx);
        state.plant_json(&["nodes"], json!([make_node("node4", json!({}))]));
        let selected = ["node7", "node4"].map(str::to_owned);

        let hosts = state.result(|state| select_hosts(site, &selected, state));
        assert_eq!(hosts, ["node4"]);
        let text = state.refusal(|state| select_hosts(site, &selected[..1], state));
        let expected = "none of the selected hosts belongs to the cluster";
        assert!(text.contains(expected), "{text}");
    }
}
