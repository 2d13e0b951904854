//! Takes the cluster lock for a rotation. An interrupted run may have left etcd or the API server in
//! the middle of a restart, and an expired CA may keep both down.

use super::RotateCertsOptions;
use super::select_keys::{check_site, list_restarting, select_keys};
use kopsrun_cluster::EtcdCluster;
use kopsrun_facts::etcd::status;
use kopsrun_facts::node;
use kopsrun_state::{ClusterState, PlanResult, StateReader};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::OperationStop;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use kopsrun_steps::change_settings;
use std::sync::Arc;
use std::time::Duration;

/// The time limit for the only API server or etcd member to come back from a restart that an
/// interrupted run began.
const RESTART_LIMIT: Duration = Duration::from_secs(120);

/// Takes the cluster lock, unless a CA has expired and the cluster is down.
pub(super) async fn lock_cluster(
    options: &RotateCertsOptions,
    cx: &RunContext,
) -> Result<(), OperationStop> {
    let site = &cx.site;
    check_site(site)?;

    // A killed `apply` may have left unconfirmed files, which a rotation would take over and keep.
    let nodes: Vec<_> = groups::control_planes_and_workers(site)
        .into_iter()
        .collect();
    change_settings::wait_for_reverts(cx, &nodes).await?;

    let servers = groups::servers(site);
    let mut reader = StateReader::new(cx);
    let (etcd, restarting) = tokio::join!(
        open_serving(site, false),
        reader.decide(|state| list_restarting(&servers, state))
    );
    if let Ok(etcd) = etcd
        && restarting.is_ok_and(|hosts| hosts.is_empty())
    {
        cx.lock_etcd(&Arc::new(etcd)).await?;
        return Ok(());
    }

    // The hosts' files show why the cluster may be down, and whether it is worth a wait.
    let find_causes = |state: &ClusterState| -> PlanResult<[bool; 3]> {
        let keys = select_keys(options, site, state)?;
        Ok([keys.has_kubernetes, keys.has_expired, keys.is_restart_due])
    };
    let [has_kubernetes, has_expired, is_restart_due] = reader.decide(find_causes).await?;
    if has_expired && open_serving(site, has_kubernetes).await.is_err() {
        return Ok(());
    }

    let probe = async || match open_serving(site, has_kubernetes).await {
        Err(why) if is_restart_due => Ok(Err(why.message)),
        opened => opened.map(Ok),
    };
    let on_timeout =
        |why| OperationError::new(why).hint(suggest_command("find the cause", "kopsrun doctor"));
    let etcd = cx
        .wait()
        .until(
            "the restart of an earlier run",
            Duration::from_secs(1),
            RESTART_LIMIT,
            probe,
            on_timeout,
        )
        .await?;
    cx.lock_etcd(&Arc::new(etcd)).await?;
    Ok(())
}

/// Opens a new client of etcd. Fails if etcd has no quorum or, with `needs_api`, if Kubernetes
/// doesn't answer.
async fn open_serving(site: &ClusterSite, needs_api: bool) -> Result<EtcdCluster, OperationError> {
    let (etcd, _) = Box::pin(status::open(site)).await?;
    etcd.members().await?;
    if needs_api {
        Box::pin(node::open(site)).await?.nodes().await?;
    }
    Ok(etcd)
}
