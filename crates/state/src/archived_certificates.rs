//! The facts about a host's certificates in a backup set. They are never recorded, because a set has
//! private keys.

use super::{ClusterHost, PlanResult};
use kopsrun_backup::ArchivedHost;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_cluster::etcd::etcd_settings::{self, EtcdSettings};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_facts::certs::etcd_member_certs::{self, FileVerdict, LiveAuthorities};
use kopsrun_facts::cluster_identity;
use kopsrun_step_engine::OperationError;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The unpacked archive of a host.
pub struct UnpackedHostArchive {
    pub set_name: String,
    /// The settings of the host's etcd member, or `None` if it had none.
    pub etcd_settings: Option<EtcdSettings>,
    files: Arc<ArchivedHost>,
}

/// These facts don't connect to the host.
impl<'a> ClusterHost<'a> {
    /// Returns the host's archive in the set `set` or, with `None`, in the newest set that has one.
    pub fn unpacked_archive(self, set: Option<&str>) -> PlanResult<&'a UnpackedHostArchive> {
        let key = ["unpacked_archive", self.name, set.unwrap_or_default()];
        let host = self.name.to_owned();
        let set = set.map(str::to_owned);

        self.state.observe_secret(&key, async move |reader| {
            let set = cluster_identity::newest(&reader.site, &host, set.as_deref()).await?;
            let files = ArchivedHost::open(&set, &host, &reader.site.backup_keys)?;
            let settings = etcd_settings::settings(&files).await;
            Ok(UnpackedHostArchive {
                set_name: set.manifest.set.clone(),
                etcd_settings: settings
                    .map_err(|error| OperationError::from_host_io(&host, error))?,
                files: Arc::new(files),
            })
        })
    }

    /// Does the same as [`Self::certificate_at`] in the host's archive.
    pub fn archived_certificate_at(
        self,
        archive: &UnpackedHostArchive,
        path: &str,
    ) -> PlanResult<Option<&'a CertificateInfo>> {
        let key = [
            "archived_certificate_at",
            self.name,
            &archive.set_name,
            path,
        ];
        let files = Arc::clone(&archive.files);
        let path = path.to_owned();

        let certificate = self.state.observe_secret(&key, async move |_| {
            let pem = files.read(&path).await;
            let pem = pem.map_err(|error| OperationError::from_host_io(&files.node, error))?;
            Ok(pem.and_then(|pem| CertificateInfo::read(pem.expose())))
        })?;
        Ok(certificate.as_ref())
    }

    /// Does the same as [`Self::member_certificates`] in the host's archive.
    pub fn member_certificates_in(
        self,
        archive: &UnpackedHostArchive,
        settings: &EtcdSettings,
        addresses: &BTreeSet<String>,
        live: &LiveAuthorities,
    ) -> PlanResult<Vec<FileVerdict>> {
        let hash = etcd_member_certs::hash_requirements(settings, addresses, live);
        let key = [
            "member_certificates_in",
            self.name,
            &archive.set_name,
            &hash,
        ];
        let files = Arc::clone(&archive.files);
        let settings = settings.clone();
        let addresses = addresses.clone();
        let live = live.clone();

        let verdicts = self.state.observe_secret(&key, async move |_| {
            let check = etcd_member_certs::check_member_certificates;
            check(files.as_ref(), &settings, &addresses, &live).await
        });
        verdicts.cloned()
    }
}
