//! The step that publishes the current CAs. Data from before a CA rotation contains the old CAs.
//! With those, no node could join, and some ports would accept old certificates again.

use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_backup::fingerprint::{history_path, parse_history};
use kopsrun_cluster::machine::ComponentKind::ApiServer;
use kopsrun_facts::certs::host_credentials::HostCredentials;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, groups, host_files};
use kopsrun_steps::publish_trust::publish_authorities;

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
        published => published.map(|()| String::new()),
    }
}
