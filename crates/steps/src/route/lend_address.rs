//! Moves the virtual IP off a control-plane node while its API server restarts.

use super::virtual_address::{FAILOVER_LIMIT, PAUSE};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ProcessSelector, ProcessSignal};
use kopsrun_facts::api_route::virtual_ip::runs_keepalived;
use kopsrun_facts::host::list_addresses;
use kopsrun_facts::restart_mark::RestartMark;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::{OperationError, RunContext, groups};

const KEEPALIVED: &str = "keepalived.service";

/// Selects the kube-vip that holds the virtual IP of the control plane, not those of Services.
pub fn select_kube_vip() -> ProcessSelector {
    ProcessSelector::Variable("cp_enable=true".to_owned())
}

/// Lets another control-plane node take the virtual IP, if this host has it. keepalived stays
/// stopped until [`reclaim_address`] or the next boot. The kubelet starts kube-vip again, which then
/// follows the new leader.
///
/// The address stays where haproxy runs: that leads to the other API servers, and a move would only
/// break its connections.
pub async fn lend_address(cx: &RunContext, host: &str) -> Result<(), OperationError> {
    let mut others = groups::control_plane_hosts(&cx.site);
    others.retain(|other| other != host);
    if others.is_empty() {
        return Ok(());
    }
    let remote = cx.site.host(host).await?;
    let balancer = remote.query(&["systemctl", "is-active", "haproxy"]).await?;
    if balancer.is_success {
        return Ok(());
    }

    remote
        .select_processes(select_kube_vip(), Some(ProcessSignal::Term))
        .await?;
    if runs_keepalived(&remote).await? {
        stop_keepalived(cx, &remote, &others).await?;
    }
    Ok(())
}

async fn stop_keepalived(
    cx: &RunContext,
    remote: &RemoteHost,
    others: &[String],
) -> Result<(), OperationError> {
    let mut peers = Vec::new();
    for other in others {
        if let Ok(peer) = cx.site.host(other).await
            && runs_keepalived(&peer).await?
        {
            peers.push(peer);
        }
    }
    if peers.is_empty() {
        return Ok(());
    }

    let mut given_up = list_addresses(remote).await?;
    let mark = RestartMark::KeepalivedStop.path();
    remote.write(mark, b"", ["0600", "root", "root"]).await?;
    remote.control_unit("stop", KEEPALIVED).await?;
    let kept = list_addresses(remote).await?;
    given_up.retain(|address| !kept.contains(address));

    let probe = async || {
        let mut missing = given_up.clone();
        for peer in &peers {
            let held = list_addresses(peer).await?;
            missing.retain(|address| !held.contains(address));
        }
        Ok(missing.into_iter().next().map_or(Ok(()), Err))
    };
    let on_timeout = |address| OperationError::new(format!("no other node took {address}"));
    let what = "another node to take the virtual IP";
    let wait = cx.wait().uninterruptible();
    // The address has no holder meanwhile, so this waits less than a removal does.
    let moved = wait.until(what, PAUSE / 4, FAILOVER_LIMIT / 5, probe, on_timeout);
    if let Err(why) = moved.await {
        let warning = format!(
            "it keeps the virtual IP during the restart: {}",
            why.message
        );
        cx.warn(Some(&remote.name), warning);
        reclaim_address(cx, &remote.name).await?;
    }
    Ok(())
}

/// Starts keepalived, if [`lend_address`] has stopped it in this or an earlier run.
pub async fn reclaim_address(cx: &RunContext, host: &str) -> Result<(), OperationError> {
    let remote = cx.site.host(host).await?;
    let mark = RestartMark::KeepalivedStop;
    if mark.is_set(&remote).await? {
        remote.control_unit("start", KEEPALIVED).await?;
        remote.remove(mark.path()).await?;
    }
    Ok(())
}
