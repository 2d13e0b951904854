//! Finds out what a machine's nginx is used for.

use crate::host::has_path;
use kopsrun_cluster::RemoteHost;
use kopsrun_step_engine::OperationError;

pub const SETTINGS: &str = "/etc/nginx/nginx.conf";

/// Returns true if the machine has an nginx configuration that is not that of a local load
/// balancer.
pub async fn has_other_nginx(remote: &RemoteHost) -> Result<bool, OperationError> {
    Ok(has_path(remote, SETTINGS).await?
        && !remote
            .query(&["grep", "-q", "kube_apiserver", SETTINGS])
            .await?
            .is_success)
}
