//! Plans a recovery when all control-plane machines are empty: a rebuild where the layout allows
//! one, and advice where it doesn't.

use super::{DisasterFacts, RecoveryAction, describe_source, describe_unreached};
use crate::rebuild;
use crate::reinstall_nodes;
use crate::replace_node::ReplaceOptions;
use crate::restore_etcd::lost_nodes::{INSTALL_MARK, find_marked_set, list_lost_hosts};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::backup_catalog::ListedSet;
use kopsrun_facts::creation::CreationState;
use kopsrun_facts::etcd::separate_control_planes;
use kopsrun_journal::EventSink;
use kopsrun_state::{ClusterHost, ClusterState, PlanOutcome, PlanResult, StateReader, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::report::OperationStop;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use kopsrun_steps::drain::DrainSettings;
use kopsrun_steps::host_key;

/// What the marks on some hosts say about an installation of kubespray's control plane.
#[derive(Default)]
struct InstallMarks<'a> {
    /// The set that the first mark names, or `None` if no mark was found.
    set: Option<&'a str>,
    /// The hosts with the mark of `set`.
    hosts: Vec<&'a str>,
    /// True if there is a mark, and an API server is ready. The mark may then be a leftover on a
    /// node that was finished by hand.
    is_serving: bool,
    /// Why the mark of a host can't be read.
    failure: Option<OperationError>,
}

/// Returns the backup set of the rebuild that was begun on this machine, or `None` if there is none.
fn find_begun_set(machine: &CreationState) -> Option<String> {
    let mark = machine.mark()?;
    let is_first = mark.init_host == machine.host && mark.init_machine == machine.machine_id();
    if is_first { mark.origin } else { None }
}

/// Returns the backup set of an unfinished rebuild, or `None` if no host shows one. The machines
/// keep their marks until the last step, so another controller finds it too.
pub(super) fn find_interrupted_rebuild(
    machines: &[CreationState],
    state: &ClusterState,
) -> PlanResult<Option<String>> {
    for machine in machines {
        if let Some(set) = find_begun_set(machine)
            && !rebuild::is_installed_otherwise(state.host(&machine.host))?
        {
            return Ok(Some(set));
        }
    }
    Ok(None)
}

/// Returns true if an old server is back, and the rebuild has made no node or etcd data yet. If it
/// has, there are two clusters, and the rebuild refuses the old server by name.
pub(super) fn is_old_server_back(servers: &[CreationState]) -> bool {
    let is_old = |machine: &CreationState| machine.mark().is_none() && !machine.traces.is_empty();
    let has_run = |machine: &CreationState| {
        machine.mark().is_some() && (machine.has_kubelet() || machine.has_etcd_data())
    };
    servers.iter().any(is_old) && !servers.iter().any(has_run)
}

/// Returns the action that finishes an interrupted rebuild. Returns `None` if there is no such
/// rebuild, or if its external etcd has no quorum. `members` are the reachable etcd hosts.
pub(super) fn choose_resumption(
    site: &ClusterSite,
    members: &[String],
    state: &ClusterState,
) -> PlanResult<Option<RecoveryAction>> {
    // A report has no marks.
    if state.is_for_report() {
        return Ok(None);
    }

    // A machine that can't be read must not stop the recovery of the others.
    let hosts = separate_control_planes::list(site);
    let machines = hosts.iter().chain(members);
    let machines = collect_all(machines.map(|host| state.host(host).creation_state().attempt()))?;
    let servers: Vec<CreationState> = machines.into_iter().flatten().cloned().collect();
    let Some(set) = find_interrupted_rebuild(&servers, state)? else {
        return Ok(None);
    };

    let mut marks = servers.iter().filter_map(CreationState::mark);
    if !marks.any(|mark| mark.keeps_etcd) {
        return Ok((!is_old_server_back(&servers)).then_some(RecoveryAction::Rebuild(set)));
    }

    // The etcd that the rebuild keeps is no sign of an old server.
    let control_plane_hosts = groups::control_plane_hosts(site);
    let servers: Vec<_> = servers
        .into_iter()
        .filter(|machine| control_plane_hosts.contains(&machine.host))
        .map(CreationState::hide_etcd_traces)
        .collect();
    if is_old_server_back(&servers) {
        return Ok(None);
    }
    let has_quorum = state.etcd_census(members)?.quorum.is_some();
    Ok(has_quorum.then_some(RecoveryAction::RebuildBesideEtcd(set)))
}

/// Returns true if `replace-node` was typed for the only control-plane node, and its machine is
/// empty. There is no cluster to join then, so `recover` takes over.
pub(crate) async fn takes_over(
    replacement: &ReplaceOptions,
    cx: &RunContext,
) -> Result<bool, OperationStop> {
    let (old, new) = replacement.hosts();
    // The plan of a parent run has not shown the data loss of a recovery.
    let is_typed = cx.run.meta().parent.is_none() && cx.site.recording.is_none();
    if !is_typed || old != new || groups::control_plane_hosts(&cx.site) != [old] {
        return Ok(false);
    }

    host_key::prepare(cx, new, &replacement.key_consent()).await?;
    let mut reader = StateReader::new(cx);
    let is_empty = reader.decide(|state| is_empty_or_rebuilding(state.host(new)));
    let is_empty = is_empty.await?;
    if is_empty {
        let text = format!(
            "{new} is the only control-plane node, and its machine is empty or partly rebuilt: `recover` takes over, runs no hooks, and accepts a backup of any age"
        );
        cx.inform(None, text);
        if let Some(text) = describe_unused_options(replacement) {
            cx.warn(None, text);
        }
    }
    Ok(is_empty)
}

/// Names the given options that mean nothing to `recover`. Returns `None` if there are none.
pub(super) fn describe_unused_options(options: &ReplaceOptions) -> Option<String> {
    let drain = &options.drain;
    let usual = DrainSettings::default();
    let given = [
        options.in_place.then_some("--in-place"),
        options.discard_data.then_some("--discard-data"),
        options.fenced.then_some("--fenced"),
        options.abandon_volumes.then_some("--abandon-volumes"),
        options
            .despite_others
            .then_some("--skip-check=other-operators"),
        drain.emptydir.then_some("--delete-emptydir-data"),
        drain.unmanaged.then_some("--force"),
        drain.allow_downtime.then_some("--skip-check=downtime"),
        drain.grace.and(Some("--grace-period")),
        (drain.timeout != usual.timeout).then_some("--drain-timeout"),
        (drain.selector != usual.selector).then_some("--pod-selector"),
    ];
    let names: Vec<_> = given.into_iter().flatten().collect();
    let names = names.join(", ");
    (!names.is_empty())
        .then(|| format!("`recover` drains no node, and these options have no effect: {names}"))
}

/// Returns true if the machine is empty, or has an unfinished rebuild. Returns false if it can't be
/// read.
fn is_empty_or_rebuilding(host: ClusterHost<'_>) -> PlanResult<bool> {
    let model = host.machine().attempt();
    let Ok(machine) = host.creation_state().attempt()? else {
        return Ok(false);
    };

    // A control plane with unusual paths leaves no traces.
    let lacks_api_server =
        model?.is_ok_and(|model| model.component(ComponentKind::ApiServer).is_none());
    let is_rebuilding =
        find_begun_set(machine).is_some() && !rebuild::is_installed_otherwise(host)?;
    Ok(machine.traces.is_empty() && lacks_api_server || is_rebuilding)
}

impl DisasterFacts<'_> {
    /// Returns the backup set from which the control plane is rebuilt. Returns `None` if a machine
    /// has something of the cluster, or if no set allows a rebuild.
    pub(super) fn choose_rebuild(&self, notes: &mut Vec<String>) -> PlanResult<Option<String>> {
        if self.hosts.is_empty() || !self.data.is_empty() || self.known.is_none() {
            return Ok(None);
        }
        let (hosts, unreachable) = self.state.split_reachable(groups::servers(self.site))?;
        let are_empty = collect_all(hosts.iter().map(|host| {
            let machine = self.state.host(host).creation_state().attempt()?;
            Ok(machine.is_ok_and(|machine| machine.traces.is_empty()))
        }))?;
        if are_empty.contains(&false) {
            return Ok(None);
        }

        let Some(set) = self.choose_intact_set(choose_set, notes)? else {
            return Ok(None);
        };

        // This check downloads and decrypts the set, so a report does without it.
        if !self.state.is_for_report()
            && let Err(why) =
                rebuild::check_layout(self.site, &set.name, false, self.state).attempt()?
        {
            let warning = format!("the control plane can't be rebuilt: {}", why.message);
            self.state.warn(None, warning);
            return Ok(None);
        }
        if !unreachable.is_empty() {
            let names: Vec<_> = unreachable.iter().map(|(host, _)| host.as_str()).collect();
            return Err(refuse_missing_machines(&names.join(", ")).into());
        }

        notes.push(format!(
            "all control-plane machines are empty: {}",
            hosts.join(", ")
        ));
        notes.extend(describe_choice(set, &self.list_sets()?));
        notes.extend(self.describe_newer_data(set.revision)?);
        Ok(Some(set.name.clone()))
    }

    /// Returns the action that brings the control plane back beside an external etcd, if there is one.
    pub(super) fn choose_action_beside_etcd(
        &self,
        notes: &mut Vec<String>,
    ) -> PlanResult<Option<RecoveryAction>> {
        // A machine or a set that can't be read must not stop the repair of etcd.
        match self.choose_reinstallation(notes).attempt()? {
            Ok(Some(set)) => return Ok(Some(RecoveryAction::Reinstall(set))),
            Ok(None) => {}
            Err(why) => {
                let warning = format!("the control plane can't be examined: {}", why.message);
                self.state.warn(None, warning);
            }
        }
        let set = self.choose_external_rebuild(notes)?;
        Ok(set.map(RecoveryAction::RebuildBesideEtcd))
    }

    /// Returns the backup set that installs kubespray's control plane on the hosts without a member,
    /// or `None` if there is nothing to install. A report has no marks and no files of a set.
    fn choose_reinstallation(&self, notes: &mut Vec<String>) -> PlanResult<Option<String>> {
        let hosts = separate_control_planes::list(self.site);
        if hosts.is_empty() || self.state.is_for_report() {
            return Ok(None);
        }

        let (hosts, _) = self.state.split_reachable(hosts)?;
        let marks = self.read_install_marks(&hosts, hosts.clone())?;
        if let Some(why) = marks.failure {
            return Err(why.into());
        }

        // While an API server is ready, a mark counts only after an interrupted run.
        let newest = self.list_runs(reinstall_nodes::COMMAND).next();
        let marks_count = !marks.is_serving || newest.is_some_and(|run| self.is_interrupted(run));
        let begun = if marks_count { marks.set } else { None };
        let name = match begun {
            Some(name) => name,
            None if hosts.is_empty() || !self.lack_api_server(&hosts)? => return Ok(None),
            None => match self.find_external_set()? {
                Some(set) => set.name.as_str(),
                None => return Ok(None),
            },
        };

        let set = self.state.backup_set(name)?;
        let lost = list_lost_hosts(self.site, set, &hosts, self.state)?;
        if lost.list_marked().is_empty() {
            return Ok(None);
        }
        notes.push(match begun {
            Some(_) => "an installation was interrupted and will be finished first".to_owned(),
            None => format!(
                "no control-plane machine has Kubernetes: {}",
                hosts.join(", ")
            ),
        });
        Ok(Some(name.to_owned()))
    }

    /// Reads the marks of `hosts`. If there is one, asks whether an API server of `servers` is ready.
    fn read_install_marks<'a>(
        &'a self,
        hosts: &'a [String],
        servers: Vec<String>,
    ) -> PlanResult<InstallMarks<'a>> {
        let sets = hosts.iter();
        let sets = collect_all(sets.map(|host| find_marked_set(self.state.host(host)).attempt()))?;
        let mut marks = InstallMarks::default();
        for (host, set) in hosts.iter().zip(sets) {
            match set {
                Ok(Some(set)) if marks.set.is_none_or(|first| first == set) => {
                    marks.set = Some(set);
                    marks.hosts.push(host.as_str());
                }
                Ok(_) => {}
                Err(why) => marks.failure = marks.failure.or(Some(why)),
            }
        }

        if marks.set.is_some() {
            let (servers, _) = self.state.split_reachable(servers)?;
            let servers = servers.iter().map(|host| self.state.host(host));
            let answers = collect_all(servers.map(|host| host.is_api_server_ready().attempt()))?;
            marks.is_serving = answers.contains(&Ok(true));
        }
        Ok(marks)
    }

    /// Returns the cluster's newest set with an external etcd. A drill would prove only the snapshot,
    /// so the newest files are the best.
    fn find_external_set(&self) -> PlanResult<Option<&ListedSet>> {
        let cluster = match self.known {
            None => self.state.expected_cluster().attempt()?.unwrap_or_default(),
            known => known,
        };
        if cluster.is_none_or(|cluster| cluster.fingerprint.kube_system_uid.is_none()) {
            return Ok(None);
        }
        let sets = self.state.all_sets()?.list_sets_of(cluster);
        Ok(sets.into_iter().rfind(|set| set.has_external_etcd))
    }

    /// Returns the backup set whose files rebuild the control plane beside an external etcd. Returns
    /// `None` if a machine has something of a node, or if no set allows a rebuild.
    fn choose_external_rebuild(&self, notes: &mut Vec<String>) -> PlanResult<Option<String>> {
        let hosts = groups::control_plane_hosts(self.site);
        let (hosts, unreachable) = self.state.split_reachable(hosts)?;
        if hosts.is_empty() || !self.have_only_etcd(&hosts)? {
            return Ok(None);
        }

        let Some(set) = self.find_external_set()? else {
            return Ok(None);
        };

        // The check of the layout downloads and decrypts the set, so a report does without it.
        let mut obstacle = None;
        if !unreachable.is_empty() {
            let names: Vec<_> = unreachable.iter().map(|(host, _)| host.as_str()).collect();
            obstacle = Some(refuse_missing_machines(&names.join(", ")));
        } else if !self.state.is_for_report() {
            let layout = rebuild::check_layout(self.site, &set.name, true, self.state);
            obstacle = layout.attempt()?.err();
        }
        // This is no refusal, because etcd may still need repair.
        if let Some(why) = obstacle {
            let warning = format!("the control plane can't be rebuilt: {}", why.message);
            self.state.warn(None, warning);
            return Ok(None);
        }

        notes.push(format!(
            "no control-plane machine has Kubernetes: {}",
            hosts.join(", ")
        ));
        Ok(Some(set.name.clone()))
    }

    /// Returns true if the restore of the backup set `name` brings the control plane back too, as
    /// it does in kubespray's layout. A report doesn't have the files of a set.
    pub(super) fn restores_control_plane(&self, name: &str) -> PlanResult<bool> {
        if self.state.is_for_report() {
            return Ok(false);
        }
        let Some(set) = self.state.controller_set(name)? else {
            return Ok(false);
        };
        let lost = list_lost_hosts(self.site, set, self.hosts, self.state)?;
        Ok(!lost.machines.is_empty())
    }

    /// Names the command that finishes an installation which a restore has begun. Refuses if no API
    /// server is ready, because no other action helps then. The mark alone starts no restore: it may
    /// be a leftover on a node that was finished by hand.
    pub(super) fn check_install_marks(&self, notes: &mut Vec<String>) -> PlanResult<()> {
        // A report has no marks.
        if self.state.is_for_report() {
            return Ok(());
        }

        // A machine that can't be read must not stop the recovery of the others.
        let mut hosts = groups::control_plane_hosts(self.site);
        hosts.retain(|host| self.hosts.contains(host));
        let marks = self.read_install_marks(&hosts, groups::control_plane_hosts(self.site))?;
        let Some(set) = marks.set else {
            return Ok(());
        };

        let names = marks.hosts.join(", ");
        let text = format!("the installation of {names} from backup set {set} was interrupted");
        let leftover = format!("if it was finished by hand, delete {INSTALL_MARK} on {names}");
        let finish = suggest_command(
            "otherwise, finish it from the controller that began it",
            "kopsrun restore etcd",
        )
        .value(set);

        if marks.is_serving {
            notes.push(format!("{text}; {leftover}; {finish}"));
            return Ok(());
        }

        let anew = suggest_command(
            "or restore again from any controller, and lose all that was written since the backup",
            "kopsrun restore etcd",
        )
        .value(set)
        .words("--rollback");
        let why = OperationError::new(text).hint(leftover);
        Err(why.hint(finish).hint(anew).into())
    }

    /// Returns true if each of the `hosts` is known to have no API server.
    fn lack_api_server(&self, hosts: &[String]) -> PlanResult<bool> {
        let models = hosts.iter();
        let models = collect_all(models.map(|host| self.state.host(host).machine().attempt()))?;
        Ok(models.into_iter().all(|model| {
            model.is_ok_and(|model| model.component(ComponentKind::ApiServer).is_none())
        }))
    }

    /// Returns true if none of the `hosts` has an API server, or another trace of a node.
    fn have_only_etcd(&self, hosts: &[String]) -> PlanResult<bool> {
        if !self.lack_api_server(hosts)? {
            return Ok(false);
        }

        let are_empty = collect_all(hosts.iter().map(|host| {
            let Ok(mut machine) = self.state.host(host).creation_state().cloned().attempt()? else {
                return Ok(false);
            };
            if groups::is_member(self.site, host) {
                machine = machine.hide_etcd_traces();
            }
            Ok(machine.traces.is_empty())
        }))?;
        Ok(!are_empty.contains(&false))
    }

    /// Returns the operator's tasks if etcd has the data of Kubernetes, but no control-plane host
    /// has an API server. Otherwise the list is empty.
    pub(super) fn describe_missing_control_plane(&self) -> PlanResult<Vec<OperatorHint>> {
        let hosts = groups::control_plane_hosts(self.site);
        let (hosts, unreachable) = self.state.split_reachable(hosts)?;
        let machines = collect_all(hosts.iter().map(|host| self.state.host(host).machine()))?;
        let has_api_server = machines
            .iter()
            .any(|machine| machine.component(ComponentKind::ApiServer).is_some());
        if has_api_server || hosts.is_empty() && unreachable.is_empty() {
            return Ok(Vec::new());
        }

        let cluster = self.state.expected_cluster()?;
        if cluster.is_none_or(|cluster| cluster.fingerprint.kube_system_uid.is_none()) {
            return Ok(Vec::new());
        }

        // The unreachable etcd hosts are listed already.
        let unreached = unreachable.iter().map(|(host, _)| host);
        let unreached = unreached.filter(|host| !groups::is_member(self.site, host));
        let mut hints: Vec<_> = unreached.map(|host| describe_unreached(host)).collect();
        if !hosts.is_empty() {
            let sets = self.state.all_sets()?.list_sets_of(cluster);
            hints.extend(advise_installation(&hosts.join(", "), &sets));
        }
        Ok(hints)
    }
}

/// Chooses among `sets`, the oldest first: the newest verified one that has a control plane, or else
/// the newest unverified one. A drill is no way out here, because no host has an etcd for it.
pub(super) fn choose_set<'a>(sets: &[&'a ListedSet]) -> Option<&'a ListedSet> {
    // The sets from before etcd became external are of no use.
    let sets = sets.iter().rev().copied();
    sets.take_while(|set| !set.has_external_etcd)
        .filter(|set| set.has_stacked_control_plane)
        .max_by_key(|set| (set.verification.is_some(), set.rank_data()))
}

/// Returns notes on the `chosen` set, and on the newest of `sets` if that is another one.
fn describe_choice(chosen: &ListedSet, sets: &[&ListedSet]) -> Vec<String> {
    let mut notes = vec![describe_source(chosen)];
    if chosen.verification.is_none() {
        notes.push(format!(
            "backup set {} is not verified, but no verified set has the control plane",
            chosen.name
        ));
    }

    if let Some(newest) = sets.last().filter(|set| set.taken > chosen.taken) {
        let name = &newest.name;
        notes.push(if newest.verification.is_some() && newest.has_stacked_control_plane {
            format!("backup set {name} was taken later, but is damaged or has older data")
        } else if newest.has_stacked_control_plane {
            format!(
                "backup set {name} is newer, but not verified; to use it: kopsrun rebuild {name}"
            )
        } else {
            format!("backup set {name} is newer, but lacks the files or keys of the control plane")
        });
    }
    notes
}

fn refuse_missing_machines(hosts: &str) -> OperationError {
    OperationError::new(format!(
        "a rebuild needs a machine for each control-plane host, but none is reachable for {hosts}"
    ))
    .hint("start empty machines for them, then run this command again")
    .hint("or remove hosts from the inventory, so that 1, 3 or 5 control-plane hosts remain")
}

/// Returns the way on for the empty control-plane `hosts`. `sets` are those of the cluster, the
/// oldest first.
fn advise_installation(hosts: &str, sets: &[&ListedSet]) -> Vec<OperatorHint> {
    let mut hints = vec![OperatorHint::from(format!(
        "etcd has the cluster's data, but Kubernetes is down: no API server is installed on {hosts}"
    ))];
    let versioned = sets.iter().rfind(|set| set.kubernetes_version.is_some());
    if let Some(set) = versioned.or(sets.last()) {
        let name = &set.name;
        let version = match &set.kubernetes_version {
            Some(version) => format!("backup set {name} is from Kubernetes {version}"),
            None => format!("backup set {name} doesn't record the Kubernetes version"),
        };
        let fetch = suggest_command("get the old CAs, keys and settings", "kopsrun backup fetch");
        hints.push(version.into());
        hints.push(fetch.value(name).words("--output-dir DIR"));
    }

    hints.push(
        "install the control plane with the tool that made the cluster, in the old version and with the old keys".into(),
    );
    hints.push(suggest_command("then", "kopsrun recover"));
    hints
}
