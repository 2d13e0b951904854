//! Finds the CAs, keys and settings of a backup set that have been replaced since.

use kopsrun_backup::manifest::NodeArchive;
use kopsrun_backup::{BackupSet, KnownCluster};
use kopsrun_cluster::machine::layout::{KUBEADM_PKI, KUBESPRAY_PKI};
use kopsrun_facts::certs::shared_files::{
    NewerFiles, SharedFileKind, list_restored_keys, list_shared_files,
};
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of workers that are asked for their CA, and the time limit for connecting to them.
const ASKED_WORKERS: usize = 5;
const WORKER_LIMIT: Duration = Duration::from_secs(5);

pub(super) struct ReplacedSetFile {
    pub(super) path: String,
    pub(super) kind: SharedFileKind,
    /// The place of the newer version, such as `on node1`.
    pub(super) place: String,
    /// The set or the file on the controller that has the newer version. It may be from a rotation
    /// that was rolled back. It is `None` if a host has the newer version.
    pub(super) record: Option<String>,
}

#[derive(Default)]
pub(super) struct SharedFileChanges {
    pub(super) changes: Vec<ReplacedSetFile>,
    /// True if a control-plane or etcd host still has one of the files.
    pub(super) has_living_server: bool,
    /// The paths for which a more reliable place has answered already.
    settled: BTreeSet<String>,
}

impl SharedFileChanges {
    /// Asks the servers first, then the workers, and then the controller.
    pub(super) fn compare(
        site: &ClusterSite,
        set: &BackupSet,
        servers: &[String],
        known: Option<&KnownCluster>,
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let archives = list_server_archives(set);
        let mut result = Self::default();
        let Some(first) = archives.first().copied() else {
            return Ok(result);
        };

        // Each host is compared with its own archive, because some files differ from host to host.
        let answers = collect_all(servers.iter().map(|host| {
            let own = set.manifest.member_archive(host);
            let archive = own.unwrap_or(first);
            let mut paths = list_shared_files(archive);
            paths.retain(|_, kind| own.is_some() || *kind != SharedFileKind::Settings);
            let files = state.host(host).newer_files(paths).attempt()?;
            Ok(files.ok().map(|files| (host, archive, files)))
        }))?;
        let mut compared = Vec::new();
        for (host, archive, files) in answers.into_iter().flatten() {
            compared.extend(result.add_changes(files, archive, &format!("on {host}"), None));
        }
        result.has_living_server = !compared.is_empty();
        result.settled.extend(compared);

        let keys = archives.iter();
        let mut keys = keys.flat_map(|archive| list_restored_keys(archive, &[]).into_keys());
        if keys.all(|path| result.settled.contains(&path)) {
            return Ok(result);
        }

        let later = find_later_set(set, known, state);
        result.compare_workers(site, &archives, state)?;
        if let Some(later) = later? {
            let place = format!("in the later set {}", later.manifest.set);
            let record = later.dir.display().to_string();
            for newer in list_server_archives(later) {
                let archive = set.manifest.member_archive(&newer.node).unwrap_or(first);
                let files = NewerFiles::from_archive(newer);
                let compared = result.add_changes(&files, archive, &place, Some(record.as_str()));
                result.settled.extend(compared);
            }
        }

        // The later set may be gone, or only in a store.
        if let Some(known) = known
            && known.at > set.manifest.taken
            && is_set_of(set, known)
        {
            let files = NewerFiles::from_authorities(&known.fingerprint.authorities);
            result.add_changes(
                &files,
                first,
                "in the cluster that this controller last saw",
                Some("the file .seen.json below the state directory"),
            );
        }
        Ok(result)
    }

    /// Notes the `files` that differ from the archive. Returns the paths that it has compared.
    fn add_changes(
        &mut self,
        files: &NewerFiles,
        archive: &NodeArchive,
        place: &str,
        record: Option<&str>,
    ) -> Vec<String> {
        let mut compared = Vec::new();
        for (path, kind, differs) in files.compare_archive(archive) {
            if differs && !self.settled.contains(&path) {
                self.changes.push(ReplacedSetFile {
                    path: path.clone(),
                    kind,
                    place: place.to_owned(),
                    record: record.map(str::to_owned),
                });
            }
            compared.push(path);
        }
        compared
    }

    /// Compares the Kubernetes CA with that of some workers. It counts as replaced only if none of
    /// them has it, because a single worker may be outdated, or of another cluster. For the same
    /// reason the workers settle nothing: the controller's records are still compared.
    fn compare_workers(
        &mut self,
        site: &ClusterSite,
        archives: &[&NodeArchive],
        state: &ClusterState,
    ) -> PlanResult<()> {
        let paths = [KUBEADM_PKI, KUBESPRAY_PKI].map(|directory| format!("{directory}/ca.crt"));
        let archived: BTreeMap<&str, &str> = archives
            .iter()
            .flat_map(|archive| archive.authorities())
            .collect();
        let mut paths = paths.iter();
        let Some((path, key)) = paths.find_map(|path| Some((path, *archived.get(path.as_str())?)))
        else {
            return Ok(());
        };
        if self.settled.contains(path) {
            return Ok(());
        }

        let workers = groups::plain_workers(site);
        let answers = collect_all(workers.iter().take(ASKED_WORKERS).map(|name| {
            let host = state.host(name);
            if !host.is_reachable_within(WORKER_LIMIT)? {
                return Ok(None);
            }
            let authority = host.certificate_at(path).attempt()?.unwrap_or_default();
            Ok(authority.map(|authority| (name, authority.spki_sha256 == key)))
        }))?;
        let answers: Vec<_> = answers.into_iter().flatten().collect();
        let Some((worker, _)) = answers.first() else {
            return Ok(());
        };

        if !answers.iter().any(|(_, is_same)| *is_same) {
            self.changes.push(ReplacedSetFile {
                path: path.clone(),
                kind: SharedFileKind::Authority,
                place: format!("on the worker {worker}"),
                record: None,
            });
        }
        Ok(())
    }
}

/// Returns the archives of the control-plane and etcd hosts.
fn list_server_archives(set: &BackupSet) -> Vec<&NodeArchive> {
    let archives = set.manifest.nodes.iter();
    archives.filter(|archive| !archive.is_of_worker()).collect()
}

fn is_set_of(set: &BackupSet, known: &KnownCluster) -> bool {
    let print = set.manifest.cluster.as_ref();
    print.is_some_and(|print| known.matches_fingerprint(print))
}

/// Returns the newest set with the CAs of the same cluster that can be had, or `None` if that is `set`.
fn find_later_set<'a>(
    set: &BackupSet,
    known: Option<&KnownCluster>,
    state: &'a ClusterState,
) -> PlanResult<Option<&'a BackupSet>> {
    let known = known.filter(|known| is_set_of(set, known));
    let print = set.manifest.cluster.as_slice();
    let mut later = state.all_sets()?.list_history(known, print);
    later.retain(|other| {
        other.taken > set.manifest.taken
            && !other.has_only_snapshot
            && !other.cluster.authorities.is_empty()
    });

    // A set that can't be downloaded must not prevent the restore of an older one.
    for newest in later.iter().rev() {
        if let Ok(set) = state.backup_set(&newest.name).attempt()? {
            return Ok(Some(set));
        }
    }
    Ok(None)
}
