//! Chooses the hosts that get a restored member, and finds their etcd settings and binaries. This
//! module changes nothing on the hosts.

use super::RestoreEtcdOptions;
use crate::engine::RunContext;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::copy_binary::{self, EtcdPrograms};
use crate::facts::etcd::etcd_service::EtcdService;
use crate::facts::etcd::events;
use crate::facts::etcd::member_host::{self, RestoreHost};
use crate::facts::etcd::stored_data;
use futures::future::join_all;
use kopsrun_backup::{ArchivedHost, BackupSet};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstances};
use kopsrun_journal::RecordedRun;
use std::path::PathBuf;

pub(super) struct ChosenHosts {
    pub(super) hosts: Vec<RestoreHost>,
    /// Empty machines that cannot become members from the set. They join after the restore, like
    /// any new node.
    pub(super) empty: Vec<String>,
    /// Notes to show in the plan.
    pub(super) notes: Vec<String>,
}

/// Chooses the hosts for data that the etcd version `data_version` wrote. `set` is `None` if the
/// data is not in a backup set yet.
pub(super) async fn choose_hosts(
    cx: &RunContext,
    options: &RestoreEtcdOptions,
    set: Option<&BackupSet>,
    data_version: Option<ReleaseVersion>,
    remotes: &[RemoteHost],
) -> Result<ChosenHosts, StepFailure> {
    let mut hosts = Vec::new();
    let mut empty = Vec::new();
    let mut first_lack = None;
    for remote in remotes {
        let name = &remote.name;
        let in_set = set.is_some_and(|set| set.manifest.member_archive(name).is_some());
        let lack = match read_host(&cx.site, set, remote).await {
            Ok(host) if !host.machine.can_run => host.service.refuse_missing_runtime(name),
            Ok(host) if stored_data::lacks_listen_address(remote, &host.settings).await => {
                stored_data::refuse_moved_host(name)
            }
            Err(why) if !in_set => why,
            host => {
                let host = host?;
                host.service.check_restart(name)?;
                crate::facts::control_plane::check_stop(remote).await?;
                hosts.push(host);
                continue;
            }
        };

        if !stored_data::is_empty(remote).await {
            return Err(lack);
        }
        first_lack.get_or_insert(lack);
        empty.push(name.clone());
    }

    // A host that answers is not powered off, whatever `--fenced` says. Empty hosts are exempt:
    // their name refers to the old machine that they replace.
    let mut names = hosts.iter().map(|host| &host.remote.name);
    if let Some(name) = names.find(|name| options.overrides.fenced.contains(name)) {
        return Err(StepFailure::new(format!(
            "{name} is given as --fenced, but it is reachable, so it is not powered off"
        ))
        .hint("omit --fenced for this host: its etcd is then stopped and its data moved aside, as on the other hosts"));
    }
    if hosts.is_empty()
        && let Some(why) = first_lack
    {
        return Err(why);
    }

    collect_binaries(options, &cx.run, data_version, &mut hosts).await?;

    let mut notes = Vec::new();
    for host in &hosts {
        if let (Some(own), Some(new)) = (host.version, host.machine.version)
            && own != new
        {
            notes.push(format!(
                "{} gets etcd {new} instead of {own}, because the snapshot requires it",
                host.remote.name
            ));
        }
    }
    notes.extend(describe_events(&hosts));
    for host in &empty {
        notes.push(format!(
            "{host} is an empty machine and is left out of this restore"
        ));
    }

    Ok(ChosenHosts {
        hosts,
        empty,
        notes,
    })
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
    let lost: Vec<_> = lost.map(|host| host.remote.name.as_str()).collect();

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

/// Reads the etcd settings, binaries and data of one host. If the host has no settings, they are
/// taken from its archive in the set.
async fn read_host(
    site: &ClusterSite,
    set: Option<&BackupSet>,
    remote: &RemoteHost,
) -> Result<RestoreHost, StepFailure> {
    let mut service = EtcdService::read(remote).await?;
    let archived = match (&service, set) {
        (None, Some(set)) => open_node_archive(site, set, &remote.name)?,
        _ => None,
    };
    if let Some(archived) = &archived {
        service = EtcdService::read(archived).await?;
    }

    let service = service.ok_or_else(|| {
        let set = set.map_or("a backup of the surviving member", |set| set.manifest.set.as_str());
        StepFailure::new(format!(
            "{} has no etcd settings, and {set} has none for it",
            remote.name
        ))
        .hint("remove it from the group 'etcd' and restore on the other hosts, then: kopsrun replace-node OLD --with NEW")
    })?;
    member_host::read_member_host(remote, service, archived.is_some()).await
}

/// Opens the archive of an etcd member's node. Returns `None` if the set has no such archive.
pub(super) fn open_node_archive(
    site: &ClusterSite,
    set: &BackupSet,
    node: &str,
) -> Result<Option<ArchivedHost>, StepFailure> {
    if set.manifest.member_archive(node).is_none() {
        return Ok(None);
    }
    Ok(Some(ArchivedHost::open(set, node, &site.backup_keys)?))
}

/// Finds etcd binaries for the hosts that lack them. Uses the directory of `--programs` if it is
/// given, and otherwise the run's cache, another host, or PATH.
async fn collect_binaries(
    options: &RestoreEtcdOptions,
    run: &RecordedRun,
    data_version: Option<ReleaseVersion>,
    hosts: &mut [RestoreHost],
) -> Result<(), StepFailure> {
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
    if !hosts.iter().any(lacks) {
        return Ok(());
    }

    let mut found = None;
    let named = options.programs.iter();
    let dirs: Vec<&PathBuf> = match &options.programs {
        Some(_) => named.collect(),
        None => {
            let dir = copy_binary::binary_cache_dir(run);
            std::fs::create_dir_all(&dir)
                .map_err(|e| StepFailure::new(format!("{}: {e}", dir.display())))?;
            // An earlier step of this run may already have fetched the binaries.
            found = EtcdPrograms::from_cache(&dir).filter(|brought| fits(brought.programs.version));
            for release in data_version
                .map(ReleaseVersion::fitting_releases)
                .unwrap_or_default()
            {
                for host in hosts.iter() {
                    let takers = hosts.iter().filter(|taker| lacks(taker));
                    let checks = takers.map(|taker| {
                        copy_binary::check_same_architecture(&host.remote, &taker.remote)
                    });
                    if found.is_none() && join_all(checks).await.iter().all(Result::is_ok) {
                        found = EtcdPrograms::copy_from_host(&host.remote, &release, &dir).await?;
                    }
                }
            }
            options.path.iter().collect()
        }
    };
    for dir in dirs {
        if found.is_none() {
            found = EtcdPrograms::from_directory(dir)
                .await
                .filter(|candidate| fits(candidate.programs.version));
        }
    }

    let Some(programs) = found else {
        // The checks of the plan report which host lacks the binaries.
        return Ok(());
    };
    for host in hosts.iter_mut().filter(|host| lacks(host)) {
        host.take(&programs, data_version);
    }
    Ok(())
}

impl RestoreHost {
    /// Plans to upload the restore tool from the controller, and etcd too unless the host's own
    /// version fits. A container needs no etcd binary, because its image has one.
    fn take(
        &mut self,
        EtcdPrograms {
            programs,
            can_bump_revision,
        }: &EtcdPrograms,
        data_version: Option<ReleaseVersion>,
    ) {
        let name = programs.restorer.file_name().unwrap_or_default();
        self.restorer = format!("{}/{}", self.tools_dir, name.to_string_lossy());
        self.bring = vec![(programs.restorer.clone(), self.restorer.clone())];

        let keeps_own = self.service.image().is_some()
            || self.version.is_some_and(|own| {
                own.can_start_from(programs.version)
                    && data_version.is_none_or(|data| own.can_start_from(data))
            });
        if !keeps_own {
            // Upload etcdctl too: without it, no later restore drill can run on this host.
            let client = programs.etcd.with_file_name("etcdctl");
            if client != programs.restorer && client.is_file() {
                self.bring
                    .push((client, format!("{}/etcdctl", self.tools_dir)));
            }
            self.bring
                .push((programs.etcd.clone(), self.program.clone()));
        }

        self.machine.version = match self.version {
            Some(own) if keeps_own => Some(own),
            _ => Some(programs.version),
        };
        self.machine.can_bump_revision = *can_bump_revision;
    }
}
