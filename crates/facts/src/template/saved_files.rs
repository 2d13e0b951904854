//! Reads the files of a replaced node, and those of its template, from one backup set.

use crate::backup_catalog::{find_set, list_locations, merge_listings};
use crate::cluster_identity::sets_of_this_cluster;
use kopsrun_backup::BackupSet;
use kopsrun_backup::find_certificates::{self, HostFile};
use kopsrun_backup::store::ListingDepth;
use kopsrun_cluster::machine::layout::KUBELET_KUBECONFIG;
use kopsrun_journal::NullSink;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A host whose archive is looked for, and the role that the archive must be of.
#[derive(Debug, Clone)]
pub struct WantedArchive {
    pub host: String,
    pub is_worker: bool,
}

impl WantedArchive {
    /// Returns true if the set has this archive. A set from after the loss of the machine may have
    /// its empty successor, so a kubelet's kubeconfig is required. The roles must match: a worker's
    /// files must never reach a control-plane node.
    fn is_in(&self, set: &BackupSet) -> bool {
        set.manifest.node(&self.host).is_some_and(|archive| {
            archive.is_of_worker() == self.is_worker && archive.file(KUBELET_KUBECONFIG).is_some()
        })
    }
}

/// The files of two nodes in one backup set. They hold keys, so a recording has only the set's name.
#[derive(Serialize, Deserialize)]
pub struct SavedFiles {
    pub set: String,
    #[serde(skip)]
    pub of_old_node: BTreeMap<String, HostFile>,
    #[serde(skip)]
    pub of_template: BTreeMap<String, HostFile>,
}

impl SavedFiles {
    /// Reads the newest set that has both archives, from a store if need be. Returns `None` if there is no
    /// such set.
    pub async fn read(
        site: &ClusterSite,
        old_node: &WantedArchive,
        template: &WantedArchive,
    ) -> Result<Option<Self>, OperationError> {
        let places = site.places();
        let is_ours = sets_of_this_cluster(site).await?;
        let is_wanted =
            |set: &BackupSet| old_node.is_in(set) && template.is_in(set) && is_ours(set);
        let (listings, closed) = list_locations(&places, ListingDepth::Newest(&is_wanted)).await?;
        let sets = merge_listings(&listings);
        let Some(newest) = sets.iter().rfind(|copies| is_wanted(copies.set)) else {
            return closed.into_iter().next().map_or(Ok(None), Err);
        };
        let Some(set) = find_set(&places, &newest.set.manifest.set, &NullSink).await? else {
            return Ok(None);
        };

        let read_archive = |host: &str| {
            let (tar, _) = set.read_verified_archive(host, &site.backup_keys)?;
            std::fs::read(tar.path())
                .and_then(|tar| find_certificates::files(&tar))
                .map_err(|error| OperationError::new(format!("{}: {error}", set.manifest.set)))
        };
        Ok(Some(Self {
            set: set.manifest.set.to_string(),
            of_template: read_archive(&template.host)?,
            of_old_node: read_archive(&old_node.host)?,
        }))
    }
}
