//! The member list in a member's database. etcd 3.5 serves the list of its v2 store; from 3.6 on,
//! etcd uses the list in the database.

use kopsrun_backup::PlainFile;
use kopsrun_cluster::EtcdCluster;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Serialize, Deserialize)]
pub struct StoredMemberList {
    /// The cluster's version, like `3.5.0`.
    pub version: String,
    /// The differences from the list that etcd serves, one sentence each. Empty if they are equal.
    pub differences: Vec<String>,
}

/// Reads the stored list from a snapshot of the member `id` on `host`, and compares it with the
/// served list.
pub async fn read(
    site: &ClusterSite,
    etcd: &EtcdCluster,
    id: u64,
    host: &str,
) -> Result<StoredMemberList, OperationError> {
    let failed = |why: &dyn std::fmt::Display| {
        OperationError::new(format!("the database of {host} can't be read: {why}"))
    };
    let live = etcd.members().await?;
    let own = live
        .iter()
        .find(|one| one.id == id)
        .ok_or_else(|| failed(&"the host is no longer an etcd member"))?;

    let (copy, file) = PlainFile::create(&site.backups)?;
    let mut file = tokio::fs::File::from_std(file);
    etcd.snapshot(own, &mut file, &|_, _| ())
        .await
        .map_err(|why| failed(&why))?;
    let checked =
        tokio::task::spawn_blocking(move || kopsrun_backup::snapshot::check(copy.path())).await;
    let stored = checked
        .map_err(|why| failed(&why))?
        .map_err(|why| failed(&why))?
        .cluster;

    let mut listed: BTreeMap<_, _> = stored
        .members
        .iter()
        .map(|one| (one.id, one.learner))
        .collect();
    let mut differences = Vec::new();
    for served in &live {
        match listed.remove(&served.id) {
            None => differences.push(format!("{} exists only in the v2 store", served.label())),
            Some(learner) if learner != served.learner => {
                let role = if learner { "learner" } else { "voter" };
                differences.push(format!("{} is stored as a {role}", served.label()));
            }
            Some(_) => {}
        }
    }
    differences.extend(
        listed
            .keys()
            .map(|id| format!("the removed member {id:x} is still stored")),
    );

    Ok(StoredMemberList {
        version: stored.version,
        differences,
    })
}
