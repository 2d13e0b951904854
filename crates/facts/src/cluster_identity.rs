//! Identifies the cluster: by its live fingerprint, or by the one from when it was last seen.

use crate::etcd::{status, stored_data};
use futures::future::join_all;
use jiff::Timestamp;
use kopsrun_backup;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::fingerprint::{self, AUTHORITIES};
use kopsrun_backup::snapshot::SnapshotMember;
use kopsrun_backup::{
    BackupSet, ClusterFingerprint, FingerprintMatch, KnownCluster, KnownClusters,
};
use kopsrun_cluster::etcd::{etcd_settings, kube_object};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::{ClusterView, EtcdCluster, ReleaseVersion, RemoteHost};
use kopsrun_journal::{EventSink, RunSummary};
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::run_identity::RunIdentity;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// Returns the fingerprint of the live cluster. Each CA is read from the first host that has it.
pub async fn live(etcd: &EtcdCluster, cluster_id: u64) -> ClusterFingerprint {
    let mut print = ClusterFingerprint {
        etcd_cluster_id: format!("{cluster_id:x}"),
        kube_system_uid: read_kube_system_uid(etcd).await.ok().flatten(),
        peer_urls: (etcd.gates().flat_map(|gate| gate.settings.peer_urls())).collect(),
        ..ClusterFingerprint::default()
    };

    for path in AUTHORITIES {
        for gate in etcd.gates() {
            if add_authority(&mut print, gate.host_access.as_ref(), path)
                .await
                .is_some()
            {
                break;
            }
        }
    }
    print
}

/// Returns the UID of the namespace kube-system, or `None` if etcd has no such namespace. Fails if
/// the namespace is encrypted.
pub async fn read_kube_system_uid(etcd: &EtcdCluster) -> Result<Option<String>, OperationError> {
    let Some(value) = etcd.get(kube_object::KUBE_SYSTEM).await? else {
        return Ok(None);
    };
    let uid = kube_object::uid(&value).map(Some);
    uid.ok_or_else(|| OperationError::new("the UID of kube-system can't be read"))
}

/// Adds the host's CA at `path` and its history to `print`. Returns `None` if no CA can be read
/// there.
async fn add_authority(
    print: &mut ClusterFingerprint,
    host: &dyn HostAccess,
    path: &str,
) -> Option<()> {
    let history = fingerprint::history_path(path);
    let (content, history) = tokio::join!(host.read(path), host.read(&history));
    let key = CertificateInfo::read(content.ok()??.expose())?.spki_sha256;
    print.authorities.insert(path.to_owned(), key);
    if let Ok(Some(history)) = history {
        print
            .ca_history
            .extend(fingerprint::parse_history(history.expose()));
    }
    Some(())
}

/// Saves the cluster's identity and revision on the controller, for a time when the cluster does
/// not answer. A failure is only a warning.
pub fn note_seen(site: &ClusterSite, source: &SnapshotMember, sink: &dyn EventSink) {
    let Some(seen) = source.seen.clone() else {
        return;
    };
    let now = KnownCluster {
        at: Timestamp::now(),
        etcd_version: source.etcd_version.clone(),
        ..seen
    };

    let written = KnownClusters::read(&site.backups).and_then(|mut known| {
        known.note(&site.cluster, now);
        known.write(&site.backups)
    });
    if let Err(error) = written {
        sink.warn(
            None,
            format!(
                "the cluster's identity and revision can't be saved on the controller: {error}"
            ),
        );
    }
}

/// Makes the running cluster the known one of this inventory, whatever was known before.
pub async fn note_rebuilt(site: &ClusterSite) -> Result<(), OperationError> {
    let (etcd, _) = status::open(site).await?;
    let view = status::after_election(&etcd).await?;
    let now = read_live_cluster(&etcd, &view).await;

    let mut known = KnownClusters::read(&site.backups)?;
    known.note(&site.cluster, now);
    Ok(known.write(&site.backups)?)
}

/// Returns true if the running etcd, which is `now`, lacks the data that the cluster had `before`.
pub(crate) async fn has_lost_data(
    etcd: &EtcdCluster,
    before: &KnownCluster,
    now: &KnownCluster,
    view: &ClusterView,
) -> bool {
    // A fingerprint has no UID also if the namespace is encrypted, or if etcd has no quorum.
    let is_uid_read = now.fingerprint.kube_system_uid.is_some()
        || !view.stale && read_kube_system_uid(etcd).await == Ok(None);
    is_replaced(before, now)
        || has_started_empty(before, now, is_uid_read, view.members.len())
        || !view.stale && has_other_data(etcd, before, &now.fingerprint).await
}

/// Returns true if the running etcd is one that a restore has replaced since.
pub(crate) fn is_replaced(before: &KnownCluster, now: &KnownCluster) -> bool {
    let id = &now.fingerprint.etcd_cluster_id;
    let is_other_history = *id != before.fingerprint.etcd_cluster_id
        && before.fingerprint.has_same_machines(&now.fingerprint)
        && before.matches_fingerprint(&now.fingerprint);
    (before.earlier.contains(id) || is_other_history) && now.revision < before.revision
}

/// Returns true if the running etcd, which has the fingerprint `now`, has the known id and CAs, and
/// provably not the known data. It is needed only where no UID of kube-system can be compared.
pub async fn has_other_data(
    etcd: &EtcdCluster,
    known: &KnownCluster,
    now: &ClusterFingerprint,
) -> bool {
    if known.fingerprint.kube_system_uid.is_none()
        && known.fingerprint.etcd_cluster_id == now.etcd_cluster_id
        && has_known_authorities(known, std::slice::from_ref(now))
        && let Some(witness) = &known.witness
    {
        return etcd.contradicts(witness).await.unwrap_or_default();
    }
    false
}

/// Returns true if a cluster has its old CAs, but not its old data. Without a UID to compare, the
/// sign is an only member whose revision has fallen.
fn has_started_empty(
    before: &KnownCluster,
    now: &KnownCluster,
    is_uid_read: bool,
    members: usize,
) -> bool {
    let prints = std::slice::from_ref(&now.fingerprint);
    if is_uid_read && before.fingerprint.kube_system_uid.is_some() {
        return has_lost_kube_system(before, prints, now.fingerprint.kube_system_uid.as_ref());
    }

    // The revision is 0 if the member doesn't answer.
    members == 1
        && (1..before.revision).contains(&now.revision)
        && has_known_authorities(before, prints)
}

/// Returns true if the hosts have the known CAs, but etcd has another kube-system than the known
/// one, or none. Kubernetes never deletes that namespace. `uid` must have been read from etcd.
pub fn has_lost_kube_system(
    known: &KnownCluster,
    disks: &[ClusterFingerprint],
    uid: Option<&String>,
) -> bool {
    let known_uid = known.fingerprint.kube_system_uid.as_ref();
    known_uid.is_some() && known_uid != uid && has_known_authorities(known, disks)
}

/// Returns true if a host has a CA of the known cluster, and no host has another one in its place.
pub fn has_known_authorities(known: &KnownCluster, disks: &[ClusterFingerprint]) -> bool {
    let print = &known.fingerprint;
    let mut paths = disks.iter().flat_map(|disk| disk.authorities.keys());
    paths.any(|path| print.authorities.contains_key(path))
        && !disks.iter().any(|disk| disk.has_other_ca(print))
}

/// Saves the etcd version after an upgrade, so that `backup list` can show which sets are too old.
pub fn note_etcd_version(site: &ClusterSite, version: ReleaseVersion, sink: &dyn EventSink) {
    let written = KnownClusters::read(&site.backups).and_then(|mut known| {
        if let Some(cluster) = known.0.get_mut(&site.cluster) {
            cluster.etcd_version = version.to_string();
        }
        known.write(&site.backups)
    });
    if let Err(error) = written {
        sink.warn(
            None,
            format!("the new etcd version can't be saved on the controller: {error}"),
        );
    }
}

/// Returns the set's etcd version and the last known version of its cluster, if the latter can't
/// start from the set's data. Otherwise returns `None`.
pub fn find_version_gap(
    set: &BackupSet,
    known: &KnownClusters,
) -> Option<(ReleaseVersion, ReleaseVersion)> {
    let then = ReleaseVersion::parse(&set.manifest.snapshot.as_ref()?.etcd_version)?;
    let matching = known
        .0
        .values()
        .filter(|seen| check_same_cluster(set, seen).is_ok());
    let now = ReleaseVersion::parse(&matching.max_by_key(|seen| seen.at)?.etcd_version)?;
    (!now.can_start_from(then)).then_some((then, now))
}

/// Returns the state of the inventory's cluster: live if it answers, otherwise as it was last seen.
/// Returns `None` if it was never seen.
pub async fn expected_cluster(site: &ClusterSite) -> Result<Option<KnownCluster>, OperationError> {
    // Connect in the background now, so that the timeout for a powered-off host runs in parallel
    // with etcd's timeout, and not after it.
    let remotes = tokio::spawn({
        let site = site.clone();
        async move { status::remotes(&site).await }
    });

    // One member that answers is enough, so there is no need to wait for a powered-off host.
    if let Ok((etcd, _)) = status::open_within(site, Duration::from_secs(4)).await
        && let Ok(view) = etcd.cluster_view().await
        && !view.stale
    {
        return of_live(site, &etcd, &view).await.map(Some);
    }
    last_seen(site, &on_disks(&remotes.await.unwrap_or_default()).await)
}

/// Like [`expected_cluster`], for a caller that has already read the live cluster.
pub async fn of_live(
    site: &ClusterSite,
    etcd: &EtcdCluster,
    view: &ClusterView,
) -> Result<KnownCluster, OperationError> {
    let now = read_live_cluster(etcd, view).await;
    Ok(KnownClusters::read(&site.backups)?.with_history(now))
}

/// Returns the state of the live cluster, without what the controller remembers of it.
pub(crate) async fn read_live_cluster(etcd: &EtcdCluster, view: &ClusterView) -> KnownCluster {
    let status = || view.members.iter().filter_map(|s| s.status.as_ref());
    // A member that is down may be the only one that a restore has kept.
    let mut fingerprint = live(etcd, view.cluster_id).await;
    let members = view.members.iter();
    (fingerprint.peer_urls).extend(members.flat_map(|seen| seen.member.peer_urls.clone()));

    KnownCluster {
        at: Timestamp::now(),
        fingerprint,
        earlier: BTreeSet::new(),
        revision: view.revision(),
        raft_index: status().map(|s| s.raft_index).max().unwrap_or_default(),
        etcd_version: status()
            .map(|s| s.version.clone())
            .next()
            .unwrap_or_default(),
        witness: None,
        is_unchecked: false,
    }
}

/// Returns the fingerprints on the machines of a cluster that is down: their CAs, and the cluster
/// ids in their etcd data.
pub async fn on_disks(remotes: &[RemoteHost]) -> Vec<ClusterFingerprint> {
    let mut prints = join_all(remotes.iter().map(read_disk)).await;
    prints.retain(|print| *print != ClusterFingerprint::default());
    prints
}

/// Returns one of the fingerprints of [`on_disks`]. It is empty if nothing can be read.
pub async fn read_disk(remote: &RemoteHost) -> ClusterFingerprint {
    let mut print = ClusterFingerprint::default();
    if let Ok(Some(identity)) = stored_data::read_identity(remote).await {
        print.etcd_cluster_id = format!("{:x}", identity.cluster);
    }
    for path in AUTHORITIES {
        add_authority(&mut print, remote, path).await;
    }
    if !print.authorities.is_empty()
        && let Ok(Some(settings)) = etcd_settings::settings(remote).await
    {
        print.peer_urls.extend(settings.peer_urls());
    }
    print
}

/// Returns the last known state of the cluster that is on these disks, if any. A match by the
/// inventory's path counts only if no disk contradicts it.
pub fn last_seen(
    site: &ClusterSite,
    disks: &[ClusterFingerprint],
) -> Result<Option<KnownCluster>, OperationError> {
    let ids: BTreeSet<&String> = disks
        .iter()
        .map(|disk| &disk.etcd_cluster_id)
        .filter(|id| !id.is_empty())
        .collect();

    let fitting = KnownClusters::read(&site.backups)?
        .0
        .into_iter()
        .filter(|(inventory, seen)| {
            // Compare only the current id: a copy that was restored elsewhere once had the same id
            // as this cluster.
            let is_on_disks = ids == BTreeSet::from([&seen.fingerprint.etcd_cluster_id]);
            (is_on_disks || *inventory == site.cluster)
                && !disks
                    .iter()
                    .any(|disk| disk.has_other_ca(&seen.fingerprint))
        });
    Ok(fitting.map(|(_, seen)| seen).max_by_key(|seen| seen.at))
}

/// Returns the runs on this cluster, made with any inventory, oldest first.
pub fn cluster_runs(
    site: &ClusterSite,
    meant: Option<&KnownCluster>,
    identity: &RunIdentity,
) -> Vec<RunSummary> {
    let known = KnownClusters::read(&site.backups).unwrap_or_default();
    let mut runs = kopsrun_journal::list(&site.runs).unwrap_or_default();
    runs.retain(|run| {
        let inventory = inventory_key(&run.meta.inventory);
        // A run that another controller began has no inventory.
        let leads_here = inventory.is_empty()
            || inventory == site.cluster
            || known
                .0
                .get(&inventory)
                .zip(meant)
                .is_some_and(|(seen, meant)| meant.matches_fingerprint(&seen.fingerprint));
        let recorded = RunIdentity::from_record(&site.runs.entry(&run.meta.id));
        identity.is_same_cluster(&recorded, leads_here)
    });
    runs
}

/// Returns the key that identifies an inventory on this controller.
pub fn inventory_key(sources: &[PathBuf]) -> String {
    let paths = resolve_links(sources).into_iter();
    let names = paths.map(|path| path.display().to_string());
    names.collect::<Vec<_>>().join(",")
}

/// Returns the paths without symbolic links. One that doesn't exist stays as it is.
pub fn resolve_links(paths: &[PathBuf]) -> Vec<PathBuf> {
    let resolve = |path: &PathBuf| path.canonicalize().unwrap_or_else(|_| path.clone());
    paths.iter().map(resolve).collect()
}

/// Returns a predicate that is false for sets that are known to belong to another cluster. The sets
/// of all clusters are in the same directory, and their nodes may have the same names.
pub async fn sets_of_this_cluster(
    site: &ClusterSite,
) -> Result<impl Fn(&BackupSet) -> bool + Sync + use<>, OperationError> {
    let hosts = RunIdentity::read_from_hosts(site).await;
    let is_other = move |print: &ClusterFingerprint| {
        hosts.is_other_cluster(&RunIdentity::from_fingerprint(print))
    };
    let meant = KnownClusters::read(&site.backups)?.0.remove(&site.cluster);
    // The inventory may have named another cluster when this entry was saved.
    let meant = meant.filter(|meant| !is_other(&meant.fingerprint));
    Ok(move |set: &BackupSet| {
        let archived = ClusterFingerprint {
            authorities: fingerprint::authorities(&set.manifest.nodes).unwrap_or_default(),
            ..ClusterFingerprint::default()
        };
        !is_other(&archived)
            && !set.manifest.cluster.as_ref().is_some_and(&is_other)
            && meant.as_ref().is_none_or(|meant| may_be(set, meant))
    })
}

fn may_be(set: &BackupSet, meant: &KnownCluster) -> bool {
    // A set with only certificates does not say which cluster it belongs to.
    let is_anonymous = set.manifest.cluster.is_none() && set.manifest.snapshot.is_none();
    is_anonymous || check_same_cluster(set, meant).is_ok()
}

/// Returns the set named `set` or, with `None`, the newest one that has `node` and may belong to
/// this cluster.
pub async fn newest(
    site: &ClusterSite,
    node: &str,
    set: Option<&str>,
) -> Result<BackupSet, OperationError> {
    let ours = match set {
        Some(_) => None,
        None => Some(sets_of_this_cluster(site).await?),
    };
    let wanted = |found: &BackupSet| ours.as_ref().is_none_or(|ours| ours(found));
    Ok(kopsrun_backup::newest_of(
        &site.backups,
        node,
        set,
        &wanted,
    )?)
}

/// Returns the fingerprint of the set's cluster, or `None` for a set with only certificates.
pub fn find_fingerprint(set: &BackupSet) -> Option<ClusterFingerprint> {
    let snapshot = set.manifest.snapshot.as_ref();
    let mut print = match &set.manifest.cluster {
        Some(print) => print.clone(),
        None => ClusterFingerprint {
            etcd_cluster_id: snapshot?.cluster_id.clone(),
            ..ClusterFingerprint::default()
        },
    };
    for member in snapshot.iter().flat_map(|snapshot| &snapshot.members) {
        print.peer_urls.extend(member.peer_urls.iter().cloned());
    }
    Some(print)
}

/// Checks that `set` belongs to the cluster `meant`. The error says why it does not, or that this
/// is unknown.
pub fn check_same_cluster(set: &BackupSet, meant: &KnownCluster) -> Result<(), String> {
    let print = find_fingerprint(set).ok_or("the set has no cluster identity")?;
    match print.compare(&meant.fingerprint, &meant.earlier) {
        FingerprintMatch::Same => Ok(()),
        FingerprintMatch::Other(why) => Err(why),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_backup::manifest::SetManifest;

    fn print(uid: &str) -> ClusterFingerprint {
        ClusterFingerprint {
            kube_system_uid: Some(uid.to_owned()),
            ..ClusterFingerprint::default()
        }
    }

    fn set(uid: Option<&str>) -> BackupSet {
        BackupSet {
            dir: "/nowhere".into(),
            directory: kopsrun_backup::SetDirectory::in_state("/nowhere".as_ref()),
            manifest: SetManifest {
                version: 1,
                set: "cluster-1".to_owned(),
                taken: Timestamp::UNIX_EPOCH,
                paths: Vec::new(),
                nodes: Vec::new(),
                missing: Vec::new(),
                snapshot: None,
                cluster: uid.map(print),
                kubernetes_version: None,
                stored: Vec::new(),
                gaps: Vec::new(),
            },
        }
    }

    #[test]
    fn only_what_is_known_to_be_of_another_cluster_is_not_ours() {
        let meant = KnownCluster {
            fingerprint: print("ours"),
            ..KnownCluster::default()
        };
        assert!(may_be(&set(Some("ours")), &meant));
        assert!(!may_be(&set(Some("other")), &meant));
        assert!(may_be(&set(None), &meant), "certificates alone");
    }

    #[test]
    fn the_cluster_from_before_a_restore_is_not_the_known_one() {
        let make_cluster = |id: &str, revision: i64| KnownCluster {
            revision,
            earlier: ["old".to_owned()].into(),
            ..KnownCluster::from(ClusterFingerprint {
                etcd_cluster_id: id.to_owned(),
                ..print("uid")
            })
        };
        let restored = make_cluster("new", 1_000);

        assert!(is_replaced(&restored, &make_cluster("old", 70)));
        assert!(!is_replaced(&restored, &make_cluster("newer", 2_000)));
    }

    #[test]
    fn other_data_under_the_same_ca_is_an_empty_start() {
        let make_cluster = |uid: Option<&str>, key: &str, revision: i64| KnownCluster {
            fingerprint: ClusterFingerprint {
                kube_system_uid: uid.map(str::to_owned),
                authorities: [("/ca.crt".to_owned(), key.to_owned())].into(),
                ..ClusterFingerprint::default()
            },
            revision,
            ..KnownCluster::default()
        };
        let before = make_cluster(Some("a"), "old", 100);
        let is_emptied = |now: KnownCluster| {
            has_started_empty(&before, &now, now.fingerprint.kube_system_uid.is_some(), 1)
        };

        assert!(is_emptied(make_cluster(Some("b"), "old", 200)));
        assert!(!is_emptied(make_cluster(Some("a"), "old", 50)));
        assert!(!is_emptied(make_cluster(Some("b"), "new", 50)));

        assert!(is_emptied(make_cluster(None, "old", 1)));
        assert!(!is_emptied(make_cluster(None, "old", 100)));
        assert!(!is_emptied(make_cluster(None, "old", 0)));

        let without_uid = make_cluster(None, "old", 200);
        assert!(has_started_empty(&before, &without_uid, true, 3));
        assert!(!has_started_empty(&before, &without_uid, false, 3));
    }
}
