//! Selects the member with the most advanced log, and checks that a recovery from its data is
//! appropriate. This module changes nothing.

use super::{RecoverEtcdOptions, RescuedSet};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::{RunContext, StepFailure};
use crate::engine::{groups, host_files};
use crate::facts::cluster_identity;
use crate::facts::etcd::detect_quorum::majority;
use crate::facts::etcd::member_host::{self, RestoreHost};
use crate::facts::etcd::stored_data::{self, KnownMembers};
use crate::facts::etcd::{self, status};
use crate::facts::host::list_matching;
use crate::ops::restore_etcd::collect_facts;
use jiff::Timestamp;
use kopsrun_backup::manifest::MemberThen;
use kopsrun_backup::{KnownCluster, KnownClusters, snapshot};
use kopsrun_cluster::ObservedMember;
use kopsrun_cluster::etcd::quorum::quorum;
use kopsrun_cluster::etcd::wal::{self, WalIdentity, WalPosition};
use std::collections::BTreeMap;

/// A host that still has etcd data of the cluster.
pub(super) struct SurvivingData {
    pub(super) host: RestoreHost,
    pub(super) identity: WalIdentity,
    pub(super) position: WalPosition,
    /// The size of the member's database, in bytes.
    pub(super) size: u64,
    /// All members that the cluster had, as far as they are known.
    pub(super) members: Vec<MemberThen>,
    /// The hosts of the etcd group that are reachable and not empty.
    pub(super) hosts: Vec<String>,
}

/// Selects the member to recover from, and returns it with the notes for the plan. Refuses if etcd
/// has or can regain quorum, or if a member that is not fenced may still run unnoticed.
pub(super) async fn select_survivor(
    site: &ClusterSite,
    options: &RecoverEtcdOptions,
) -> Result<(SurvivingData, Vec<String>), StepFailure> {
    let group = groups::require_etcd_hosts(site)?;
    let (remotes, unreachable) = etcd::connect_hosts(site, group.clone()).await;
    require_fenced(&unreachable, &options.fenced)?;

    let census = majority(site, &remotes).await?;
    if let Some(quorum) = census.quorum {
        return Err(StepFailure::new(format!(
            "etcd has quorum: {} of {} voters are healthy, so there is nothing to recover",
            quorum.healthy, quorum.voters
        ))
        .hint("to repair failed members instead: kopsrun recover"));
    }

    let mut found = Vec::new();
    for remote in &remotes {
        if let Some((host, identity)) = stored_data::member_with_data(remote).await? {
            host.service.check_restart(&remote.name)?;
            let position = position(&host).await?;
            found.push((host, identity, position));
        }
    }
    let mut notes: Vec<String> = found
        .iter()
        .map(|(host, _, at)| {
            format!(
                "{}: raft log ends at entry {} (term {}), known to be committed up to entry {}",
                host.remote.name, at.index, at.term, at.commit
            )
        })
        .collect();
    let mut all: Vec<(String, WalIdentity, WalPosition)> = found
        .iter()
        .map(|(host, identity, at)| (host.remote.name.clone(), *identity, *at))
        .collect();

    let mut index = furthest(&all, options.from.as_deref())?;
    let best = &found[index].0;
    // Ignore a database that can't be read: a copy of one that is in use may be inconsistent, and
    // etcd itself may be able to start from a damaged one.
    let mut stored = stored_data::database(site, best).await?.ok();
    let known = KnownMembers::new(site, &census.members, Some(best).zip(stored.as_ref()));
    let member = all[index].1.member;
    let is_removed = stored
        .as_ref()
        .is_some_and(|stored| stored.removed.contains(&member));
    if is_removed || known.is_learner(member) {
        let (host, ..) = all.remove(index);
        let kind = if is_removed {
            "removed member"
        } else {
            "learner"
        };
        let why = format!("{host} is a {kind}, and etcd can't be recovered from a {kind}'s data");
        if options.from.is_some() || all.is_empty() {
            return Err(StepFailure::new(why)
                .hint("recover from a voter's data or from a backup: kopsrun recover"));
        }
        notes.push(why);
        found.remove(index);
        index = furthest(&all, None)?;
        stored = stored_data::database(site, &found[index].0).await?.ok();
    }

    let disks = all.iter().map(|(_, identity, _)| *identity);
    if options.from.is_none() && known.count_voters(disks) >= quorum(known.voters()) {
        let names: Vec<&str> = all.iter().map(|(host, ..)| host.as_str()).collect();
        return Err(StepFailure::new(format!(
            "enough members for quorum still have their data ({}): starting them together loses nothing",
            names.join(", ")
        ))
        .hint("start them: kopsrun recover")
        .hint(format!(
            "if that fails, recover from the member with the newest log: --from {}",
            all[index].0
        )));
    }

    let members = members(&census.members, &found);
    require_hosts_for_members(site, &group, &members, &found, &options.fenced)?;

    let (host, identity, position) = found.swap_remove(index);
    notes.push(format!(
        "everything in the raft log of {} will be treated as committed. Writes that only other members had will be lost",
        host.remote.name
    ));
    let seen = cluster_identity::last_seen(site, &cluster_identity::on_disks(&remotes).await)?;
    notes.extend(stored.map(|stored| describe_loss(stored.revision, seen.as_ref())));

    let mut hosts = Vec::new();
    for remote in remotes {
        if !stored_data::is_empty(&remote).await {
            hosts.push(remote.name);
        }
    }
    let survivor = SurvivingData {
        size: size(&host).await?,
        host,
        identity,
        position,
        members,
        hosts,
    };
    Ok((survivor, notes))
}

/// Refuses if a host is unreachable and not fenced.
fn require_fenced(
    unreachable: &[(String, StepFailure)],
    fenced: &[String],
) -> Result<(), StepFailure> {
    if let Some((name, why)) = unreachable.iter().find(|(name, _)| !fenced.contains(name)) {
        return Err(StepFailure::new(format!(
            "{name} is unreachable, and its etcd may still be running: {why}"
        ))
        .hint("it may have newer data than the other members")
        .hint(format!(
            "bring it back, or confirm that it is lost or powered off: --fenced {name}"
        )));
    }
    Ok(())
}

/// Refuses if a member is on no host of the etcd group and is not fenced: it may still be running.
fn require_hosts_for_members(
    site: &ClusterSite,
    group: &[String],
    members: &[MemberThen],
    hosts_with_data: &[(RestoreHost, WalIdentity, WalPosition)],
    fenced: &[String],
) -> Result<(), StepFailure> {
    let group_addresses: Vec<String> = group
        .iter()
        .flat_map(|host| collect_facts::addresses(site, host))
        .collect();
    let peer_urls: Vec<String> = hosts_with_data
        .iter()
        .flat_map(|(host, ..)| host.settings.peer_urls())
        .collect();
    let unknown_member = members.iter().find(|member| {
        let is_in_group =
            |url: &String| peer_urls.contains(url) || collect_facts::is_at(url, &group_addresses);
        !member.peer_urls.iter().any(is_in_group) && !fenced.contains(&member.name)
    });
    let Some(member) = unknown_member else {
        return Ok(());
    };

    // Search the whole inventory: `replace-node --with` accepts a host that is in no group yet.
    let has_member = |host: &str| {
        let addresses = collect_facts::addresses(site, host);
        member
            .peer_urls
            .iter()
            .any(|url| collect_facts::is_at(url, &addresses))
    };
    let host = site
        .inventory
        .hosts()
        .into_iter()
        .find(|host| has_member(host));
    let host = host.map_or("its host".to_owned(), |host| host.to_string());

    Err(StepFailure::new(format!(
        "etcd member {} is on no host of the inventory group 'etcd', and may still be running",
        member.name
    ))
    .hint(format!(
        "add {host} to the group 'etcd', or confirm that it is powered off: --fenced {}",
        member.name
    )))
}

/// Describes how many changes are lost, compared with the last revision that the controller saw.
/// The text says "up to", because the log may hold slightly more than the database.
fn describe_loss(revision: i64, seen: Option<&KnownCluster>) -> String {
    let Some(seen) = seen else {
        return format!(
            "the surviving data is at revision {revision}; this controller doesn't know the cluster's last revision"
        );
    };
    let minutes = Timestamp::now().duration_since(seen.at).as_mins();
    match seen.revision - revision {
        lost @ 1.. => format!(
            "LOST: up to {}, and any later ones: the surviving data is at revision {revision}, but this controller saw revision {} {minutes} min ago",
            crate::wording::count_of(lost, "change"),
            seen.revision
        ),
        _ => format!(
            "the surviving data is at revision {revision} and has everything that this controller saw {minutes} min ago (revision {})",
            seen.revision
        ),
    }
}

/// The end of a member's raft log on disk: the etcd cluster ID and the last index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct LogEnd {
    #[serde(with = "kopsrun_cluster::etcd::hex_id")]
    pub(crate) cluster: u64,
    pub(crate) index: u64,
}

/// Returns the end of the log of each etcd host that is reachable and has data. An error means that
/// the host's data is unknown, and so may be newer than any other.
pub(crate) async fn read_log_ends(
    site: &ClusterSite,
) -> BTreeMap<String, Result<LogEnd, StepFailure>> {
    let read_end = async |remote| {
        let Some((host, identity)) = stored_data::member_with_data(remote).await? else {
            return Ok(None);
        };
        Ok(Some(LogEnd {
            cluster: identity.cluster,
            index: position(&host).await?.index,
        }))
    };
    let remotes = status::remotes(site).await;
    let ends = futures::future::join_all(remotes.iter().map(read_end)).await;
    remotes
        .iter()
        .zip(ends)
        .filter_map(|(remote, end)| Some((remote.name.clone(), end.transpose()?)))
        .collect()
}

/// Returns true if the rescued set still holds all surviving data. The log on its host must not
/// have advanced since, as it would if the cluster had been recovered by other means.
pub(super) async fn is_all(cx: &RunContext, rescued: &RescuedSet) -> Result<bool, StepFailure> {
    let remote = cx.site.host(&rescued.host).await?;
    Ok(match stored_data::member_with_data(&remote).await? {
        Some((host, identity)) if identity.cluster == rescued.cluster => {
            position(&host).await?.index <= rescued.index
        }
        // The data belongs to the cluster that was restored from the set. Once the controller has
        // verified that cluster, clients may have written to it. While it has quorum, the restore
        // is only finished. If it has lost quorum too, its own data counts instead of the set.
        Some((_, identity)) => {
            let id = format!("{:x}", identity.cluster);
            let mut known = KnownClusters::read(&cx.site.backups)?.0.into_values();
            known.all(|seen| seen.fingerprint.etcd_cluster_id != id)
                || majority(&cx.site, &status::remotes(&cx.site).await)
                    .await?
                    .quorum
                    .is_some()
        }
        // No data is acceptable only if the restore of that set moved it aside. If the disk was
        // lost instead, it is unknown what the other members have written since.
        None => {
            match collect_facts::find_earlier_intent(cx)?.filter(|begun| begun.set == rescued.set) {
                Some(begun) => {
                    let mut asides = member_host::list_old_data(&remote).await?.into_iter();
                    asides.any(|(path, _)| path.ends_with(&begun.old_data_name()))
                }
                None => false,
            }
        }
    })
}

/// Returns the index of the host `named`, or else of the host with the most advanced log. Without
/// a name, refuses if the hosts have data of different clusters.
fn furthest(
    all: &[(String, WalIdentity, WalPosition)],
    named: Option<&str>,
) -> Result<usize, StepFailure> {
    if let Some(named) = named {
        return all
            .iter()
            .position(|(host, ..)| host == named)
            .ok_or_else(|| StepFailure::new(format!("{named} has no readable etcd data")));
    }

    let best = all.iter().enumerate().max_by_key(|(_, (.., at))| *at);
    let Some((index, (first, identity, _))) = best else {
        return Err(StepFailure::new("no host has readable etcd data")
            .hint("restore the newest verified backup: kopsrun recover"));
    };

    let other = all
        .iter()
        .find(|(_, other, _)| other.cluster != identity.cluster);
    match other {
        Some((host, other, _)) => Err(StepFailure::new(format!(
            "{first} has data of etcd cluster {:x}, but {host} has data of cluster {:x}",
            identity.cluster, other.cluster
        ))
        .hint(format!(
            "choose the host whose data to keep: --from {first}"
        ))),
        None => Ok(index),
    }
}

async fn size(host: &RestoreHost) -> Result<u64, StepFailure> {
    let database = format!("{}/member/snap/db", host.data_dir);
    Ok(host
        .remote
        .stat(&database)
        .await?
        .map_or(0, |file| file.size))
}

/// Returns the end of a host's raft log. Reads its last two files, because a crash may have
/// truncated the log at any byte.
pub(crate) async fn position(host: &RestoreHost) -> Result<WalPosition, StepFailure> {
    read_log(host, wal::position).await
}

/// Fetches the last two files of the host's write-ahead log, and applies `read` to them.
pub(super) async fn read_log<T>(
    host: &RestoreHost,
    read: fn(&[&[u8]]) -> T,
) -> Result<T, StepFailure> {
    let names = list_matching(&host.remote, &host.service.wal_dir(), "*.wal").await?;
    let names: Vec<_> = names
        .iter()
        .skip(names.len().saturating_sub(2))
        .map(String::as_str)
        .collect();

    // etcd preallocates each file with 64 MB, mostly zeros, so they are read in place, not copied.
    let fetched = host_files::fetch(&host.remote, &names).await?;
    let tar = fetched.expose();
    let unreadable = |error: std::io::Error| {
        StepFailure::new(format!(
            "the write-ahead log on {} can't be read: {error}",
            host.remote.name
        ))
    };

    let mut files = Vec::new();
    let mut archive = tar::Archive::new(std::io::Cursor::new(tar));
    for entry in archive.entries_with_seek().map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        // Skip sparse entries: one of a few bytes can expand to any size.
        if !entry.header().entry_type().is_file() {
            continue;
        }
        let at = entry.raw_file_position() as usize;
        let size = entry.size() as usize;
        let bytes = tar.get(at..).and_then(|rest| rest.get(..size));
        files.push(bytes.ok_or_else(|| unreadable(std::io::ErrorKind::UnexpectedEof.into()))?);
    }
    Ok(read(&files))
}

/// Returns all members as a running member lists them. If none runs, merges the initial cluster
/// settings of all hosts, because kubeadm lists in each only the members that existed at that time.
fn members(
    listed: &[ObservedMember],
    hosts: &[(RestoreHost, WalIdentity, WalPosition)],
) -> Vec<MemberThen> {
    if !listed.is_empty() {
        return listed.iter().map(snapshot::member_entry).collect();
    }

    let configured = hosts
        .iter()
        .flat_map(|(host, ..)| host.settings.initial_cluster());
    let configured: BTreeMap<String, String> = configured.map(|(name, url)| (url, name)).collect();
    let configured = configured.into_iter();
    configured
        .map(|(url, name)| MemberThen {
            name,
            id: String::new(),
            peer_urls: vec![url],
            learner: false,
            version: None,
            raft_index: None,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(name: &str, cluster: u64, term: u64, index: u64) -> (String, WalIdentity, WalPosition) {
        let position = WalPosition {
            term,
            index,
            commit: 0,
        };
        (
            name.to_owned(),
            WalIdentity { member: 1, cluster },
            position,
        )
    }

    #[test]
    fn the_log_of_the_highest_term_goes_furthest() {
        let all = [
            host("a", 1, 3, 900),
            host("b", 1, 4, 100),
            host("c", 1, 4, 99),
        ];
        assert_eq!(furthest(&all, None).ok(), Some(1));
        assert_eq!(furthest(&all, Some("c")).ok(), Some(2));
        let none = furthest(&[], None).expect_err("nobody");
        assert!(none.hints[0].contains("kopsrun recover"));
        let two = [host("a", 1, 3, 900), host("b", 2, 4, 100)];
        let why = furthest(&two, None).expect_err("two clusters");
        assert!(why.message.contains("of etcd cluster 2") && why.hints[0].contains("--from b"));
    }
}
