//! Reads the data on the disk of an etcd member, whether or not the member answers.

use super::etcd_service::EtcdService;
use super::member_host::{self, RestoreHost};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups::ETCD;
use crate::facts::api_route::former_address;
use crate::facts::etcd::inspect_member_machine::DataDirState;
use crate::facts::urls::host_and_port;
use kopsrun_backup::PlainFile;
use kopsrun_backup::snapshot::{self, StoredDatabase};
use kopsrun_cluster::etcd::etcd_settings::{self, EtcdSettings};
use kopsrun_cluster::etcd::wal::WalIdentity;
use kopsrun_cluster::{ObservedMember, RemoteHost};

/// Inspects the host. Returns `None` if no etcd is set up on it.
pub(crate) async fn member_host(remote: &RemoteHost) -> Result<Option<RestoreHost>, StepFailure> {
    let Some(service) = EtcdService::read(remote).await? else {
        return Ok(None);
    };
    let host = member_host::read_member_host(remote, service, false).await?;
    Ok(Some(host))
}

/// Inspects the host and identifies its data. Returns `None` if it has no identifiable member data.
pub(crate) async fn member_with_data(
    remote: &RemoteHost,
) -> Result<Option<(RestoreHost, WalIdentity)>, StepFailure> {
    let Some(host) = member_host(remote).await? else {
        return Ok(None);
    };
    Ok(match host.data {
        Some(DataDirState::Of(identity)) => Some((host, identity)),
        _ => None,
    })
}

/// Reads the member's database from a temporary copy on the controller.
///
/// The inner error means that the database is missing or damaged. The outer error means that its
/// state is unknown.
pub(crate) async fn database(
    site: &ClusterSite,
    host: &RestoreHost,
) -> Result<Result<StoredDatabase, String>, StepFailure> {
    let path = format!("{}/member/snap/db", host.data_dir);
    if host.remote.stat(&path).await?.is_none() {
        return Ok(Err(format!("{path} is missing")));
    }

    let (copy, file) = PlainFile::create(&site.backups)?;
    let task = host
        .remote
        .task("fetch", serde_json::json!({ "src": path }));
    host.remote
        .fetch(task, &mut tokio::fs::File::from_std(file))
        .await?;

    let read = tokio::task::spawn_blocking(move || snapshot::read_database(copy.path())).await;
    Ok(read
        .map_err(|error| StepFailure::new(error.to_string()))?
        .map_err(|damage| damage.to_string()))
}

/// The members that count for the quorum. The inventory is the last resort, because it may have
/// been edited since the cluster stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KnownMembers {
    Ids {
        voters: Vec<u64>,
        learners: Vec<u64>,
    },
    /// The number of hosts in the inventory's group `etcd`.
    Count(usize),
}

impl KnownMembers {
    /// Takes the members that a running member has `listed`, else those in the `stored` database,
    /// which should be the newest one, else the number of hosts in the inventory.
    pub(crate) fn new(
        site: &ClusterSite,
        listed: &[ObservedMember],
        stored: Option<(&RestoreHost, &StoredDatabase)>,
    ) -> Self {
        let ids = |learner| {
            let members = listed.iter().map(|seen| &seen.member);
            members
                .filter(|member| member.learner == learner)
                .map(|member| member.id)
                .collect()
        };

        // A restore by etcd 3.4 leaves the previous members in the database.
        let stored = stored.filter(|(host, stored)| {
            host.version.is_some_and(|version| version.minor >= 5) && !stored.voters.is_empty()
        });

        match stored {
            _ if !listed.is_empty() => Self::Ids {
                voters: ids(false),
                learners: ids(true),
            },
            Some((_, stored)) => Self::Ids {
                voters: stored.voters.clone(),
                learners: stored.learners.clone(),
            },
            None => Self::Count(
                site.inventory
                    .group_hosts(ETCD)
                    .map_or(0, |group| group.len()),
            ),
        }
    }

    pub(crate) fn voters(&self) -> usize {
        match self {
            Self::Ids { voters, .. } => voters.len(),
            Self::Count(count) => *count,
        }
    }

    /// Counts the disks of voters. That of a learner or a removed member adds nothing to a quorum.
    pub(crate) fn count_voters(&self, disks: impl Iterator<Item = WalIdentity>) -> usize {
        match self {
            Self::Ids { voters, .. } => disks.filter(|disk| voters.contains(&disk.member)).count(),
            Self::Count(_) => disks.count(),
        }
    }

    /// Returns whether the member is a learner. etcd can't start a new cluster from a learner's
    /// data: `--force-new-cluster` removes all voters, and panics.
    pub(crate) fn is_learner(&self, id: u64) -> bool {
        matches!(self, Self::Ids { learners, .. } if learners.contains(&id))
    }

    pub(crate) fn was_removed(&self, id: u64) -> bool {
        matches!(self, Self::Ids { voters, learners } if !voters.contains(&id) && !learners.contains(&id))
    }
}

/// Returns whether the machine is new: no etcd is set up or runs, and the default path has no data.
pub(crate) async fn is_empty(remote: &RemoteHost) -> bool {
    matches!(etcd_settings::settings(remote).await, Ok(None))
        && !super::detect_quorum::may_run_etcd(remote).await
        && remote.stat("/var/lib/etcd/member").await == Ok(None)
}

/// Returns whether etcd can't start because it listens on an address that the machine no longer
/// has.
pub(crate) async fn has_moved(
    site: &ClusterSite,
    remote: &RemoteHost,
    settings: &EtcdSettings,
) -> bool {
    let former = former_address::find(site, remote, listen_addresses(settings));
    !former.await.is_empty()
}

/// Checks like [`has_moved`], but ignores the inventory. The result is reliable enough to skip a
/// machine, but not to erase its data.
pub(crate) async fn lacks_listen_address(remote: &RemoteHost, settings: &EtcdSettings) -> bool {
    former_address::lacks_all(remote, &listen_addresses(settings)).await
}

fn listen_addresses(settings: &EtcdSettings) -> Vec<String> {
    let urls = settings
        .get("LISTEN_PEER_URLS")
        .unwrap_or_default()
        .split(',');
    urls.filter_map(host_and_port)
        .map(|(host, _)| host)
        .collect()
}

/// Returns the failure for a host that [`has_moved`], if the cluster can't do without it or would
/// stop with it.
pub(crate) fn refuse_moved_host(host: &str) -> StepFailure {
    StepFailure::new(format!(
        "{host} no longer has the address of its etcd member, so etcd can't start there"
    ))
    .hint("give the machine its old address again, also in the inventory, then run this command again")
    .hint(format!(
        "or power it off, if another host keeps its address and you don't need the data on {host}, which may be the newest: kopsrun recover --fenced {host}"
    ))
}
