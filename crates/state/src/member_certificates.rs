//! The facts about the sources of a new etcd member's certificates: a backup set, or the etcd CA.

use super::{ClusterState, PlanResult};
use kopsrun_backup::{ArchivedHost, BackupSet};
use kopsrun_facts::certificate_order::CertificateOrder;
use kopsrun_facts::certs::etcd_member_certs::{self, FileVerdict};
use kopsrun_facts::cluster_identity;
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The newest backup set on the controller that has an archive of a host.
#[derive(Serialize, Deserialize)]
pub struct NewestHostArchive {
    pub set_name: String,
    /// False if the host was a worker when the set was taken.
    pub is_of_member: bool,
    /// The set from which the steps restore files. It has hashes of private keys, so it is left out
    /// of `doctor --report`, and is `None` in a plan that is made from a report.
    #[serde(skip)]
    pub set: Option<BackupSet>,
}

impl ClusterState {
    /// Returns the newest archive of `host` among the sets that may belong to this cluster. Fails
    /// if there is none, or if a newer set is damaged. Unlike
    /// [`ClusterHost::unpacked_archive`](super::ClusterHost::unpacked_archive), it decrypts nothing
    /// and is recorded.
    pub fn newest_archive(&self, host: &str) -> PlanResult<&NewestHostArchive> {
        let name = host.to_owned();
        self.observe(&["hosts", host, "newest_archive"], async move |reader| {
            let set = cluster_identity::newest(&reader.site, &name, None).await?;
            Ok(NewestHostArchive {
                set_name: set.manifest.set.clone(),
                is_of_member: set.manifest.member_archive(&name).is_some(),
                set: Some(set),
            })
        })
    }

    /// Checks the certificates that the new member needs, as they are in the
    /// [`Self::newest_archive`] of its host. The CAs come from the template host, which runs an
    /// existing member.
    pub fn archived_certificates(&self, order: &CertificateOrder) -> PlanResult<&[FileVerdict]> {
        let template = self.host(&order.template_host);
        let live_cas = template.etcd_authorities(&order.template_settings)?.clone();
        let set = self.newest_archive(&order.target_host)?.set.clone();

        let key = ["archived_certificates", &order.to_key()];
        let order = order.clone();
        self.observe(&key, async move |reader| {
            let set = set.ok_or_else(|| OperationError::new("the backup set was not read"))?;
            let archive = ArchivedHost::open(&set, &order.target_host, &reader.site.backup_keys)?;
            let settings = &order.target_settings;
            // No addresses are required beyond those that follow from the settings.
            let addresses = BTreeSet::new();
            etcd_member_certs::check_member_certificates(&archive, settings, &addresses, &live_cas)
                .await
        })
        .map(Vec::as_slice)
    }

    /// Returns why the template host can't issue the certificates in `order`, or `None` if it
    /// can. Nothing is signed for this.
    pub fn issuing_obstacle(&self, order: &CertificateOrder) -> PlanResult<Option<&str>> {
        let key = ["issuing_obstacle", &order.to_key()];
        let order = order.clone();
        self.observe(&key, async move |reader| {
            Ok(order.try_files(&reader.site).await?.err())
        })
        .map(Option::as_deref)
    }

    /// Returns the paths on the target that issuing the certificates in `order` would write.
    pub fn paths_to_issue(&self, order: &CertificateOrder) -> PlanResult<&[String]> {
        let key = ["paths_to_issue", &order.to_key()];
        let order = order.clone();
        self.observe(&key, async move |reader| {
            order.list_missing(&reader.site).await
        })
        .map(Vec::as_slice)
    }
}
