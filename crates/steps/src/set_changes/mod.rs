//! Answers what has changed since a backup set was taken. Data goes back with a restore, but CAs,
//! keys, versions and settings must not. A part that can't be compared is called unknown. No I/O.

mod files;
mod loss;
#[cfg(test)]
mod tests;

pub use loss::LatestEtcdData;

use files::{ReplacedSetFile, SharedFileChanges};
use jiff::Timestamp;
use kopsrun_backup::manifest::{NodeArchive, SetManifest};
use kopsrun_backup::{BackupSet, KnownCluster};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::certs::shared_files::{SharedFileKind, list_shared_files};
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_journal::{RunEnd, RunState, RunSummary};
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::overtaken::{ROTATE_CERTS, ROTATE_SECRETS};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, groups};
use kopsrun_tools::backup::record::MANIFEST_DIR;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::path::Path;

/// The differences between a backup set and the cluster as it is now.
pub struct ChangesSinceSet<'a> {
    site: &'a ClusterSite,
    pub set: &'a BackupSet,
    files: SharedFileChanges,
    /// The newest versions on the hosts, or `None` if no host shows one.
    kubernetes: Option<ReleaseVersion>,
    etcd: Option<ReleaseVersion>,
}

/// Compares a set with the reachable control-plane and etcd hosts `servers`. Where they lack a CA or
/// a key, it compares with the workers, with the controller's later sets, and with the cluster as
/// the controller has last `known` it.
pub fn compare_set<'a>(
    site: &'a ClusterSite,
    set: &'a BackupSet,
    servers: &[String],
    known: Option<&KnownCluster>,
    state: &ClusterState,
) -> PlanResult<ChangesSinceSet<'a>> {
    let versions = collect_all(
        servers
            .iter()
            .map(|host| find_versions(host, state).attempt()),
    );
    let files = SharedFileChanges::compare(site, set, servers, known, state)?;
    let versions: Vec<_> = versions?.into_iter().flatten().collect();
    Ok(ChangesSinceSet {
        site,
        set,
        files,
        kubernetes: versions.iter().filter_map(|[own, _]| *own).max(),
        etcd: versions.iter().filter_map(|[_, own]| *own).max(),
    })
}

/// Returns true if a run of `command` on this controller has finished after the set was taken.
pub fn has_run_since(set: &SetManifest, command: &str, state: &ClusterState) -> PlanResult<bool> {
    Ok(find_run_since(set, command, state)?.is_some())
}

/// Returns the newest of the runs that [`has_run_since`] looks for.
fn find_run_since<'a>(
    set: &SetManifest,
    command: &str,
    state: &'a ClusterState,
) -> PlanResult<Option<&'a RunSummary>> {
    let runs = state.cluster_runs().attempt()?.unwrap_or_default();
    Ok(runs.iter().rfind(|run| {
        run.meta.command == command
            && run.last > set.taken
            && run.state == RunState::Ended(RunEnd::Done)
            && !run.meta.only_plans()
    }))
}

/// Returns the versions in the images of the host's API server and of its etcd member.
fn find_versions(host: &str, state: &ClusterState) -> PlanResult<[Option<ReleaseVersion>; 2]> {
    let host = state.host(host);
    let api_server = host.machine()?.component(ComponentKind::ApiServer);
    let image = api_server.and_then(|component| component.config.image.as_deref());
    let kubernetes = image.and_then(ReleaseVersion::parse_image);
    let etcd = host.etcd_service(EtcdClusterKind::Main)?;
    Ok([kubernetes, etcd.and_then(|service| service.version())])
}

/// Refuses a set with keys from before a rotation that no host shows any more. The set may be all
/// that is left of the cluster, so the operator can put the run's `record` away.
fn check_rotation(
    set: &BackupSet,
    command: &str,
    started: Timestamp,
    record: &Path,
) -> Result<(), OperationError> {
    let manifest = &set.manifest;
    if started <= manifest.taken || manifest.nodes.iter().all(NodeArchive::is_of_worker) {
        return Ok(());
    }

    Err(OperationError::new(format!(
        "{} would bring back OLD KEYS: `{command}` ran after the backup, and no host has its keys",
        manifest.set
    ))
    .hint(suggest_command("use a newer set", "kopsrun backup list"))
    .hint(format!(
        "only if no newer set is left: move {} to another directory, and try again. Afterwards, run `{command}` again",
        record.display()
    )))
}

/// The refusals of a plan that would write files of the set to a machine.
impl ChangesSinceSet<'_> {
    /// Refuses if a host would get an old CA or an old key with this archive of the set.
    pub fn check_keys(&self, archive: &NodeArchive) -> Result<(), OperationError> {
        self.check_files(archive, |file| file.kind != SharedFileKind::Settings)
    }

    /// Refuses if a host would get an old file at or below the paths `only`, or an older etcd than
    /// the other hosts with the image version `etcd`. The CAs always count, because they have signed
    /// the certificates.
    pub fn check_archive(
        &self,
        archive: &NodeArchive,
        only: &[String],
        etcd: Option<ReleaseVersion>,
    ) -> Result<(), OperationError> {
        self.check_files(archive, |file| {
            let path = Path::new(&file.path);
            file.kind == SharedFileKind::Authority || only.iter().any(|top| path.starts_with(top))
        })?;
        match etcd.zip(self.etcd) {
            Some((old, new)) if old < new => Err(OperationError::new(format!(
                "{} would get etcd {old} from {}, but the other hosts have {new}",
                archive.node, self.set.manifest.set
            ))
            .hint(suggest_command("find a newer set", "kopsrun backup list"))),
            _ => Ok(()),
        }
    }

    fn check_files(
        &self,
        archive: &NodeArchive,
        is_written: impl Fn(&ReplacedSetFile) -> bool,
    ) -> Result<(), OperationError> {
        let own = list_shared_files(archive);
        let changes = self.files.changes.iter();
        let changes = changes.filter(|file| is_written(file) && own.contains_key(&file.path));
        let Some(file) = changes.min_by_key(|file| file.kind) else {
            return Ok(());
        };

        let name = &self.set.manifest.set;
        let message = format!(
            "{name} would bring back {} {}, which is different {}",
            file.kind.describe(),
            file.path,
            file.place
        );
        let rollback = suggest_command("to get the older data afterwards", "kopsrun restore etcd");
        let rollback = rollback.value(name).words("--rollback");
        let mut why = OperationError::new(message)
            .hint(suggest_command("use a newer set", "kopsrun backup list"))
            .hint(rollback);
        if let Some(record) = &file.record {
            why = why.hint(format!(
                "only if `{ROTATE_CERTS} --rollback` has undone that change: move {record} to another directory, and try again"
            ));
        }
        Err(why)
    }
}

/// The notes of a plan.
impl ChangesSinceSet<'_> {
    /// Returns the notes with which a plan begins. The first says what will be lost. Refuses if the
    /// set would undo a rotation.
    pub fn describe_changes(
        &self,
        latest: &LatestEtcdData,
        state: &ClusterState,
    ) -> PlanResult<Vec<String>> {
        let mut unknown = Vec::new();
        let loss = loss::describe_loss(self.set, latest, &mut unknown, state);
        let add_ons = self.describe_add_ons(state);
        let rotations = self.describe_rotations(state);

        let mut notes = loss?;
        notes.extend(self.describe_machines(latest, &mut unknown));
        notes.extend(rotations?);
        notes.extend(self.describe_hosts(&mut unknown));
        notes.extend(add_ons?);
        if !unknown.is_empty() {
            notes.push(format!("unknown since the backup: {}", unknown.join(", ")));
        }
        Ok(notes)
    }

    /// Describes the keys, the versions and the settings that the machines keep.
    fn describe_machines(
        &self,
        latest: &LatestEtcdData,
        unknown: &mut Vec<&'static str>,
    ) -> Vec<String> {
        let manifest = &self.set.manifest;
        let mut notes = Vec::new();
        let mut kinds: BTreeSet<_> = self.files.changes.iter().map(|file| file.kind).collect();
        let has_new_settings = kinds.remove(&SharedFileKind::Settings);
        if !kinds.is_empty() {
            let names = list_some(kinds.iter().map(|kind| kind.describe()));
            notes.push(format!(
                "changed since the backup, and not set back: {names}"
            ));
        }
        if !self.files.has_living_server {
            unknown.push("changes of CAs, keys, versions and settings");
        }

        let version = manifest.kubernetes_version.as_deref();
        let versions = version.and_then(ReleaseVersion::parse).zip(self.kubernetes);
        match versions {
            Some((old, new)) if old != new && latest.keeps_config_maps => notes.push(format!(
                "the machines keep Kubernetes v{new}, but kube-proxy and CoreDNS go back to their images of v{old}"
            )),
            Some((old, new)) if old != new => notes.push(format!(
                "the machines keep Kubernetes v{new}, but the ConfigMaps kubeadm-config and kubelet-config and the add-ons \
                 go back to v{old}. Correct them before you add or upgrade a node"
            )),
            _ if latest.keeps_config_maps => {}
            _ if has_new_settings && manifest.has_kubernetes() => notes.push(
                "the machines keep their newer settings, but those in ConfigMaps go back; afterwards: kopsrun apply --plan"
                    .to_owned(),
            ),
            _ => {}
        }
        if let Some((old, new)) = versions
            && old < new
        {
            notes.push(format!(
                "on a kubeadm cluster, this brings them up to date afterwards: kopsrun upgrade --to v{new}"
            ));
        }

        if latest.keeps_config_maps {
            let note = "not set back: the ConfigMaps kubeadm-config, kubelet-config and cluster-info, and kube-proxy's API endpoint (its other settings go back)";
            notes.push(note.to_owned());
        }

        let snapshot = manifest.snapshot.as_ref();
        let version = snapshot.and_then(|snapshot| ReleaseVersion::parse(&snapshot.etcd_version));
        if let Some((old, new)) = version.zip(self.etcd)
            && old != new
        {
            notes.push(format!(
                "the data is from etcd {old}, and the hosts have {new}"
            ));
        }
        notes
    }

    /// Warns of rotations whose new keys may be lost with the machines, and refuses if that is certain.
    fn describe_rotations(&self, state: &ClusterState) -> PlanResult<Vec<String>> {
        if self.files.has_living_server {
            return Ok(Vec::new());
        }

        let mut notes = Vec::new();
        for command in [ROTATE_CERTS, ROTATE_SECRETS] {
            if let Some(run) = find_run_since(&self.set.manifest, command, state)? {
                let record = self.site.runs.entry(&run.meta.id);
                check_rotation(self.set, command, run.meta.started, &record)?;
                notes.push(format!("OLD KEYS may be valid again: `{command}` ended after the backup was taken. If the set lacks its keys, run it again afterwards"));
            }
        }
        Ok(notes)
    }

    /// Describes the hosts that have entered or left the inventory.
    fn describe_hosts(&self, unknown: &mut Vec<&'static str>) -> Vec<String> {
        let manifest = &self.set.manifest;
        let then: BTreeSet<String> = manifest.list_hosts().cloned().collect();
        let mut now = groups::control_planes_and_workers(self.site);
        now.extend(groups::etcd_hosts(self.site));

        let mut notes = Vec::new();
        if !then.is_subset(&now) {
            let names = list_some(then.difference(&now));
            notes.push(format!(
                "removed from the inventory since the backup: {names}"
            ));
        }

        // A set that was taken of only some hosts can't show which of the others are new.
        let has_all_hosts = manifest.snapshot.as_ref().is_some_and(|snapshot| {
            let nodes = snapshot.summary.resources.get("nodes").copied();
            let members = snapshot.members.len().max(1);
            then.len() >= members && then.len() as u64 >= nodes.unwrap_or_default()
        });
        if now.is_subset(&then) {
            return notes;
        }
        if has_all_hosts {
            let names = list_some(now.difference(&then));
            notes.push(format!("added to the inventory since the backup: {names}"));
        } else {
            unknown.push("added nodes");
        }
        notes
    }

    /// Returns a note for each manifest of the inventory whose content is not in the backup set.
    /// Unreadable manifests are skipped, because a new controller may not have them at all.
    fn describe_add_ons(&self, state: &ClusterState) -> PlanResult<Vec<String>> {
        let archives = self.set.manifest.nodes.iter();
        let files = archives.flat_map(|archive| &archive.files);
        let recorded = files.filter(|file| file.path.as_str().starts_with(MANIFEST_DIR));
        let recorded: BTreeSet<&String> = recorded.map(|file| &file.sha256).collect();
        if recorded.is_empty() {
            return Ok(Vec::new());
        }
        let Ok(spec) = ClusterSpec::read(self.site) else {
            return Ok(Vec::new());
        };

        let notes = spec.manifests().map(|path| {
            let name = path.display().to_string();
            let file = path.clone();
            let hash = state.read_input(&["manifest_hash", &name], move |_| {
                let content = std::fs::read(file).ok();
                Ok(content.map(|content| hex::encode(Sha256::digest(content))))
            })?;
            let differs = hash.as_ref().is_some_and(|hash| !recorded.contains(&hash));
            Ok(differs.then(|| {
                format!("{name} has changed since the backup: add-ons come back as they were then")
            }))
        });
        Ok(collect_all(notes)?.into_iter().flatten().collect())
    }
}
