//! The second part of a drill: a real API server beside the temporary etcd reads the objects that a
//! restored cluster would need.
//!
//! The API server runs on the controller only if the operator has provided the program. Otherwise
//! it runs on a control-plane node, because no other host may get the encryption keys.

mod credentials;
mod etcd_directory;
mod find_program;
mod launch;
pub(super) mod read_objects;
pub mod trial_start;

use super::drill::{DrillDepth, DrillPrograms, note};
use super::drill_host;
use super::drill_host::RestoredEtcd;
use etcd_directory::EtcdDirectory;
use find_program::ApiServerProgram;
use futures::future::join_all;
use kopsrun_backup::manifest::SnapshotManifest;
use kopsrun_backup::{ApiServerReads, BackupSet};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::temporary_etcd::TrialResult;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_facts::encryption::{self, EncryptionFile, NodeEncryption};
use kopsrun_journal::{EventSink, MessageLevel};
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use std::path::Path;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const CONNECT_LIMIT: Duration = Duration::from_secs(30);

pub(super) struct ApiServerDrill<'a> {
    pub(super) site: &'a ClusterSite,
    pub(super) set: &'a BackupSet,
    pub(super) snapshot: &'a SnapshotManifest,
    /// The path of the unpacked snapshot.
    pub(super) file: &'a Path,
    pub(super) programs: &'a DrillPrograms,
    pub(super) sink: &'a dyn EventSink,
    pub(super) stop: &'a CancellationToken,
}

/// The reason why no objects were read.
enum ApiDrillError {
    /// No API server could be started, for a reason that is no evidence against the set.
    Unavailable(String),
    Failed(OperationError),
}

impl From<OperationError> for ApiDrillError {
    fn from(failure: OperationError) -> Self {
        Self::Failed(failure)
    }
}

impl ApiServerDrill<'_> {
    /// Reads the set's objects through an API server. Returns `None` if no API server was started,
    /// after a note with the reason.
    pub(super) async fn run(
        &self,
        etcd: &RestoredEtcd,
        depth: DrillDepth<'_>,
    ) -> Result<Option<ApiServerReads>, OperationError> {
        if !self.set.manifest.has_kubernetes() {
            let text = "the backup set has no Kubernetes objects, so no API server is started";
            note(self.sink, MessageLevel::Info, text.to_owned());
            return Ok(None);
        }

        let stored = &self.snapshot.summary.resources;
        let read = |kube, has_keys| async move {
            read_objects::read_all(&kube, stored, has_keys, depth).await
        };
        match self.read_anywhere(etcd, &read).await {
            Ok((reads, version)) => Ok(Some(ApiServerReads {
                version: format!("v{version}"),
                ..reads
            })),
            Err(ApiDrillError::Failed(failure)) => Err(failure),
            Err(ApiDrillError::Unavailable(why)) => {
                let text = format!("only etcd is checked, Secrets were NOT read: {why}");
                note(self.sink, MessageLevel::Warning, text);
                Ok(None)
            }
        }
    }

    /// Starts an API server and calls `read` with a client for it. The second argument of `read` is
    /// true if the API server has encryption keys.
    pub(super) async fn read_with<T, F: Future<Output = Result<T, OperationError>>>(
        &self,
        etcd: &RestoredEtcd,
        read: &impl Fn(KubeClient, bool) -> F,
    ) -> Result<T, OperationError> {
        match self.read_anywhere(etcd, read).await {
            Ok((result, _)) => Ok(result),
            Err(ApiDrillError::Failed(failure)) => Err(failure),
            Err(ApiDrillError::Unavailable(why)) => Err(OperationError::new(format!(
                "no API server can read the backup set: {why}"
            ))),
        }
    }

    /// Runs `read` wherever an API server can start. Returns its result and the server's version.
    async fn read_anywhere<T, F: Future<Output = Result<T, OperationError>>>(
        &self,
        etcd: &RestoredEtcd,
        read: &impl Fn(KubeClient, bool) -> F,
    ) -> Result<(T, ReleaseVersion), ApiDrillError> {
        let config = self.read_encryption_config().await?;
        let config = config.as_ref();
        let mut control_plane_hosts = groups::control_plane_hosts(self.site);

        match &etcd.etcd {
            TrialResult::Here(_) => {
                let found = ApiServerProgram::find_on_controller(self.programs, self.version());
                if let Some(directory) = &etcd.directory
                    && let Some(program) = found.await
                {
                    let directory = EtcdDirectory::on_controller(directory.path());
                    return self.read_in(&directory, &program, config, read).await;
                }
            }
            TrialResult::Node(etcd) if control_plane_hosts.contains(&etcd.remote.name) => {
                control_plane_hosts.retain(|host| *host != etcd.remote.name);
                if let Some(program) = self.find_on_node(&etcd.remote).await {
                    let directory = EtcdDirectory::on_node(etcd);
                    return self.read_in(&directory, &program, config, read).await;
                }
            }
            TrialResult::Node(_) => {}
        }

        // An operator who names a directory of programs wants the drill on the controller.
        if self.programs.configured.is_some() {
            control_plane_hosts.clear();
        }
        let connect = |host| self.site.host_within(host, CONNECT_LIMIT);
        let remotes = join_all(control_plane_hosts.iter().map(String::as_str).map(connect)).await;
        for remote in remotes.into_iter().flatten().flatten() {
            if let Some(reads) = self.read_with_second_etcd(&remote, config, read).await? {
                return Ok(reads);
            }
        }

        let version = self.version();
        let version = version.map_or_else(String::new, |v| format!(" v{}.{}", v.major, v.minor));
        Err(ApiDrillError::Unavailable(format!(
            "no kube-apiserver{version} was found beside an etcd; get it from dl.k8s.io/release/VERSION/bin/linux/ARCH/kube-apiserver, and put it into a directory with etcd and etcdutl: --programs DIR"
        )))
    }

    /// Runs `read` on a node, with a second temporary etcd there. Returns `None` if the node lacks
    /// kube-apiserver or etcd.
    async fn read_with_second_etcd<T, F: Future<Output = Result<T, OperationError>>>(
        &self,
        remote: &RemoteHost,
        config: Option<&Secret<Vec<u8>>>,
        read: &impl Fn(KubeClient, bool) -> F,
    ) -> Result<Option<(T, ReleaseVersion)>, ApiDrillError> {
        let Some(program) = self.find_on_node(remote).await else {
            return Ok(None);
        };

        let data_version = ReleaseVersion::parse(&self.snapshot.etcd_version).unwrap_or_default();
        let Some(mut etcd) =
            drill_host::on_node(self.site, data_version, None, None, Some(remote), self.sink).await
        else {
            return Ok(None);
        };

        let reads = async {
            // The first etcd has shown that the snapshot is intact, so a failure here is no
            // evidence against the set.
            etcd.start(self.file).await?;
            self.read_in(&EtcdDirectory::on_node(&etcd), &program, config, read)
                .await
        };
        let reads = reads.await;
        etcd.stop().await;
        reads.map(Some)
    }

    async fn read_in<T, F: Future<Output = Result<T, OperationError>>>(
        &self,
        directory: &EtcdDirectory,
        program: &ApiServerProgram,
        config: Option<&Secret<Vec<u8>>>,
        read: &impl Fn(KubeClient, bool) -> F,
    ) -> Result<(T, ReleaseVersion), ApiDrillError> {
        launch::check_memory(directory, self.snapshot.size).await?;

        let version = program.version;
        let host = directory.host_name();
        let text = format!("starting a temporary API server v{version} on {host}");
        note(self.sink, MessageLevel::Info, text);

        let read = async {
            let kube = launch::start(directory, program, config).await?;
            let reads = read(kube, config.is_some()).await;
            // Neither a killed API server nor a lost connection is evidence against the set.
            if reads.is_err()
                && directory
                    .run_script("cat api.ended 2>/dev/null; :")
                    .await?
                    .trim()
                    == "137"
            {
                return Err(ApiDrillError::Unavailable(launch::KILLED.to_owned()));
            }
            Ok((reads?, version))
        };

        let reads = tokio::select! {
            reads = read => reads,
            never = launch::keep_alive(directory) => match never {},
            () = self.stop.cancelled() => Err(OperationError::stopped_by_operator().into()),
        };
        launch::stop(directory).await;
        reads
    }

    /// Returns the set's Kubernetes version, or `None` if it has none, as in an imported snapshot.
    fn version(&self) -> Option<ReleaseVersion> {
        let text = self.set.manifest.kubernetes_version.as_deref()?;
        // Distributions add a suffix to the tag, as in v1.31.4_vmware.1.
        ReleaseVersion::parse(text.split('_').next()?)
    }

    async fn find_on_node(&self, remote: &RemoteHost) -> Option<ApiServerProgram> {
        ApiServerProgram::find_on_node(remote, self.version()).await
    }

    /// Returns the encryption configuration of the first control-plane node in the set that has
    /// one. A set with only a snapshot is restored with the live nodes' keys, so it gets those.
    async fn read_encryption_config(&self) -> Result<Option<Secret<Vec<u8>>>, ApiDrillError> {
        let mut file = self.set_keys().await?;
        if self.set.manifest.nodes.is_empty() {
            file = self.read_node_keys().await;
        }
        if file.as_ref().is_some_and(EncryptionFile::has_kms) {
            let why = "the encryption configuration names a KMS plugin, and a drill never calls the cluster's KMS";
            return Err(ApiDrillError::Unavailable(why.to_owned()));
        }
        Ok(file.map(|file| Secret::new(file.to_bytes())))
    }

    async fn set_keys(&self) -> Result<Option<EncryptionFile>, ApiDrillError> {
        let Some(text) = read_set_encryption(self.site, self.set).await? else {
            return Ok(None);
        };
        let why = "the encryption configuration can't be parsed, or names an unknown provider";
        let file = EncryptionFile::parse(text.expose());
        file.map(Some)
            .ok_or_else(|| ApiDrillError::Unavailable(why.to_owned()))
    }

    async fn read_node_keys(&self) -> Option<EncryptionFile> {
        for host in groups::control_plane_hosts(self.site) {
            if let Some(Ok(remote)) = self.site.host_within(&host, CONNECT_LIMIT).await
                && let Ok(NodeEncryption {
                    file: Some(file),
                    retired,
                    ..
                }) = NodeEncryption::read(&remote).await
            {
                let text = format!(
                    "the set has no encryption keys, so those of {host} are used; a set from `kopsrun backup create` has its own"
                );
                note(self.sink, MessageLevel::Warning, text);
                let retired = retired.map(|file| file.content).unwrap_or_default();
                return Some(file.content.with_readers(retired.keys()));
            }
        }
        None
    }
}

/// Reads the encryption configuration of the first control-plane node in the set that has one.
pub async fn read_set_encryption(
    site: &ClusterSite,
    set: &BackupSet,
) -> Result<Option<Secret<Vec<u8>>>, OperationError> {
    for archive in set
        .manifest
        .control_planes(&groups::control_plane_hosts(site))
    {
        let files = set
            .read_api_server(archive, &site.backup_keys)
            .await?
            .unwrap_or_default();
        if let Some(file) = files.file_of_flag(encryption::FLAG) {
            return Ok(Some(file.content.clone()));
        }
    }
    Ok(None)
}
