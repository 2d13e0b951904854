//! Moves the virtual IP off a control-plane node while its API server restarts.

use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ProcessSelector, ProcessSignal};
use kopsrun_facts::api_route::virtual_ip::runs_keepalived;
use kopsrun_facts::host::list_addresses;
use kopsrun_facts::restart_mark::RestartMark;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(250);
const KEEPALIVED: &str = "keepalived.service";
/// The time in which VRRP moves an address: three missed advertisements, and a bit.
const VRRP_LIMIT: Duration = Duration::from_secs(6);
/// A move ends the connections to the address without a word. Kubernetes' clients notice that with a
/// ping after 30 s of silence. Until then a kube-proxy misses new pods, so no node may be drained.
const RECONNECT_TIME: Duration = Duration::from_secs(32);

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
    let rights = ["0600", "root", "root"];
    remote.write(mark, b"", rights).await?;
    remote.control_unit("stop", KEEPALIVED).await?;
    let kept = list_addresses(remote).await?;
    given_up.retain(|address| !kept.contains(address));
    remote
        .write(mark, given_up.join(" ").as_bytes(), rights)
        .await?;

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
    let moved = wait.until(what, PAUSE, VRRP_LIMIT, probe, on_timeout);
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

/// Starts keepalived, if [`lend_address`] has stopped it in this or an earlier run. If that takes the
/// address back, waits until its clients have connected again.
pub async fn reclaim_address(cx: &RunContext, host: &str) -> Result<(), OperationError> {
    let remote = cx.site.host(host).await?;
    let mark = RestartMark::KeepalivedStop;
    if !mark.is_set(&remote).await? {
        return Ok(());
    }
    let lent = mark.read(&remote).await?;
    remote.control_unit("start", KEEPALIVED).await?;

    let probe = async || {
        let own = list_addresses(&remote).await?;
        let is_back = lent.iter().any(|address| own.contains(address));
        Ok(is_back.then_some(()).ok_or_else(String::new))
    };
    let wait = cx.wait().uninterruptible();
    let back = wait.until("keepalived", PAUSE, VRRP_LIMIT, probe, OperationError::new);
    if !lent.is_empty() && back.await.is_ok() {
        let mut wait = cx
            .wait()
            .begin("the clients of the virtual IP to reconnect");
        wait.pause(RECONNECT_TIME, "").await.ok();
    }
    Ok(remote.remove(mark.path()).await?)
}
