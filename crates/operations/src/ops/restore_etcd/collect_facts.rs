//! Facts, read now from the set, the hosts and whoever still answers. Nothing is changed here.

use super::choose_hosts::{ChosenHosts, choose_hosts, open_node_archive};
use super::facts::{RestoreFacts, RestoreIntent};
use super::{COMMAND, INTENT, RestoreEtcdOptions};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::{RunContext, StepFailure};
use crate::facts::cluster_identity;
use crate::facts::etcd::detect_quorum::{LiveMember, MemberCensus, majority};
use crate::facts::etcd::inspect_machine::DataDirState;
use crate::facts::etcd::member_host::RestoreHost;
use crate::facts::etcd::{self, stored_data};
use crate::tools::backup::snapshot;
use kopsrun_backup::{BackupSet, ClusterFingerprint, KnownCluster, PlainFile, SetListing};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::etcd_settings as settings_of;
use std::collections::{BTreeMap, BTreeSet};

/// What the steps work with.
pub(super) struct RestoreAccess {
    pub(super) set: BackupSet,
    /// The plain snapshot, compared with the manifest.
    pub(super) snapshot: PlainFile,
    /// Hosts on which members are to live.
    pub(super) hosts: Vec<RestoreHost>,
    pub(super) facts: RestoreFacts,
    pub(super) known: Option<KnownCluster>,
    /// Hosts of the group that join afterwards.
    pub(super) empty: Vec<String>,
    /// For the plan.
    pub(super) notes: Vec<String>,
}

pub(super) async fn gather(
    cx: &RunContext,
    options: &RestoreEtcdOptions,
) -> Result<RestoreAccess, StepFailure> {
    let set = find(&cx.site, &options.set)?;
    let snapshot_manifest = set.manifest.snapshot.clone().ok_or_else(|| {
        StepFailure::new(format!("backup set {} has no etcd snapshot", options.set))
            .hint("find a backup set that has etcd keys: kopsrun backup list")
    })?;
    let snapshot = open_snapshot(&cx.site, &set).await?;
    let (remotes, closed) = etcd::connect_hosts(&cx.site, groups::list_group(&cx.site)?).await;
    let closed = Vec::from_iter(closed.into_iter().map(|(host, why)| (host, why.message)));
    let set_version = ReleaseVersion::parse(&snapshot_manifest.etcd_version);
    let ChosenHosts {
        hosts,
        empty,
        mut notes,
    } = choose_hosts(cx, options, (Some(&set), set_version), &remotes).await?;
    let MemberCensus {
        quorum, mut alive, ..
    } = majority(&cx.site, &remotes).await?;
    let disks = cluster_identity::on_disks(&remotes).await;
    let known = cluster_identity::last_seen(&cx.site, &disks)?;
    let earlier = find_earlier_intent(cx)?;
    // A try that has moved the old data aside has left nothing to compare with, and had compared them.
    let was_compared = earlier.as_ref().is_some_and(|begun| {
        let own = [String::new(), format!("{:x}", begun.cluster_id())];
        begun.set == set.manifest.set
            && disks.iter().all(|disk| own.contains(&disk.etcd_cluster_id))
    });
    let foreign = foreign(&set, known.as_ref(), disks).filter(|_| !was_compared);
    let peers = peers(&cx.site, &set, &hosts, &closed).await;
    let shut = closed.iter().map(|(host, _)| host).chain(&empty);
    let shut: Vec<String> = shut.flat_map(|host| addresses(&cx.site, host)).collect();
    let strangers = snapshot_manifest
        .members
        .iter()
        .filter(|m| {
            !m.peer_urls
                .iter()
                .any(|url| peers.contains(url) || is_at(url, &shut))
        })
        .map(|m| m.name.clone())
        .collect();
    let made = earlier.as_ref().map(RestoreIntent::cluster_id);
    for host in hosts.iter().filter(|_| quorum.is_none()) {
        let answers = alive
            .iter()
            .any(|(member, ..)| *member == host.place().member);
        let is_old = match host.data {
            Some(DataDirState::Of(identity)) => Some(identity.cluster) != made,
            data => data == Some(DataDirState::Unreadable),
        };
        if answers || !is_old {
            continue;
        }
        let name = &host.remote.name;
        match stored_data::database(&cx.site, host)
            .await
            .map_err(|why| why.message)
            .flatten()
        {
            Ok(stored) => alive.push((format!("the disk of {name}"), stored.revision, 0)),
            Err(why) => notes.push(format!(
                "the data on {name} can't be read, and may be newer than the backup: {why}"
            )),
        }
    }

    notes.push(format!(
        "the backup set is {} minutes old",
        jiff::Timestamp::now()
            .duration_since(set.manifest.taken)
            .as_mins()
    ));
    if alive
        .iter()
        .any(|(_, revision, _)| *revision > snapshot_manifest.summary.revision)
    {
        notes.push(
            "a member has newer data than the backup; to keep that data: kopsrun recover"
                .to_owned(),
        );
    }
    let (seen_revision, seen_where) = last_seen(&snapshot_manifest, known.as_ref(), &alive);
    let indices = alive.iter().map(|(_, _, index)| *index);
    let raft_index = indices
        .chain(known.as_ref().map(|seen| seen.raft_index))
        .chain([snapshot_manifest.raft_index])
        .max()
        .unwrap_or_default();
    let seen = known.as_ref();
    let facts = RestoreFacts {
        served: made.is_some_and(|id| seen.is_some_and(|seen| seen.had_cluster_id(id))),
        earlier,
        set: set.manifest.set.clone(),
        set_version,
        set_revision: snapshot_manifest.summary.revision,
        set_keys: snapshot_manifest.summary.keys,
        set_cluster: u64::from_str_radix(&snapshot_manifest.cluster_id, 16).ok(),
        set_size: snapshot_manifest.size,
        verified: set.mark().is_some(),
        foreign,
        quorum,
        machines: hosts.iter().map(|h| h.machine.clone()).collect(),
        closed,
        strangers,
        seen_revision,
        seen_where,
        raft_index,
        clock: jiff::Timestamp::now().as_second(),
    };
    Ok(RestoreAccess {
        set,
        snapshot,
        hosts,
        facts,
        known,
        empty,
        notes,
    })
}

fn find(site: &ClusterSite, name: &str) -> Result<BackupSet, StepFailure> {
    let SetListing { sets, damaged } = kopsrun_backup::list(&site.backups)?;
    if let Some((_, error)) = damaged.into_iter().find(|(set, _)| set == name) {
        return Err(StepFailure::new(format!(
            "{name} can't be restored: {error}"
        )));
    }
    let found = sets.into_iter().find(|set| set.manifest.set == name);
    found.ok_or_else(|| {
        StepFailure::new(format!("there is no backup set {name}"))
            .hint("list them: kopsrun backup list")
            .hint("to restore a snapshot file, import it first: kopsrun backup import FILE")
    })
}

/// The plain snapshot of a set of which every file was compared with the manifest.
async fn open_snapshot(site: &ClusterSite, set: &BackupSet) -> Result<PlainFile, StepFailure> {
    let (of, keys) = (set.clone(), site.backup_keys.clone());
    let restore = move || {
        let verdict = snapshot::verify(&of, &keys);
        if !verdict.wrong.is_empty() {
            return Err(StepFailure::new(format!(
                "{} can't be restored: {}",
                of.manifest.set,
                verdict.wrong.join("; ")
            )));
        }
        let snapshot_manifest = of.manifest.snapshot.as_ref();
        let snapshot_manifest = snapshot_manifest
            .ok_or_else(|| StepFailure::new("the backup set has no etcd snapshot"))?;
        Ok(snapshot::open(&of, snapshot_manifest, &keys)?)
    };
    tokio::task::spawn_blocking(restore)
        .await
        .map_err(|error| StepFailure::new(error.to_string()))?
}

/// Why the set isn't known to be of this cluster.
fn foreign(
    set: &BackupSet,
    known: Option<&KnownCluster>,
    disks: Vec<ClusterFingerprint>,
) -> Option<String> {
    // One disk from another cluster doesn't speak for the others.
    if disks
        .iter()
        .any(|one| disks.iter().any(|other| one.has_other_ca(other)))
    {
        return Some("the hosts have different CAs".to_owned());
    }
    // Somebody else may have restored it since it was seen from here: then only the disks know its id.
    let disks = disks.into_iter().map(|fingerprint| KnownCluster {
        fingerprint,
        ..KnownCluster::default()
    });
    let mut why = None;
    for cluster in known.cloned().into_iter().chain(disks) {
        why.get_or_insert(cluster_identity::check_same_cluster(set, &cluster).err()?);
    }
    why.or(Some(
        "the cluster can't be identified: no host has data or certificates, and this controller has never seen it".to_owned(),
    ))
}

/// Peer URLs of all hosts of the group, of those that can't be reached as the set has them.
async fn peers(
    site: &ClusterSite,
    set: &BackupSet,
    hosts: &[RestoreHost],
    closed: &[(String, String)],
) -> BTreeSet<String> {
    let mut urls: BTreeSet<String> = hosts
        .iter()
        .flat_map(|h| h.machine.place.peer_urls.clone())
        .collect();
    for (host, _) in closed {
        if let Ok(Some(host_access)) = open_node_archive(site, set, host)
            && let Ok(Some(settings)) = settings_of::settings(&host_access).await
        {
            urls.extend(settings.peer_urls());
        }
    }
    urls
}

/// Addresses and names by which the inventory knows a host.
pub(crate) fn addresses(site: &ClusterSite, host: &str) -> Vec<String> {
    let addresses = site.addresses(host);
    let all = addresses.by_kind_for_etcd().into_iter().flatten();
    all.map(str::to_owned).collect()
}

/// The URL is at one of these addresses.
pub(crate) fn is_at(url: &str, addresses: &[String]) -> bool {
    let host = settings_of::host_of(url);
    addresses.iter().any(|address| address == host)
}

/// The highest revision that anybody knows of, and who.
fn last_seen(
    snapshot_manifest: &kopsrun_backup::manifest::SnapshotManifest,
    known: Option<&KnownCluster>,
    alive: &[LiveMember],
) -> (i64, String) {
    let mut all: BTreeMap<i64, String> = BTreeMap::new();
    all.insert(
        snapshot_manifest.summary.revision,
        "in the backup set".to_owned(),
    );
    if let Some(seen) = known {
        let when = seen.at.strftime("%Y-%m-%d %H:%M:%S UTC");
        all.insert(seen.revision, format!("seen by this controller at {when}"));
    }
    for (member, revision, _) in alive {
        all.insert(*revision, format!("found on {member}"));
    }
    all.pop_last().unwrap_or_default()
}

/// What the newest restore that came to no end had decided.
pub(crate) fn find_earlier_intent(cx: &RunContext) -> Result<Option<RestoreIntent>, StepFailure> {
    let found = cx.find_intent(&[COMMAND], INTENT, |_| true)?;
    Ok(found.map(|(_, intent)| intent))
}
