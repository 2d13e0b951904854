//! While the API server is away nothing can be written down, so no node is healed. What may be done even then, where `api_down:
//! restart-services` asks for it: a service of the control plane that is meant to run, and doesn't, is started.
//!
//! etcd is left to people: whoever has stopped it may be restoring it.

use super::settings::{ApiDown, HealMode, HealSettings};
use futures::future::join_all;
use kopsrun_cluster::{RemoteHost, holder};
use kopsrun_journal::LockHolder;
use kopsrun_operations::engine::cluster_site::ClusterSite;
use kopsrun_operations::etcd::status;
use kopsrun_operations::node::{self, api};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

const EVERY: Duration = Duration::from_secs(5);
/// For one host, and for the API server, to answer.
const ANSWER: Duration = Duration::from_secs(8);

/// Units that are enabled and don't run, those first that others need; `serves` for an API server that runs; `rests` where a service was
/// started within the last ten minutes, by whichever daemon.
const LOOK: &str = "for u in containerd crio cri-docker docker kubelet kube-apiserver; do \
    systemctl is-enabled -q $u 2>/dev/null || continue; \
    case $(systemctl is-active $u) in failed|inactive) echo $u ;; active) [ $u != kube-apiserver ] || echo serves ;; esac; done; \
    find /run/kopsrun-revived -mmin -10 2>/dev/null | sed 's/.*/rests/'; exit 0";

/// Watches the API servers until it is dropped. Returns at once where the settings don't ask for it.
pub async fn restart_api_servers(site: &ClusterSite, settings: &HealSettings) {
    if settings.api_down != ApiDown::RestartServices || settings.mode != HealMode::Act {
        return;
    }
    if node::planes(site).is_empty() {
        tracing::warn!("`api_down` has no effect: the inventory has no control-plane node");
        return;
    }
    let limit = Duration::try_from(settings.api_down_for).unwrap_or_default();
    let (mut silent, mut said) = (None, String::new());
    loop {
        if answers(site).await {
            silent = None;
        } else if silent.get_or_insert_with(Instant::now).elapsed() >= limit {
            let told = match start_one(site).await {
                Ok(done) => format!("the API server is down: {done}"),
                Err(why) => format!("the API server is down, and no service was restarted: {why}"),
            };
            if told != said {
                tracing::warn!("{told}");
                said = told;
            }
        }
        sleep(EVERY).await;
    }
}

async fn answers(site: &ClusterSite) -> bool {
    let ask = async { node::open(site).await.ok()?.readyz().await.ok() };
    timeout(ANSWER, ask).await.is_ok_and(|told| told.is_some())
}

/// What was done, or why nothing is.
async fn start_one(site: &ClusterSite) -> Result<String, String> {
    let planes = node::planes(site);
    let hosts = join_all(planes.iter().map(|host| find_stopped_parts(site, host))).await;
    let hosts: Vec<(RemoteHost, String)> = hosts.into_iter().flatten().collect();
    if hosts.len() * 2 <= planes.len() {
        return Err(
            "at least half of the control-plane nodes are unreachable: the problem may be the controller's own network"
                .to_owned(),
        );
    }
    if hosts.iter().any(|(_, said)| said.contains("rests")) {
        return Err("a service was already restarted less than ten minutes ago".to_owned());
    }
    check_no_operation(site).await?;
    let stopped = |(remote, said): &(RemoteHost, String)| {
        let unit = said.lines().find(|line| *line != "serves")?.to_owned();
        Some((remote.clone(), unit))
    };
    let (remote, unit) = match hosts.iter().find_map(stopped) {
        Some(found) => found,
        None => find_hung_apiserver(site, &hosts)
            .await
            .ok_or("no control-plane service is stopped")?,
    };
    let script = format!(
        "touch /run/kopsrun-revived; systemctl reset-failed {unit} 2>/dev/null; systemctl restart {unit}"
    );
    match timeout(ANSWER * 4, remote.script(&script)).await {
        Ok(Ok(_)) => Ok(format!("restarted {unit} on {}", remote.name)),
        Ok(Err(error)) => Err(error.message),
        Err(_) => Err(format!(
            "the restart of {unit} on {} timed out",
            remote.name
        )),
    }
}

async fn find_stopped_parts(site: &ClusterSite, host: &str) -> Option<(RemoteHost, String)> {
    let look = async {
        let remote = site.host(host).await.ok()?;
        let said = remote.script(LOOK).await.ok()?;
        Some((remote, said))
    };
    timeout(ANSWER, look).await.ok()?
}

/// A restore stops API servers on purpose. While etcd has no leader they couldn't serve anyway.
async fn check_no_operation(site: &ClusterSite) -> Result<(), String> {
    let ask = async {
        let (etcd, _) = status::open_within(site, ANSWER / 2)
            .await
            .map_err(|why| why.message)?;
        let view = etcd
            .cluster_view()
            .await
            .map_err(|error| error.to_string())?;
        if view.leader.is_none() {
            return Err("etcd has no leader; see kopsrun etcd status".to_owned());
        }
        match holder(&etcd).await.map_err(|error| error.to_string())? {
            Some(held) => Err(LockHolder::describe_holder(&held)),
            None => Ok(()),
        }
    };
    let late = |_| Err("etcd is unreachable; see kopsrun etcd status".to_owned());
    timeout(ANSWER * 2, ask).await.unwrap_or_else(late)
}

/// An API server that runs and doesn't answer.
async fn find_hung_apiserver(
    site: &ClusterSite,
    hosts: &[(RemoteHost, String)],
) -> Option<(RemoteHost, String)> {
    for (remote, said) in hosts {
        let runs = said.lines().any(|line| line == "serves");
        if runs
            && !timeout(ANSWER, api::answers(site, &remote.name))
                .await
                .unwrap_or(false)
        {
            return Some((remote.clone(), "kube-apiserver".to_owned()));
        }
    }
    None
}
