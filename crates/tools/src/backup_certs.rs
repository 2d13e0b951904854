//! `backup create --only certs` and `restore certs`: archives the certificates of hosts, and restores them.

use futures::future::join_all;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::{BackupSet, PartialRestore, RestoreOptions, SetEncryption};
use kopsrun_cluster::RemoteHostError;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_facts::certs::etcd_files::{self, EtcdFileScope};
use kopsrun_facts::certs::shared_files::{NewerFiles, SharedFileKind, list_restored_keys};
use kopsrun_facts::cluster_identity;
use kopsrun_journal::{EventSink, LockError, LockHolder, NullSink};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::{ClusterSite, LinkFailure};
use kopsrun_step_engine::hint::{list_texts, suggest_command, suggest_options};
use kopsrun_step_engine::run_identity::lock_machines;
use kopsrun_step_engine::wording::count_of;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Archives the certificates of `hosts`. If a host fails, the backup set names it and is partial.
pub async fn take(
    site: &ClusterSite,
    hosts: &[String],
    paths: &[String],
    seal: &SetEncryption,
    sink: &dyn EventSink,
) -> Result<BackupSet, OperationError> {
    let connected = join_all(hosts.iter().map(|host| site.host(host))).await;

    // etcd's files are added only to the default paths, not to paths that the operator has chosen.
    let remotes: Vec<_> = if paths == kopsrun_backup::PATHS {
        connected.iter().flatten().collect()
    } else {
        Vec::new()
    };
    let etcd = etcd_files::list_for_backup(site, &remotes, EtcdFileScope::Certificates).await;

    let nodes = hosts
        .iter()
        .cloned()
        .zip(connected.into_iter().map(|result| {
            result.map_err(|why| {
                let OperationError { message, hints } = why.into();
                RemoteHostError {
                    message,
                    hints: list_texts(&hints),
                }
            })
        }))
        .collect();
    let set = kopsrun_backup::take(
        &site.backups,
        paths,
        &etcd,
        nodes,
        &site.roles(),
        seal,
        sink,
    )
    .await?;
    crate::backup::store_copies::note_new_set(&site.places(), &set)?;
    Ok(set)
}

/// Options of `restore certs`.
#[derive(Debug, Clone, Default)]
pub struct RestoreCertsOptions {
    pub node: String,
    /// The name of a backup set. `None` selects the newest set that has the node.
    pub set: Option<String>,
    pub options: RestoreOptions,
    /// Don't ask before the first change.
    pub yes: bool,
}

/// The result of `restore certs`.
#[derive(Debug, Clone)]
pub struct RestoredCerts {
    pub set: String,
    /// Paths that changed, or would change under `check`.
    pub changed: Vec<String>,
    /// True if the operator declined the confirmation.
    pub declined: bool,
}

/// The reason why nothing, or not everything, was restored.
#[derive(Debug, Clone)]
pub enum RestoreFailure {
    /// Nothing was changed: the restore would do harm, or there is nothing to restore from.
    Refused(OperationError),
    /// Nothing was changed: the node can't be reached.
    Unreachable(OperationError),
    /// Nothing was changed: another run works on the cluster.
    Locked(OperationError),
    /// The restore failed while files were being written.
    Failed(OperationError),
}

impl RestoreFailure {
    pub fn failure(&self) -> &OperationError {
        match self {
            Self::Refused(failure)
            | Self::Unreachable(failure)
            | Self::Locked(failure)
            | Self::Failed(failure) => failure,
        }
    }
}

/// Restores the certificates of a node. Compares them first, shows the changes and asks for
/// confirmation before it writes.
pub async fn restore(
    site: &ClusterSite,
    what: &RestoreCertsOptions,
    holder: &LockHolder,
    sink: &dyn EventSink,
) -> Result<RestoredCerts, RestoreFailure> {
    let _lock = if what.options.check {
        None
    } else {
        Some(
            lock_machines(site, holder)
                .await
                .map_err(|error| RestoreFailure::Locked(lock_failure(&error)))?,
        )
    };

    let refused = |failure: OperationError| RestoreFailure::Refused(failure);
    let set = cluster_identity::newest(site, &what.node, what.set.as_deref())
        .await
        .map_err(refused)?;
    let name = set.manifest.set.clone();
    // Read the archive now, so that damage is reported before the node is contacted.
    let (_, archive) = set
        .read_verified_archive(&what.node, &site.backup_keys)
        .map_err(|error| refused(error.into()))?;

    let mut options = what.options.clone();
    options.keys = site.backup_keys.clone();
    // A complete set also holds settings. They are restored with the whole cluster, not with its
    // certificates.
    if options.only.is_empty() && set.manifest.cluster.is_some() {
        options.only = kopsrun_backup::PATHS
            .iter()
            .map(|&path| path.to_owned())
            .chain(
                archive
                    .etcd_files
                    .certificates
                    .iter()
                    .map(ToString::to_string),
            )
            .collect();
    }
    warn_of_left_out_files(&set, &what.node, &options.only, sink);

    let live = if what.options.force_ca {
        BTreeMap::new()
    } else {
        live_authorities(site, &set, &what.node, &options.only)
            .await
            .map_err(refused)?
    };
    let remote = site.host(&what.node).await.map_err(|error| match error {
        LinkFailure::Config(failure) => RestoreFailure::Refused(failure),
        LinkFailure::Link(error) => RestoreFailure::Unreachable(error.into()),
    })?;

    // The only control-plane node is also the only host that has the API server's keys.
    if !what.options.force_ca {
        let mut paths = list_restored_keys(archive, &options.only);
        paths.retain(|_, kind| *kind != SharedFileKind::Authority);
        let keys = NewerFiles::read(&remote, &paths).await.map_err(refused)?;
        let force = suggest_options("to restore the old file on purpose", "--skip-check=ca");
        keys.check_archive(archive)
            .map_err(|why| refused(why.hint(force)))?;
    }

    let check_options = RestoreOptions {
        check: true,
        ..options.clone()
    };
    let shown: &dyn EventSink = if what.options.check { sink } else { &NullSink };
    let changed = kopsrun_backup::restore(&set, &remote, &live, &check_options, shown)
        .await
        .map_err(|halfway| refused(halfway.error.into()))?;
    let restored = |declined| RestoredCerts {
        set: name.clone(),
        changed: changed.clone(),
        declined,
    };
    if what.options.check || changed.is_empty() {
        return Ok(restored(false));
    }

    if !what.yes {
        let question = format!(
            "Write {} from {name} to {}?",
            count_of(changed.len(), "file"),
            what.node
        );
        if !site.confirm(question, changed.clone()).await {
            return Ok(restored(true));
        }
    }

    kopsrun_backup::restore(&set, &remote, &live, &options, sink)
        .await
        .map_err(|halfway| partial_restore_failure(halfway, changed.len()))?;
    Ok(restored(false))
}

/// Warns if `only` selects the API server's manifest or unit, but not all files that it names. The
/// API server doesn't start without them.
fn warn_of_left_out_files(set: &BackupSet, node: &str, only: &[String], sink: &dyn EventSink) {
    let named = set
        .manifest
        .node(node)
        .into_iter()
        .flat_map(|archive| &archive.named_files);
    let (chosen, left_out): (Vec<_>, Vec<_>) = named.partition(|named| {
        only.iter()
            .any(|path| Path::new(&*named.file).starts_with(path))
    });
    let paths: BTreeSet<&str> = left_out.iter().map(|named| named.file.as_str()).collect();
    if !paths.is_empty() && chosen.iter().any(|named| named.flag.is_empty()) {
        sink.warn(
            Some(node),
            format!(
                "the API server also needs files that --only does not select: {}",
                paths.into_iter().collect::<Vec<_>>().join(", ")
            ),
        );
    }
}

fn lock_failure(error: &LockError) -> OperationError {
    let failure = OperationError::new(error.to_string());
    match error {
        LockError::Held { .. } => failure.hint("wait for that run to finish, or stop it"),
        LockError::Io { .. } => failure,
    }
}

/// Describes a restore that failed before it had written `all` files.
fn partial_restore_failure(halfway: PartialRestore, all: usize) -> RestoreFailure {
    let mut failure: OperationError = halfway.error.into();
    failure.message = format!(
        "{} of {all} files were written, then: {}",
        halfway.written.len(),
        failure.message
    );
    RestoreFailure::Failed(failure.hint(
        "each file is either unchanged or fully restored: fix the cause, then run this command again",
    ))
}

/// Reads from other nodes the CA certificates that the archive of `node` also has. Returns the
/// SHA-256 hashes of their public keys, by path. Refuses if a rotation has replaced a CA since, or a
/// key at or below `only`.
async fn live_authorities(
    site: &ClusterSite,
    set: &BackupSet,
    node: &str,
    only: &[String],
) -> Result<BTreeMap<String, String>, OperationError> {
    let archive = set.manifest.node(node).ok_or_else(|| {
        OperationError::new(format!("{node} is not in the backup {}", set.manifest.set))
    })?;
    let wanted: Vec<&str> = archive.authorities().into_keys().collect();

    let mut live = BTreeMap::new();
    let others = set
        .manifest
        .nodes
        .iter()
        .map(|n| &n.node)
        .filter(|n| *n != node);
    for other in others {
        if wanted.iter().all(|path| live.contains_key(*path)) {
            break;
        }
        let Ok(remote) = site.host(other).await else {
            continue;
        };
        let keys = NewerFiles::read(&remote, &list_restored_keys(archive, only)).await?;
        keys.check_archive(archive)?;
        for path in &wanted {
            if let Ok(Some(content)) = remote.read(path).await
                && let Some(info) = CertificateInfo::read(content.expose())
            {
                live.entry((*path).to_owned()).or_insert(info.spki_sha256);
            }
        }
    }

    if !wanted.is_empty() && live.is_empty() {
        return Err(OperationError::new(format!(
            "the CA in the backup of {node} can't be compared with the cluster's CA: no other node could be read"
        ))
        .hint(suggest_command(format!("check that {} belongs to this cluster", set.manifest.set), "kopsrun backup show").value(&set.manifest.set))
        .hint(suggest_options("start another node first; or, if you are sure that the CA is correct", "--skip-check=ca")));
    }
    Ok(live)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::certs::test_pki::make_authority_archive;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[tokio::test]
    async fn a_ca_that_no_other_node_confirms_is_refused() {
        let cluster = TestCluster::new();
        let site = &cluster.cx.site;
        let manifest = serde_json::json!({
            "version": 1, "set": "20260101T000000Z", "taken": "2026-01-01T00:00:00Z",
            "paths": [], "nodes": [make_authority_archive()],
        });
        let set = BackupSet {
            dir: "set".into(),
            manifest: serde_json::from_value(manifest).expect("a manifest"),
            directory: site.backups.clone(),
        };

        let live = live_authorities(site, &set, "node1", &[]).await;

        let text = live.expect_err("a refusal").to_line();
        assert!(
            text.contains("can't be compared with the cluster's CA"),
            "{text}"
        );
        assert!(text.contains("--skip-check=ca"), "{text}");
    }
}
