//! Does what precedes the decision about a member: the new host key, and the cluster lock.

use super::MembershipRequest;
use super::member_places::MemberPlaces;
use super::plan::quorum_lost;
use crate::host_key;
use futures::future::join;
use kopsrun_cluster::EtcdCluster;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::connect_hosts;
use kopsrun_step_engine::report::OperationStop;
use kopsrun_step_engine::{OperationError, RunContext};
use std::time::Duration;

/// The time that the voters may take to elect a leader: ten times etcd's own election timeout.
const ELECTION_LIMIT: Duration = Duration::from_secs(15);

/// Has the host key of the new machine confirmed, opens etcd, and takes the cluster lock.
pub async fn prepare(cx: &RunContext, request: &MembershipRequest) -> Result<(), OperationStop> {
    request.check_inventory(&cx.site)?;
    let target = request.target_host();

    // Connect concurrently, so that the timeouts of unreachable hosts don't add up.
    let mut others = request.list_hosts(&cx.site);
    others.retain(|host| host != target);
    let confirm_key = host_key::prepare(cx, target, &request.key_consent);
    let (confirmed, _) = join(confirm_key, connect_hosts(&cx.site, others)).await;
    confirmed?;

    // After an interrupted run, a host outside of the group `etcd` may have a member.
    let both_hosts = || vec![request.node.clone(), target.to_owned()];
    cx.clients.more_etcd_hosts.get_or_init(both_hosts);

    let etcd = cx.etcd().await?;
    wait_for_leader(cx, etcd).await?;
    cx.lock_etcd(etcd).await?;
    Ok(())
}

/// Returns as soon as a quorum answers, because no lock can be taken without one. Waits for a leader
/// election: the member that is being replaced may be a leader that has just died.
async fn wait_for_leader(cx: &RunContext, etcd: &EtcdCluster) -> Result<(), OperationError> {
    let mut wait = cx.wait().begin("etcd to elect a leader");
    loop {
        let view = etcd.cluster_view().await?;
        if !view.stale {
            return Ok(());
        }
        if !view.quorum_is_running() || wait.duration() > ELECTION_LIMIT {
            let places = MemberPlaces::from_client(&cx.site, &view, etcd);
            return Err(quorum_lost(&view, &places.match_hosts()));
        }
        wait.pause(Duration::from_millis(250), "").await?;
    }
}
