//! Chooses the machine on which the temporary etcd of a drill runs, and starts etcd there.

use super::drill::{DrillPrograms, note};
use kopsrun_backup::EtcdWorkDirectory;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::temporary_etcd::{
    EtcdBinaries, NodeEtcd, TemporaryEtcd, TemporaryEtcdHost, TrialResult,
};
use kopsrun_facts::etcd::status;
use kopsrun_journal::{EventSink, MessageLevel};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::path::Path;

/// Finds an etcd for data of the version `data_version`: one of the same minor version, or else of the next.
///
/// The configured directory is searched first, then `PATH`, then the nodes, each with its own
/// programs. With `node`, which has the data already, no other node is tried.
pub async fn place(
    site: &ClusterSite,
    data_version: ReleaseVersion,
    wanted: &DrillPrograms,
    node: Option<&RemoteHost>,
    sink: &dyn EventSink,
) -> Result<TemporaryEtcdHost, OperationError> {
    let mut found = Vec::new();
    for dir in wanted.configured.iter().chain(&wanted.path) {
        if let Some(programs) = EtcdBinaries::find(dir).await {
            found.push(programs);
        }
    }

    let exact = |version: ReleaseVersion| {
        (version.major, version.minor) == (data_version.major, data_version.minor)
    };
    if let Some(programs) = found.iter().find(|p| exact(p.version)) {
        return Ok(TemporaryEtcdHost::Here(programs.clone()));
    }
    if wanted.configured.is_none()
        && let Some(node) = on_node(
            site,
            data_version,
            wanted.release,
            wanted.image.as_deref(),
            node,
            sink,
        )
        .await
    {
        return Ok(TemporaryEtcdHost::Node(node));
    }
    if let Some(programs) = found
        .iter()
        .find(|p| p.version.can_start_from(data_version))
    {
        return Ok(TemporaryEtcdHost::Here(programs.clone()));
    }

    let incompatible: Vec<String> = found
        .iter()
        .map(|p| format!("{} in {}", p.version, p.etcd.display()))
        .collect();
    Err(OperationError::new(match incompatible.as_slice() {
        [] => format!(
            "no etcd {}.{} was found with etcdutl in the same directory (before 3.6, etcdctl also works)",
            data_version.major, data_version.minor
        ),
        versions => format!(
            "the data is from etcd {data_version}, and only incompatible etcd versions were found: {}",
            versions.join(", ")
        ),
    })
    .hint("specify a directory that contains etcd and etcdutl (before 3.5: etcdctl): --programs DIR")
    .hint("or put etcdctl and etcdutl beside etcd on an etcd host"))
}

/// A temporary etcd that serves a snapshot.
pub(super) struct RestoredEtcd {
    pub(super) etcd: TrialResult,
    /// The working directory of etcd, if it runs on the controller.
    pub(super) directory: Option<EtcdWorkDirectory>,
}

impl RestoredEtcd {
    /// Restores the snapshot and starts etcd on it.
    ///
    /// # Errors
    /// The snapshot can't be restored, etcd doesn't start, or the node is unreachable or lacks disk space.
    pub(super) async fn start(
        site: &ClusterSite,
        place: TemporaryEtcdHost,
        snapshot: &Path,
        sink: &dyn EventSink,
    ) -> Result<Self, OperationError> {
        match place {
            TemporaryEtcdHost::Here(programs) => {
                let size = std::fs::metadata(snapshot).map_or(u64::MAX, |meta| meta.len());
                let directory = create_work_directory(site, size, sink)?;
                let etcd = TemporaryEtcd::start(&programs, snapshot, directory.path()).await;
                let etcd = etcd.map_err(|why| OperationError::new(why.to_string()))?;
                Ok(Self {
                    etcd: TrialResult::Here(Box::new(etcd)),
                    directory: Some(directory),
                })
            }
            TemporaryEtcdHost::Node(mut node) => {
                if let Err(why) = node.start(snapshot).await {
                    node.stop().await;
                    return Err(why.into());
                }
                Ok(Self {
                    etcd: TrialResult::Node(Box::new(node)),
                    directory: None,
                })
            }
        }
    }

    pub(super) async fn stop(self) {
        self.etcd.stop().await;
    }
}

/// Creates the directory for a temporary etcd with `size` bytes of data on the controller. Informs
/// the operator if the directory is on disk instead of in memory.
pub fn create_work_directory(
    site: &ClusterSite,
    size: u64,
    sink: &dyn EventSink,
) -> Result<EtcdWorkDirectory, OperationError> {
    let directory = EtcdWorkDirectory::create(&site.backups, size)?;
    if directory.is_on_disk() {
        let text = format!(
            "too little room in memory or in /dev/shm: the data is unencrypted in {} while etcd runs",
            directory.path().display()
        );
        note(sink, MessageLevel::Info, text);
    }
    Ok(directory)
}

/// Prepares an etcd on the first node that has one for data of the version `data_version`. With `release`,
/// only that etcd version is accepted. Returns `None` if no node has one.
pub(super) async fn on_node(
    site: &ClusterSite,
    data_version: ReleaseVersion,
    release: Option<ReleaseVersion>,
    image: Option<&str>,
    node: Option<&RemoteHost>,
    sink: &dyn EventSink,
) -> Option<NodeEtcd> {
    let remotes = match node {
        Some(remote) => vec![remote.clone()],
        None => status::remotes(site).await,
    };
    let releases = release.map_or_else(
        || data_version.fitting_releases().into(),
        |only| vec![only.to_string()],
    );
    let tries: Vec<_> = releases
        .iter()
        .flat_map(|release| remotes.iter().map(move |remote| (remote, release)))
        .collect();

    for (remote, release) in tries {
        match NodeEtcd::prepare(remote, release, image).await {
            Ok(Some(node)) if node.version.can_start_from(data_version) => return Some(node),
            Ok(Some(node)) => node.stop().await,
            Ok(None) => {}
            Err(error) => note(
                sink,
                MessageLevel::Info,
                format!("no usable etcd on {}: {}", remote.name, error.message),
            ),
        }
    }
    None
}
