//! Reads the data on the disk of an etcd member, whether or not the member answers.

use super::etcd_service::EtcdService;
use super::inspect_member_machine::{DataDirState, inspect_machine};
use super::member_host::RestoreHost;
use crate::host::list_matching;
use crate::urls::host_and_port;
use kopsrun_backup::PlainFile;
use kopsrun_backup::snapshot::{self, StoredDatabase};
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_cluster::etcd::wal::{self, WalIdentity, WalPosition};
use kopsrun_cluster::{ObservedMember, RemoteHost};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::ETCD;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, host_files};

/// Returns the member that wrote the host's data, or `None` if it has no identifiable member data.
pub async fn read_identity(remote: &RemoteHost) -> Result<Option<WalIdentity>, OperationError> {
    let Some(service) = EtcdService::read(remote).await? else {
        return Ok(None);
    };
    Ok(match inspect_machine(remote, &service).await?.data() {
        DataDirState::Of(identity) => Some(identity),
        DataDirState::None | DataDirState::Unreadable => None,
    })
}

/// Returns the end of a host's raft log. Reads its last two files, because a crash may have
/// truncated the log at any byte.
pub async fn position(
    remote: &RemoteHost,
    host: &RestoreHost,
) -> Result<WalPosition, OperationError> {
    read_log(remote, host, wal::position).await
}

/// Fetches the last two files of the host's write-ahead log, and applies `read` to them.
pub async fn read_log<T>(
    remote: &RemoteHost,
    host: &RestoreHost,
    read: fn(&[&[u8]]) -> T,
) -> Result<T, OperationError> {
    let names = list_matching(remote, &host.service.wal_dir(), "*.wal").await?;
    let names: Vec<_> = names
        .iter()
        .skip(names.len().saturating_sub(2))
        .map(String::as_str)
        .collect();

    // etcd preallocates each file with 64 MB, mostly zeros, so they are read in place, not copied.
    let fetched = host_files::fetch(remote, &names).await?;
    let tar = fetched.expose();
    let unreadable = |error: std::io::Error| {
        OperationError::new(format!(
            "the write-ahead log on {} can't be read: {error}",
            host.name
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

/// Reads the host's etcd database at `path` from a temporary copy on the controller.
///
/// The inner error means that the database is missing or damaged. The outer error means that its
/// state is unknown.
pub async fn database(
    site: &ClusterSite,
    host: &str,
    path: &str,
) -> Result<Result<StoredDatabase, String>, OperationError> {
    let remote = site.host(host).await?;
    if remote.stat(path).await?.is_none() {
        return Ok(Err(format!("{path} is missing")));
    }

    let (copy, file) = PlainFile::create(&site.backups)?;
    let task = remote.task("fetch", serde_json::json!({ "src": path }));
    remote
        .fetch(task, &mut tokio::fs::File::from_std(file))
        .await?;

    let read = tokio::task::spawn_blocking(move || snapshot::read_database(copy.path())).await;
    Ok(read
        .map_err(|error| OperationError::new(error.to_string()))?
        .map_err(|damage| damage.to_string()))
}

/// The members that count for the quorum. The inventory is the last resort, because it may have
/// been edited since the cluster stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KnownMembers {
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
    pub fn new(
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

    pub fn voters(&self) -> usize {
        match self {
            Self::Ids { voters, .. } => voters.len(),
            Self::Count(count) => *count,
        }
    }

    /// Counts the disks of voters. That of a learner or a removed member adds nothing to a quorum.
    pub fn count_voters(&self, disks: impl Iterator<Item = WalIdentity>) -> usize {
        match self {
            Self::Ids { voters, .. } => disks.filter(|disk| voters.contains(&disk.member)).count(),
            Self::Count(_) => disks.count(),
        }
    }

    /// Returns whether the member is a learner. etcd can't start a new cluster from a learner's
    /// data: `--force-new-cluster` removes all voters, and panics.
    pub fn is_learner(&self, id: u64) -> bool {
        matches!(self, Self::Ids { learners, .. } if learners.contains(&id))
    }

    pub fn was_removed(&self, id: u64) -> bool {
        matches!(self, Self::Ids { voters, learners } if !voters.contains(&id) && !learners.contains(&id))
    }
}

/// Returns the addresses at which the member listens for its peers.
pub fn listen_addresses(settings: &EtcdSettings) -> Vec<String> {
    let urls = settings
        .get("LISTEN_PEER_URLS")
        .unwrap_or_default()
        .split(',');
    urls.filter_map(host_and_port)
        .map(|(host, _)| host)
        .collect()
}

/// Returns the failure for a host that no longer has its member's address, if the cluster can't do
/// without it or would stop with it.
pub fn refuse_moved_host(host: &str) -> OperationError {
    OperationError::new(format!(
        "{host} no longer has the address of its etcd member, so etcd can't start there"
    ))
    .hint("give the machine its old address again, also in the inventory, then run this command again")
    .hint(suggest_command(format!("or power it off, if another host keeps its address and you don't need the data on {host}, which may be the newest"), "kopsrun recover --fenced").value(&host))
}
