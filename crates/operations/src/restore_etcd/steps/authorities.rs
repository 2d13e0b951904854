//! The step that publishes the current CAs. Data from before a CA rotation contains the old CAs.
//! With those, no node could join, and some ports would accept old certificates again.

use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_backup::fingerprint::{history_path, parse_history};
use kopsrun_cluster::machine::ComponentKind::ApiServer;
use kopsrun_facts::certs::credential_file::PemSection;
use kopsrun_facts::certs::host_credentials::HostCredentials;
use kopsrun_journal::MessageLevel;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, groups, host_files};
use kopsrun_steps::publish_trust::{publish_authorities, wait_for_root_maps};
use std::time::Duration;

/// The time that the controller manager gets to take over the Lease in the set, and to write.
const PUBLISH_LIMIT: Duration = Duration::from_secs(90);

pub(super) fn step() -> StepDefinition<RestoreContext> {
    StepDefinition::once("authorities", run)
        .title("Publish the CAs in the cluster")
        .sentence("if the hosts' CAs are newer than the backup, write them to the ConfigMaps")
}

async fn run(restore: &RestoreContext) -> Result<String, OperationError> {
    let site = &restore.cx.site;
    let mut hosts = restore.all_hosts();
    hosts.retain(|name| groups::control_plane_hosts(site).contains(name));

    let mut retired = Vec::new();
    let mut has_kubernetes = false;
    for name in &hosts {
        let remote = site.host(name).await?;
        let host = Box::pin(HostCredentials::read(site, name)).await?;
        for (path, bundle) in ["client-ca-file", "requestheader-client-ca-file"]
            .iter()
            .filter_map(|flag| host.find_by_flag(ApiServer, flag))
        {
            let files = host_files::files(&remote, &[&history_path(path)]).await?;
            let history = files
                .values()
                .flat_map(|file| parse_history(file.bytes.expose()));
            retired.extend(
                history.filter(|key| bundle.blocks().all(|block| block.key_hash() != *key)),
            );
            has_kubernetes = true;
        }
    }
    if !has_kubernetes {
        return Ok("there is no API server".to_owned());
    }

    match publish_authorities(&restore.cx, |block| retired.contains(&block.key_hash())).await {
        // If no CA was rotated, a failure to publish must not stop the restore.
        Err(why) if retired.is_empty() => Ok(why.message),
        Err(why) => Err(why),
        Ok(()) if retired.is_empty() => Ok(String::new()),
        Ok(()) => Box::pin(wait_for_controller(restore, &retired)).await,
    }
}

/// Waits until `kube-root-ca.crt` has none of the `retired` keys, so that new pods and the new
/// backup don't get them. A failure is only a warning, because the restored cluster serves.
async fn wait_for_controller(
    restore: &RestoreContext,
    retired: &[String],
) -> Result<String, OperationError> {
    let cx = &restore.cx;
    let is_outdated = |bundle: &PemSection| {
        let mut blocks = bundle.blocks.iter();
        blocks.any(|block| retired.contains(&block.key_hash()))
    };
    let late = match restore.open_kube().await {
        Ok(Some(kube)) => wait_for_root_maps(cx, kube, PUBLISH_LIMIT, &is_outdated).await,
        Ok(None) => Err(OperationError::new("no API server was found")),
        Err(why) => Err(why),
    };

    let text = match late {
        Ok(late) if late.is_empty() => return Ok(String::new()),
        Ok(late) => format!(
            "kube-root-ca.crt still has a revoked CA in {}. If that lasts, delete that ConfigMap, and the controller manager writes it again",
            list_some(late.keys())
        ),
        Err(why) if cx.wait().is_cancelled() => return Err(why),
        Err(why) => format!("kube-root-ca.crt may still have a revoked CA: {why}"),
    };
    restore.note(MessageLevel::Warning, text);
    Ok("kube-root-ca.crt may be outdated".to_owned())
}
