//! `etcd upgrade` as the first part of an upgrade of Kubernetes.

use super::{UpgradeFacts, UpgradeOptions};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::etcd::upgrade::{self, EtcdUpgradeOptions, EtcdUpgradePart};
use kopsrun_journal::RecordedRun;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// None: no release was named, or an earlier run has come beyond etcd. The node that it has left half-way may have a member that is down.
pub(super) async fn plan(
    site: &ClusterSite,
    options: &UpgradeOptions,
    facts: &UpgradeFacts,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<Option<EtcdUpgradePart>, StepFailure> {
    let etcd = EtcdUpgradeOptions {
        programs: options.etcd_programs.clone(),
        images: options.etcd_images.clone(),
        ready_timeout: options.rolling.ready_timeout,
        ..EtcdUpgradeOptions::default()
    };
    let newest = upgrade::newest_release(&etcd).await?;
    if newest.is_none() || facts.is_begun && facts.etcd >= newest {
        return Ok(None);
    }
    let planned = upgrade::plan_to_newest(site, &etcd, run, stop).await;
    planned.map(Some).map_err(|mut why| {
        for hint in &mut why.hints {
            *hint = hint
                .replace(" --programs ", " --etcd-programs ")
                .replace(" --image ", " --etcd-image ");
        }
        why
    })
}
