//! Which cluster it is: its fingerprint now, and when it was seen last.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::run_identity::RunIdentity;
use crate::facts::etcd::{status, stored_data};
use futures::future::join_all;
use jiff::Timestamp;
use kopsrun_backup;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::fingerprint::{self, AUTHORITIES};
use kopsrun_backup::snapshot::SnapshotMember;
use kopsrun_backup::{
    BackupSet, ClusterFingerprint, FingerprintMatch, KnownCluster, KnownClusters,
};
use kopsrun_cluster::etcd::kube_object;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::{ClusterView, EtcdCluster, ReleaseVersion, RemoteHost};
use kopsrun_journal::{EventSink, RunSummary};
use kopsrun_safe_types::foreign::JoinName;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// The fingerprint of the live cluster. Authorities are read on the first host that has them.
pub(crate) async fn live(etcd: &EtcdCluster, cluster_id: u64) -> ClusterFingerprint {
    let mut print = ClusterFingerprint {
        etcd_cluster_id: format!("{cluster_id:x}"),
        kube_system_uid: etcd
            .get(kube_object::KUBE_SYSTEM)
            .await
            .ok()
            .flatten()
            .and_then(|value| kube_object::uid(&value)),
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

/// None: the host has no CA at this path.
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

/// Write down what the cluster is like now, for the day on which it can't be asked. A failure is reported, and stops nothing.
pub(crate) async fn note_seen(
    site: &ClusterSite,
    etcd: &EtcdCluster,
    source: &SnapshotMember,
    sink: &dyn EventSink,
) {
    let now = KnownCluster {
        at: Timestamp::now(),
        fingerprint: live(etcd, source.cluster_id).await,
        earlier: BTreeSet::new(),
        revision: source.revision,
        raft_index: source.raft_index,
        etcd_version: source.etcd_version.clone(),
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

/// After an upgrade, so that `backup list` can tell which sets no longer fit.
pub(crate) fn note_etcd_version(site: &ClusterSite, version: ReleaseVersion, sink: &dyn EventSink) {
    let written = KnownClusters::read(&site.backups).and_then(|mut known| {
        if let Some(own) = known.0.get_mut(&site.cluster) {
            own.etcd_version = version.to_string();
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

/// The set's etcd version and that of its cluster as it was seen last, if the second can't start from the first's data.
pub fn find_version_gap(
    set: &BackupSet,
    known: &KnownClusters,
) -> Option<(ReleaseVersion, ReleaseVersion)> {
    let then = ReleaseVersion::parse(&set.manifest.snapshot.as_ref()?.etcd_version)?;
    let own = known
        .0
        .values()
        .filter(|seen| check_same_cluster(set, seen).is_ok());
    let now = ReleaseVersion::parse(&own.max_by_key(|seen| seen.at)?.etcd_version)?;
    (!now.can_start_from(then)).then_some((then, now))
}

/// What is known of the cluster that the inventory means: live where it answers, else as it was seen last.
pub async fn expected_cluster(site: &ClusterSite) -> Result<Option<KnownCluster>, StepFailure> {
    // Begun now, so that a host that is off costs its timeout beside etcd's, not after them.
    let remotes = tokio::spawn({
        let site = site.clone();
        async move { status::remotes(&site).await }
    });
    // One member that answers is enough, so nobody waits for a host that is off.
    if let Ok((etcd, _)) = status::open_within(site, Duration::from_secs(4)).await
        && let Ok(view) = etcd.cluster_view().await
        && !view.stale
    {
        return of_live(site, &etcd, &view).await.map(Some);
    }
    last_seen(site, &on_disks(&remotes.await.unwrap_or_default()).await)
}

/// The same for who has looked already.
pub async fn of_live(
    site: &ClusterSite,
    etcd: &EtcdCluster,
    view: &ClusterView,
) -> Result<KnownCluster, StepFailure> {
    let status = || view.members.iter().filter_map(|s| s.status.as_ref());
    let now = KnownCluster {
        at: Timestamp::now(),
        fingerprint: live(etcd, view.cluster_id).await,
        earlier: BTreeSet::new(),
        revision: status().map(|s| s.revision).max().unwrap_or_default(),
        raft_index: status().map(|s| s.raft_index).max().unwrap_or_default(),
        etcd_version: status()
            .map(|s| s.version.clone())
            .next()
            .unwrap_or_default(),
    };
    Ok(KnownClusters::read(&site.backups)?.with_history(now))
}

/// What the machines of a cluster that doesn't serve say of it: CAs, and the cluster ids in their data.
pub(crate) async fn on_disks(remotes: &[RemoteHost]) -> Vec<ClusterFingerprint> {
    let read = |remote| async move {
        let mut print = ClusterFingerprint::default();
        if let Ok(Some((_, identity))) = stored_data::member_with_data(remote).await {
            print.etcd_cluster_id = format!("{:x}", identity.cluster);
        }
        for path in AUTHORITIES {
            add_authority(&mut print, remote, path).await;
        }
        print
    };
    let mut prints = join_all(remotes.iter().map(read)).await;
    prints.retain(|print| *print != ClusterFingerprint::default());
    prints
}

/// The last sight of the cluster on these disks. The inventory's path counts only where no disk contradicts it.
pub(crate) fn last_seen(
    site: &ClusterSite,
    disks: &[ClusterFingerprint],
) -> Result<Option<KnownCluster>, StepFailure> {
    let ids: BTreeSet<&String> = disks
        .iter()
        .map(|disk| &disk.etcd_cluster_id)
        .filter(|id| !id.is_empty())
        .collect();
    let fitting = KnownClusters::read(&site.backups)?
        .0
        .into_iter()
        .filter(|(inventory, seen)| {
            // By its present id alone: a copy that was restored elsewhere once had this one's.
            let is_on_disks = ids == BTreeSet::from([&seen.fingerprint.etcd_cluster_id]);
            (is_on_disks || *inventory == site.cluster)
                && !disks
                    .iter()
                    .any(|disk| disk.has_other_ca(&seen.fingerprint))
        });
    Ok(fitting.map(|(_, seen)| seen).max_by_key(|seen| seen.at))
}

/// Runs on this cluster, through whichever inventory; the oldest first.
pub(crate) fn cluster_runs(
    site: &ClusterSite,
    meant: Option<&KnownCluster>,
    identity: &RunIdentity,
) -> Vec<RunSummary> {
    let known = KnownClusters::read(&site.backups).unwrap_or_default();
    let mut runs = kopsrun_journal::list(&site.runs).unwrap_or_default();
    runs.retain(|run| {
        let inventory = inventory_key(&run.meta.inventory);
        // A run that another controller began has none.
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

/// What names an inventory on this controller.
pub fn inventory_key(sources: &[PathBuf]) -> String {
    let names = sources.iter().map(|path| {
        path.canonicalize()
            .unwrap_or_else(|_| path.clone())
            .display()
            .to_string()
    });
    names.collect::<Vec<_>>().join(",")
}

/// Tells sets that may be of this site's cluster from those that are known to be another's: sets of all clusters lie side by
/// side, and their nodes may have the same names.
pub(crate) async fn sets_of_this_cluster(
    site: &ClusterSite,
) -> Result<impl Fn(&BackupSet) -> bool + Sync + use<>, StepFailure> {
    let hosts = RunIdentity::read_from_hosts(site).await;
    let is_other = move |print: &ClusterFingerprint| {
        hosts.is_other_cluster(&RunIdentity::from_fingerprint(print))
    };
    let meant = KnownClusters::read(&site.backups)?.0.remove(&site.cluster);
    // The inventory may have led to another cluster then.
    let meant = meant.filter(|meant| !is_other(&meant.fingerprint));
    Ok(move |set: &BackupSet| {
        let archived = ClusterFingerprint {
            authorities: fingerprint::authorities(&set.manifest.nodes).unwrap_or_default(),
            ..ClusterFingerprint::default()
        };
        !is_other(&archived) && meant.as_ref().is_none_or(|meant| may_be(set, meant))
    })
}

fn may_be(set: &BackupSet, meant: &KnownCluster) -> bool {
    // One of certificates alone doesn't say whose it is.
    let silent = set.manifest.cluster.is_none() && set.manifest.snapshot.is_none();
    silent || check_same_cluster(set, meant).is_ok()
}

/// The newest set that has this node and may be of this cluster, or the one that is named.
pub(crate) async fn newest(
    site: &ClusterSite,
    node: &str,
    set: Option<&str>,
) -> Result<BackupSet, StepFailure> {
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

/// Whether a set is of the cluster that is meant. An error says why not, or that it is unknown.
pub(crate) fn check_same_cluster(set: &BackupSet, meant: &KnownCluster) -> Result<(), String> {
    let print = match (&set.manifest.cluster, &set.manifest.snapshot) {
        (Some(print), _) => print.clone(),
        (None, Some(snapshot)) => ClusterFingerprint {
            etcd_cluster_id: snapshot.cluster_id.clone(),
            ..ClusterFingerprint::default()
        },
        (None, None) => return Err("the set has no cluster identity".to_owned()),
    };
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
}
