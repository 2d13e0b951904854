//! What lies on the disk of a member, whether or not its etcd answers.

use super::etcd_service::EtcdService;
use super::restore_etcd::member_host::{self, RestoreHost};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::node::copy_binary;
use crate::node::replace::DataDirState;
use kopsrun_backup::UnpackDirectory;
use kopsrun_backup::snapshot::{self, StoredDatabase};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_settings;
use kopsrun_cluster::etcd::wal::WalIdentity;

/// The host, when etcd is set up there.
pub(crate) async fn member_host(remote: &RemoteHost) -> Result<Option<RestoreHost>, StepFailure> {
    let failed = |error: std::io::Error| StepFailure::new(format!("{}: {error}", remote.name));
    let Some(settings) = etcd_settings::settings(remote).await.map_err(failed)? else {
        return Ok(None);
    };
    let service = EtcdService::read(remote, &settings).await?;
    let host = member_host::read_member_host(remote, settings, service, false).await?;
    Ok(Some(host))
}

/// The host, when it has the data of a member.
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

/// Its database, read from a copy here that goes at once. The inner error: it is damaged; the outer: nobody knows.
pub(crate) async fn database(
    site: &ClusterSite,
    host: &RestoreHost,
) -> Result<Result<StoredDatabase, String>, StepFailure> {
    let scratch = UnpackDirectory::new(&site.backups)?;
    let (path, copy) = (
        format!("{}/member/snap/db", host.data_dir),
        scratch.path().join("db"),
    );
    let missing = format!("[ -e {} ] || echo missing", kopsrun_cluster::quote(&path));
    if !host.remote.script(&missing).await?.is_empty() {
        return Ok(Err(format!("{path} is missing")));
    }
    copy_binary::download_binary(&host.remote, &path, &copy).await?;
    let read = tokio::task::spawn_blocking(move || snapshot::read_database(&copy)).await;
    Ok(read
        .map_err(|error| StepFailure::new(error.to_string()))?
        .map_err(|damage| damage.to_string()))
}

/// How many voters the cluster has: as a member lists them, else as this one's data do. The inventory may have been edited since.
pub(crate) async fn voters(
    site: &ClusterSite,
    listed: &[kopsrun_cluster::ObservedMember],
    host: Option<&RestoreHost>,
) -> usize {
    if !listed.is_empty() {
        return listed.iter().filter(|seen| !seen.member.learner).count();
    }
    // A restore by etcd 3.4 leaves the members of before in the database.
    if let Some(host) = host.filter(|host| host.version.is_some_and(|version| version.minor >= 5))
        && let Ok(Ok(stored)) = database(site, host).await
        && stored.members > 0
    {
        return stored.members;
    }
    site.inventory
        .group_hosts(crate::node::replace::GROUP)
        .map_or(0, |group| group.len())
}

/// A new machine: no etcd is set up there, none runs, and no data lie at the usual place.
pub(crate) async fn is_empty(remote: &RemoteHost) -> bool {
    let data = "[ ! -e /var/lib/etcd/member ] || echo data";
    matches!(etcd_settings::settings(remote).await, Ok(None))
        && !super::restore_etcd::detect_quorum::may_run_etcd(remote).await
        && remote.script(data).await.is_ok_and(|said| said.is_empty())
}
