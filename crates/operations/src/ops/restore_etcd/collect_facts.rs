//! Collects the facts for a restore from the backup set, the hosts, and the members that still
//! answer. This module changes nothing.

use super::choose_hosts::{ChosenHosts, choose_hosts, open_node_archive};
use super::facts::{RestoreFacts, RestoreIntent};
use super::{COMMAND, INTENT, RestoreEtcdOptions};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::{RunContext, StepFailure};
use crate::facts::cluster_identity;
use crate::facts::etcd::detect_quorum::{LiveMember, MemberCensus, majority};
use crate::facts::etcd::inspect_member_machine::DataDirState;
use crate::facts::etcd::member_host::RestoreHost;
use crate::facts::etcd::{self, stored_data};
use crate::tools::backup::snapshot;
use kopsrun_backup::{BackupSet, ClusterFingerprint, KnownCluster, PlainFile, SetListing};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::etcd_settings as settings_of;
use std::collections::{BTreeMap, BTreeSet};

/// The backup set, hosts and facts that the steps of a restore work with.
pub(super) struct RestoreAccess {
    pub(super) set: BackupSet,
    /// The decrypted snapshot, verified against the manifest.
    pub(super) snapshot: PlainFile,
    /// The hosts that get a restored member.
    pub(super) hosts: Vec<RestoreHost>,
    pub(super) facts: RestoreFacts,
    pub(super) known: Option<KnownCluster>,
    /// The empty hosts of the etcd group, which join after the restore.
    pub(super) empty: Vec<String>,
    /// Notes to show in the plan.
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

    let (remotes, closed) =
        etcd::connect_hosts(&cx.site, groups::require_etcd_hosts(&cx.site)?).await;
    let closed: Vec<_> = closed
        .into_iter()
        .map(|(host, why)| (host, why.message))
        .collect();
    let set_version = ReleaseVersion::parse(&snapshot_manifest.etcd_version);
    let ChosenHosts {
        hosts,
        empty,
        mut notes,
    } = choose_hosts(cx, options, Some(&set), set_version, &remotes).await?;
    let MemberCensus {
        quorum, mut alive, ..
    } = majority(&cx.site, &remotes).await?;

    let disks = cluster_identity::on_disks(&remotes).await;
    let known = cluster_identity::last_seen(&cx.site, &disks)?;
    let earlier = find_earlier_intent(cx)?;
    // An attempt that moved the old data aside had already compared it with the set, and left
    // nothing to compare now.
    let was_compared = earlier.as_ref().is_some_and(|begun| {
        let own = [String::new(), format!("{:x}", begun.cluster_id())];
        begun.set == set.manifest.set
            && disks.iter().all(|disk| own.contains(&disk.etcd_cluster_id))
    });
    let foreign = if was_compared {
        None
    } else {
        foreign(&set, known.as_ref(), disks)
    };

    let peers = peers(&cx.site, &set, &hosts, &closed).await;
    let left_out = closed.iter().map(|(host, _)| host).chain(&empty);
    let left_out: Vec<String> = left_out
        .flat_map(|host| addresses(&cx.site, host))
        .collect();
    let has_host = |url: &String| peers.contains(url) || is_at(url, &left_out);
    let strangers = snapshot_manifest
        .members
        .iter()
        .filter(|member| !member.peer_urls.iter().any(has_host))
        .map(|member| member.name.clone())
        .collect();

    let restored_id = earlier.as_ref().map(RestoreIntent::cluster_id);
    if quorum.is_none() {
        add_disk_revisions(&cx.site, &hosts, restored_id, &mut alive, &mut notes).await;
    }

    notes.extend(describe_age(
        &set,
        snapshot_manifest.summary.revision,
        &alive,
    ));

    let (seen_revision, seen_where) = last_seen(&snapshot_manifest, known.as_ref(), &alive);
    let indices = alive.iter().map(|(_, _, index)| *index);
    let raft_index = indices
        .chain(known.as_ref().map(|seen| seen.raft_index))
        .chain([snapshot_manifest.raft_index])
        .max()
        .unwrap_or_default();

    let seen = known.as_ref();
    let facts = RestoreFacts {
        served: restored_id.is_some_and(|id| seen.is_some_and(|seen| seen.had_cluster_id(id))),
        earlier,
        set: set.manifest.set.clone(),
        set_version,
        set_revision: snapshot_manifest.summary.revision,
        set_keys: snapshot_manifest.summary.keys,
        set_cluster: u64::from_str_radix(&snapshot_manifest.cluster_id, 16).ok(),
        set_size: snapshot_manifest.size,
        verified: set.read_verification().is_some(),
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

/// Adds to `alive` the revision on the disk of each member that does not answer, or a note if the
/// disk cannot be read. Skips data of the cluster `restored_id`, which an earlier attempt restored.
async fn add_disk_revisions(
    site: &ClusterSite,
    hosts: &[RestoreHost],
    restored_id: Option<u64>,
    alive: &mut Vec<LiveMember>,
    notes: &mut Vec<String>,
) {
    for host in hosts {
        let answers = alive
            .iter()
            .any(|(member, ..)| *member == host.future_member().member);
        let is_old = match host.data {
            Some(DataDirState::Of(identity)) => Some(identity.cluster) != restored_id,
            data => data == Some(DataDirState::Unreadable),
        };
        if answers || !is_old {
            continue;
        }

        let name = &host.remote.name;
        match stored_data::database(site, host)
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

/// Verifies every file of the set against its manifest, and returns the decrypted snapshot.
async fn open_snapshot(site: &ClusterSite, set: &BackupSet) -> Result<PlainFile, StepFailure> {
    let set = set.clone();
    let keys = site.backup_keys.clone();
    let verify_and_open = move || {
        let verdict = snapshot::verify(&set, &keys);
        if !verdict.wrong.is_empty() {
            return Err(StepFailure::new(format!(
                "{} can't be restored: {}",
                set.manifest.set,
                verdict.wrong.join("; ")
            )));
        }
        let snapshot_manifest = set.manifest.snapshot.as_ref();
        let snapshot_manifest = snapshot_manifest
            .ok_or_else(|| StepFailure::new("the backup set has no etcd snapshot"))?;
        Ok(snapshot::open(&set, snapshot_manifest, &keys)?)
    };
    tokio::task::spawn_blocking(verify_and_open)
        .await
        .map_err(|error| StepFailure::new(error.to_string()))?
}

/// Returns why the set is not known to belong to this cluster, or `None` if it does belong to it.
fn foreign(
    set: &BackupSet,
    known: Option<&KnownCluster>,
    disks: Vec<ClusterFingerprint>,
) -> Option<String> {
    // One matching disk is enough below, so all disks must belong to the same cluster.
    if disks
        .iter()
        .any(|disk| disks.iter().any(|other| disk.has_other_ca(other)))
    {
        return Some("the hosts have different CAs".to_owned());
    }

    // The cluster may have been restored from another controller since this one saw it. Then only
    // the disks have its current ID.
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

/// Returns the peer URLs of `hosts`, and those of the unreachable hosts as the set records them.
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

/// Returns the addresses and names of a host in the inventory.
pub(crate) fn addresses(site: &ClusterSite, host: &str) -> Vec<String> {
    let addresses = site.addresses(host);
    let all = addresses.by_kind_for_etcd().into_iter().flatten();
    all.map(str::to_owned).collect()
}

/// Returns true if the host part of `url` is one of `addresses`.
pub(crate) fn is_at(url: &str, addresses: &[String]) -> bool {
    let host = settings_of::host_of(url);
    addresses.iter().any(|address| address == host)
}

/// Returns notes on how old the set is, and on members whose data is newer than `set_revision`.
fn describe_age(set: &BackupSet, set_revision: i64, alive: &[LiveMember]) -> Vec<String> {
    let mut notes = vec![format!(
        "the backup set is {} minutes old",
        jiff::Timestamp::now()
            .duration_since(set.manifest.taken)
            .as_mins()
    )];
    if alive
        .iter()
        .any(|(_, revision, _)| *revision > set_revision)
    {
        notes.push(
            "a member has newer data than the backup; to keep that data: kopsrun recover"
                .to_owned(),
        );
    }
    notes
}

/// Returns the highest known revision, and a text that says where it was seen.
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

/// Returns the decisions of the newest unfinished restore, or `None` if there is no such restore.
pub(crate) fn find_earlier_intent(cx: &RunContext) -> Result<Option<RestoreIntent>, StepFailure> {
    let found = cx.find_intent(&[COMMAND], INTENT, |_| true)?;
    Ok(found.map(|(_, intent)| intent))
}
