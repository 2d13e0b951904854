//! Chooses the hosts that get a restored member, and finds their etcd settings and binaries. No I/O.

use super::RestoreEtcdOptions;
use super::new_address::{choose_moved_member, has_new_address, list_peer_addresses};
use super::steps::prepare::list_restored_paths;
use kopsrun_backup::BackupSet;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstances};
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::certs::etcd_files::named_paths;
use kopsrun_facts::control_plane;
use kopsrun_facts::copy_binary::EtcdPrograms;
use kopsrun_facts::etcd::member_host::{RestoreHost, SettingsSource};
use kopsrun_facts::etcd::{events, separate_control_planes, stored_data};
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_steps::set_changes::ChangesSinceSet;
use std::path::PathBuf;

pub(super) struct ChosenHosts {
    pub(super) hosts: Vec<RestoreHost>,
    /// Empty machines that cannot become members from the set. They join after the restore, like
    /// any new node.
    pub(super) empty: Vec<String>,
    /// The empty machine that gets its member at a new address.
    pub(super) moved_host: Option<String>,
    /// Notes to show in the plan.
    pub(super) notes: Vec<String>,
}

/// The part that a reachable host of the etcd group has in the restore.
enum HostChoice {
    Member(Box<RestoreHost>),
    /// The machine is empty, and can't become a member for this reason.
    Empty(OperationError),
}

/// Chooses among the `reachable` hosts, for data that the etcd version `data_version` wrote.
/// `changes` is `None` if the data is not in a backup set yet.
pub(super) fn choose_hosts(
    site: &ClusterSite,
    options: &RestoreEtcdOptions,
    changes: Option<&ChangesSinceSet<'_>>,
    data_version: Option<ReleaseVersion>,
    reachable: &[String],
    state: &ClusterState,
) -> PlanResult<ChosenHosts> {
    let set = changes.map(|changes| changes.set);
    let planned_move = match set {
        Some(set) => choose_moved_member(site, set, reachable, state).attempt()?,
        None => Ok(None),
    };
    let moved = planned_move.as_ref().ok().and_then(Option::as_ref);
    let choices = collect_all(reachable.iter().map(|name| {
        let choice = match moved.filter(|host| host.name == *name) {
            Some(host) => HostChoice::Member(Box::new(host.clone())),
            None => choose_host(site, set, name, state)?,
        };
        match (choice, changes) {
            (HostChoice::Member(host), Some(changes)) => keep_old_files_out(host, changes, state),
            (choice, _) => Ok(choice),
        }
    }))?;

    let mut hosts = Vec::new();
    let mut empty = Vec::new();
    let mut first_lack = None;
    for (name, choice) in reachable.iter().zip(choices) {
        match choice {
            HostChoice::Member(host) => hosts.push(*host),
            HostChoice::Empty(lack) => {
                first_lack.get_or_insert(lack);
                empty.push(name.clone());
            }
        }
    }

    // A host that answers is not powered off, whatever `--fenced` says. Empty hosts are exempt:
    // their name refers to the old machine that they replace.
    let mut names = hosts.iter().map(|host| &host.name);
    if let Some(name) = names.find(|name| options.overrides.fenced.contains(name)) {
        return Err(OperationError::new(format!(
            "{name} is given as --fenced, but it is reachable, so it is not powered off"
        ))
        .hint("omit --fenced for this host: its etcd is then stopped and its data moved aside, as on the other hosts")
        .into());
    }
    if hosts.is_empty()
        && let Some(mut why) = first_lack
    {
        if let Err(obstacle) = &planned_move {
            let obstacle = &obstacle.message;
            why = why.hint(format!("no member can get a new address: {obstacle}"));
        }
        if let Some(set) = set.filter(|set| set.manifest.has_stacked_control_plane()) {
            let purpose = "or let kopsrun set up the whole control plane on the empty machines";
            why = why.hint(suggest_command(purpose, "kopsrun rebuild").value(&set.manifest.set));
        }
        return Err(why.into());
    }

    add_binaries(options, data_version, &mut hosts, state)?;

    let mut notes = Vec::new();
    for host in &hosts {
        if let (Some(own), Some(new)) = (host.version, host.machine.version)
            && own != new
        {
            notes.push(format!(
                "{} gets etcd {new} instead of {own}, because the snapshot requires it",
                host.name
            ));
        }
    }
    notes.extend(moved.map(|host| {
        format!(
            "the member on {} moves to {}: its settings, its certificates and the API servers get that address. The old etcd machines must stay powered off",
            host.name,
            list_peer_addresses(&host.settings).join(", ")
        )
    }));
    notes.extend(describe_events(&hosts));
    for host in &empty {
        notes.push(format!(
            "{host} is an empty machine and is left out of this restore"
        ));
    }

    Ok(ChosenHosts {
        hosts,
        empty,
        moved_host: moved.map(|host| host.name.clone()),
        notes,
    })
}

fn choose_host(
    site: &ClusterSite,
    set: Option<&BackupSet>,
    name: &str,
    state: &ClusterState,
) -> PlanResult<HostChoice> {
    let host = state.host(name);
    let in_set = set.is_some_and(|set| set.manifest.member_archive(name).is_some());
    // A host without etcd settings is no reason to refuse if it turns out to be empty.
    let lack = match find_member_host(site, set, name, state).attempt()? {
        Ok(found) if !found.machine.can_run => found.service.refuse_missing_runtime(name),
        Ok(found) if found.bare && has_new_address(site, name, &found.settings, state)? => {
            refuse_new_address(set, name, &found.settings, host.addresses()?)
        }
        Ok(found) if host.lacks_listen_address(&found.settings)? => {
            stored_data::refuse_moved_host(name)
        }
        Ok(found) if found.bare && found.service.pod && !has_kubelet_settings(name, state)? => {
            refuse_unconfigured_kubelet(name)
        }
        Err(why) if !in_set => why,
        found => {
            let found = found?;
            PlanChecks::default()
                .and(&found.service.check_restart(name))
                .and(&control_plane::check_stop(name, host.machine()?))
                .finish()?;
            return Ok(HostChoice::Member(Box::new(found)));
        }
    };

    if host.is_empty_of_etcd()? {
        Ok(HostChoice::Empty(lack))
    } else {
        Err(lack.into())
    }
}

/// Returns the failure for a new machine whose addresses are `actual`. The settings and
/// certificates in the set are for the old address, and no member runs that could be copied.
fn refuse_new_address(
    set: Option<&BackupSet>,
    name: &str,
    settings: &EtcdSettings,
    actual: &[String],
) -> OperationError {
    let is_local = |text: &str| text.starts_with("fe80:") || ["127.0.0.1", "::1"].contains(&text);
    let actual = actual.iter().map(String::as_str);
    let actual: Vec<_> = actual.filter(|text| !is_local(text)).collect();
    let why = OperationError::new(format!(
        "{name} is at {}, but the backup set can restore its etcd member only at {}",
        actual.join(", "),
        list_peer_addresses(settings).join(", ")
    ))
    .hint(format!(
        "give {name} its old address again, also in the inventory"
    ));

    let snapshot = set.and_then(|set| set.manifest.snapshot.as_ref());
    let members = snapshot.into_iter().flat_map(|snapshot| &snapshot.members);
    let others = members.filter(|member| member.peer_urls != settings.peer_urls());
    let others: Vec<_> = others.map(|member| member.name.as_str()).collect();
    let set = match set {
        Some(set) if !others.is_empty() => set,
        _ => return why.hint("then run this command again"),
    };

    let purpose = format!(
        "the other machines may keep new addresses; restore on {name}, and confirm for each of {} that its old machine is powered off",
        others.join(", ")
    );
    let restore = suggest_command(purpose, "kopsrun restore etcd")
        .value(&set.manifest.set)
        .words("--fenced MEMBER");
    why.hint(restore).hint(suggest_command(
        "then bring back the rest",
        "kopsrun recover",
    ))
}

/// Returns true if the host's kubelet has a configuration, and the files that its flags name. A
/// kubelet that was only installed exits at each start, and runs no static pod.
fn has_kubelet_settings(name: &str, state: &ClusterState) -> PlanResult<bool> {
    let host = state.host(name);
    let Some(kubelet) = host.machine()?.component(ComponentKind::Kubelet) else {
        return Ok(false);
    };

    let config = kubelet.current_config();
    let is_configured = ["config", "config-dir", "pod-manifest-path"]
        .iter()
        .any(|flag| config.flag(flag).is_some());
    let files = ["config", "kubeconfig"].into_iter();
    let files = files.filter_map(|flag| config.flag(flag).map(str::to_owned));
    Ok(is_configured && host.missing_paths(files.collect())?.is_empty())
}

fn refuse_unconfigured_kubelet(host: &str) -> OperationError {
    OperationError::new(format!(
        "the kubelet on {host} can't run etcd as a static pod: it lacks its configuration or its kubeconfig"
    ))
    .hint(suggest_command(
        "copy /var/lib/kubelet and /etc/kubernetes/kubelet.conf to it from the backup set; to get them",
        "kopsrun backup fetch SET --output-dir DIR",
    ))
}

/// Leaves an empty host out if the set's files for it are outdated, so that it joins later with new
/// ones. Refuses if a host that is not empty would get them.
fn keep_old_files_out(
    host: Box<RestoreHost>,
    changes: &ChangesSinceSet<'_>,
    state: &ClusterState,
) -> PlanResult<HostChoice> {
    let check = match changes.set.manifest.member_archive(&host.name) {
        Some(archive) => {
            let etcd = host.bare.then(|| host.service.version()).flatten();
            changes.check_archive(archive, &list_restored_paths(archive, &host), etcd)
        }
        None => Ok(()),
    };
    let Err(why) = check else {
        return Ok(HostChoice::Member(host));
    };

    // A host that has its settings and its certificates gets no file of the set.
    let name = host.name.clone();
    let machine = state.host(&name);
    let certificates: Vec<String> = named_paths(&host.settings).into_iter().collect();
    if !host.bare && machine.missing_paths(certificates)?.is_empty() {
        return Ok(HostChoice::Member(host));
    }
    if machine.is_empty_of_etcd()? {
        return Ok(HostChoice::Empty(why));
    }

    let advice = format!(
        "{name} lacks etcd's settings or certificates: put the current ones there, or reinstall the machine"
    );
    Err(why.hint(advice).into())
}

/// Returns the reachable control-plane nodes that have no etcd member, and a warning for each
/// unreachable one. Refuses if the components of a node can't be stopped.
pub(super) fn choose_control_plane_hosts(
    site: &ClusterSite,
    state: &ClusterState,
) -> PlanResult<(Vec<String>, Vec<String>)> {
    let (hosts, unreachable) = state.split_reachable(separate_control_planes::list(site))?;
    collect_all(hosts.iter().map(|name| {
        let machine = state.host(name).machine()?;
        Ok(control_plane::check_stop(name, machine)?)
    }))?;

    let warnings = unreachable.iter().map(|(name, _)| {
        format!("control-plane node {name} is unreachable: if it is running, power it off now, and power it on after the restore")
    });
    Ok((hosts, warnings.collect()))
}

/// Returns a note about the separate etcd cluster for events, whose data is in no backup set.
/// Returns `None` if no host has a member of such a cluster.
fn describe_events(hosts: &[RestoreHost]) -> Option<String> {
    let has_member = |host: &&RestoreHost| {
        let machine = (*host.service.instance.machine).clone();
        let instances = EtcdInstances::from_machine(machine, EtcdClusterKind::Events);
        events::find_member(&instances).is_some()
    };
    let with_member: Vec<_> = hosts.iter().filter(has_member).collect();
    let lost = with_member.iter().filter(|host| host.bare);
    let lost: Vec<_> = lost.map(|host| host.name.as_str()).collect();

    let fate = match lost.len() {
        _ if with_member.is_empty() => return None,
        0 => "it keeps its data".to_owned(),
        count if count * 2 < with_member.len() => format!(
            "afterwards, for {}: kopsrun replace-node NODE",
            lost.join(", ")
        ),
        _ => "it has lost its quorum; set it up again with its installer, or remove --etcd-servers-overrides from the API servers".to_owned(),
    };
    Some(format!("{} is not restored: {fate}", events::NAME))
}

/// Returns the etcd settings, binaries and data of one host. If the host has no settings, they are
/// taken from its archive in the set.
fn find_member_host(
    site: &ClusterSite,
    set: Option<&BackupSet>,
    name: &str,
    state: &ClusterState,
) -> PlanResult<RestoreHost> {
    let host = state.host(name);
    if let Some(found) = host.member_host(site.etcd_cluster)? {
        return Ok(found);
    }
    if let Some(set) = set
        && let Some(service) = state.archived_etcd_service(set, name)?
    {
        return host.member_host_as(service.clone(), SettingsSource::BackupSet);
    }

    let set = set.map_or("a backup of the surviving member", |set| {
        set.manifest.set.as_str()
    });
    Err(OperationError::new(format!(
        "{name} has no etcd settings, and {set} has none for it"
    ))
    .hint(suggest_command(
        "remove it from the group 'etcd' and restore on the other hosts, then",
        "kopsrun replace-node OLD --with NEW",
    ))
    .into())
}

/// Plans the upload of etcd binaries to the hosts that lack them. Uses the directory of `--programs`
/// if it is given, and otherwise the run's cache, another host, or PATH.
fn add_binaries(
    options: &RestoreEtcdOptions,
    data_version: Option<ReleaseVersion>,
    hosts: &mut [RestoreHost],
    state: &ClusterState,
) -> PlanResult<()> {
    let fits =
        |version: ReleaseVersion| data_version.is_none_or(|data| version.can_start_from(data));
    let some_fit = hosts.iter().any(|host| host.version.is_some_and(fits));
    let lacks = |host: &RestoreHost| match host.machine.version {
        None => true,
        // Binaries on the host of a static pod are only leftovers of an earlier attempt.
        Some(_) if host.service.pod => options.programs.is_some(),
        // The set is from before an upgrade, and the operator supplies the matching release.
        Some(own) if options.programs.is_some() && !fits(own) => true,
        // An upgrade was half done, and the data comes from a member that was already upgraded.
        Some(own) => some_fit && data_version.is_some_and(|data| own.minor < data.minor),
    };
    let takers: Vec<_> = hosts.iter().filter(|host| lacks(host)).collect();
    if takers.is_empty() {
        return Ok(());
    }

    let mut found = None;
    let directories: &[PathBuf] = if options.programs.is_some() {
        options.programs.as_slice()
    } else {
        let cached = state.cached_restore_programs()?;
        found = cached.filter(|cached| fits(cached.programs.version));
        if found.is_none() {
            found = find_on_hosts(hosts, &takers, data_version, state)?;
        }
        &options.path
    };
    for directory in directories {
        if found.is_none() {
            let candidate = state.restore_programs_in(directory)?;
            found = candidate.filter(|candidate| fits(candidate.programs.version));
        }
    }

    let Some(programs) = found else {
        // The checks of the plan report which host lacks the binaries.
        return Ok(());
    };
    for host in hosts.iter_mut().filter(|host| lacks(host)) {
        plan_uploads(host, programs, data_version);
    }
    Ok(())
}

/// Returns the binaries of the first host that has a fitting release, and that has the CPU
/// architecture of all `takers`. Returns `None` if there is no such host.
fn find_on_hosts<'a>(
    hosts: &[RestoreHost],
    takers: &[&RestoreHost],
    data_version: Option<ReleaseVersion>,
    state: &'a ClusterState,
) -> PlanResult<Option<&'a EtcdPrograms>> {
    // Without a known architecture nothing is copied, and the controller's binaries are used.
    let architecture_of = |host: &RestoreHost| {
        let architecture = state.host(&host.name).architecture();
        architecture.map(str::to_owned).attempt()
    };
    let needed = collect_all(takers.iter().map(|taker| architecture_of(taker)));
    let offered = collect_all(hosts.iter().map(architecture_of))?;
    let needed = needed?;

    let releases = data_version.map(ReleaseVersion::fitting_releases);
    for release in releases.unwrap_or_default() {
        for (host, architecture) in hosts.iter().zip(&offered) {
            if architecture.is_ok()
                && needed.iter().all(|needed| needed == architecture)
                && let Some(programs) = state.restore_programs_on(&host.name, &release)?
            {
                return Ok(Some(programs));
            }
        }
    }
    Ok(None)
}

/// Plans to upload the restore tool from the controller, and etcd too unless the host's own
/// version fits. A container needs no etcd binary, because its image has one.
fn plan_uploads(
    host: &mut RestoreHost,
    EtcdPrograms {
        programs,
        client,
        can_bump_revision,
    }: &EtcdPrograms,
    data_version: Option<ReleaseVersion>,
) {
    let name = programs.restorer.file_name().unwrap_or_default();
    host.restorer = format!("{}/{}", host.tools_dir, name.to_string_lossy());
    host.bring = vec![(programs.restorer.clone(), host.restorer.clone())];

    let keeps_own = host.service.image().is_some()
        || host.version.is_some_and(|own| {
            own.can_start_from(programs.version)
                && data_version.is_none_or(|data| own.can_start_from(data))
        });
    if !keeps_own {
        // Upload etcdctl too: without it, no later restore drill can run on this host.
        if let Some(client) = client {
            host.bring
                .push((client.clone(), format!("{}/etcdctl", host.tools_dir)));
        }
        host.bring
            .push((programs.etcd.clone(), host.program.clone()));
    }

    host.machine.version = match host.version {
        Some(own) if keeps_own => Some(own),
        _ => Some(programs.version),
    };
    host.machine.can_bump_revision = *can_bump_revision;
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::test_objects::make_backup_set;
    use kopsrun_state::PlantedState;

    #[test]
    fn a_kubelet_counts_only_with_the_files_that_it_names() {
        let cluster = PlantedState::load_cluster("kubeadm-healthy");
        let paths = r#"["/var/lib/kubelet/config.yaml", "/etc/kubernetes/kubelet.conf"]"#;
        let key = ["hosts", "node1", "missing_paths", paths];
        let mut state = PlantedState::new(&cluster.cx);

        state.plant(&key, Vec::<String>::new());
        assert!(state.result(|state| has_kubelet_settings("node1", state)));
        state.plant(&key, vec!["/var/lib/kubelet/config.yaml".to_owned()]);
        assert!(!state.result(|state| has_kubelet_settings("node1", state)));
    }

    #[test]
    fn a_new_address_is_noticed_also_if_etcd_listens_on_all_addresses() {
        let cluster = PlantedState::load_cluster("units-healthy");
        let site = &cluster.cx.site;
        let mut state = PlantedState::new(&cluster.cx);
        let actual = vec!["127.0.0.1".to_owned(), "192.0.2.2".to_owned()];
        state.plant(&["hosts", "node1", "addresses"], actual.clone());
        let make_settings = |listens: &str, advertised: &str| {
            let mut settings = EtcdSettings::default();
            let names = ["LISTEN_PEER_URLS", "INITIAL_ADVERTISE_PEER_URLS"].map(str::to_owned);
            let urls = [listens, advertised].map(|address| format!("https://{address}:2380"));
            settings.values.extend(names.into_iter().zip(urls));
            settings
        };

        for (listens, advertised, is_new) in [
            ("192.0.2.1", "192.0.2.1", true),
            ("0.0.0.0", "192.0.2.1", true),
            ("0.0.0.0", "192.0.2.2", false),
            ("0.0.0.0", "etcd.example.org", false),
            ("192.0.2.2", "192.0.2.1", false),
        ] {
            let settings = make_settings(listens, advertised);
            let answer = state.result(|state| has_new_address(site, "node1", &settings, state));
            assert_eq!(answer, is_new, "{listens} {advertised}");
        }

        let settings = make_settings("0.0.0.0", "192.0.2.1");
        assert_eq!(
            refuse_new_address(None, "node1", &settings, &actual).message,
            "node1 is at 192.0.2.2, but the backup set can restore its etcd member only at 192.0.2.1"
        );
    }

    #[test]
    fn a_host_with_data_needs_etcd_settings_from_somewhere() {
        let cluster = PlantedState::load_cluster("units-healthy");
        let site = &cluster.cx.site;
        let set = make_backup_set(&["node1"], &[]);
        let mut state = PlantedState::new(&cluster.cx);
        let paths = r#"["/var/lib/etcd/member"]"#;
        state.plant(
            &["hosts", "node4", "missing_paths", paths],
            Vec::<String>::new(),
        );

        let text = state.refusal(|state| choose_host(site, Some(&set), "node4", state).map(drop));
        assert!(
            text.contains("node4 has no etcd settings, and cluster-1 has none for it"),
            "{text}"
        );
    }
}
