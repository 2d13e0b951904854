//! keepalived without multicast names the other nodes in `unicast_peer`. On the nodes that stay, that follows the control plane.
//!
//! It comes last, when the node has left for good: a keepalived that hears no peer takes the virtual address, beside its holder.

use super::STEP_FILE;
use crate::engine::RunContext;
use crate::engine::step::StepDefinition;
use crate::engine::tagged_playbook::vars;
use crate::engine::{SharedStep, StepCheck, StepFailure};
use crate::engine::{groups, host_files};
use crate::facts::api_route::endpoint_change::LeavingPlane;
use crate::facts::node;
use futures::future::join_all;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::RemoteHost;
use std::collections::BTreeSet;
use std::sync::Arc;

const FILE: &str = "/etc/keepalived/keepalived.conf";
/// Is there from before the file changes until keepalived has read it, for a run that is killed in between.
const RELOAD_DUE: &str = "/run/kopsrun-keepalived";

pub(super) struct PeerChange {
    cx: RunContext,
    /// Its own settings stay as they are.
    leaving: String,
    /// The machine of that name is the one that leaves, not its successor.
    is_old_machine: bool,
    old: BTreeSet<String>,
    successor: Option<String>,
}

pub(super) fn step(change: &Arc<PeerChange>) -> SharedStep {
    StepDefinition::new("keepalived-peers", check, run)
        .title(format!("Remove {} from the keepalived peers", change.leaving))
        .sentence("stop keepalived on it, then update unicast_peer on the other control-plane nodes, one at a time")
        .bind_context(change)
}

async fn check(change: &PeerChange) -> Result<StepCheck, StepFailure> {
    Ok(StepCheck::done_if(
        !change.is_needed().await,
        "peer lists are up to date",
    ))
}

async fn run(change: &PeerChange) -> Result<(), StepFailure> {
    if change.is_old_machine && change.cx.site.host(&change.leaving).await.is_ok() {
        super::virtual_address::stop(&change.cx, &change.leaving).await?;
    }
    for (remote, file, text) in change.outdated_files().await {
        let [mode, owner, group] = &file.rights();
        remote
            .write(RELOAD_DUE, b"", ["0644", "0", "0"], false)
            .await?;
        remote
            .write(FILE, text.as_bytes(), [mode, owner, group], false)
            .await?;
        let step_file = change.cx.step_file(STEP_FILE);
        step_file.run(&remote.name, "keepalived", vars([])).await?;
        remote.remove(RELOAD_DUE).await?;
    }
    Ok(())
}

impl PeerChange {
    pub(super) fn new(cx: &RunContext, leaving: LeavingPlane<'_>, coming: Option<&str>) -> Self {
        Self {
            cx: cx.clone(),
            leaving: leaving.host.to_owned(),
            is_old_machine: leaving.former.is_empty(),
            old: leaving.names(&cx.site),
            successor: coming.and_then(|host| node::address(&cx.site, host)),
        }
    }

    /// A node names the one that leaves.
    pub(super) async fn is_needed(&self) -> bool {
        !self.outdated_files().await.is_empty()
    }

    /// With the text that each should have.
    async fn outdated_files(&self) -> Vec<(RemoteHost, HostFile, String)> {
        let mut hosts = groups::control_plane_hosts(&self.cx.site);
        hosts.retain(|host| *host != self.leaving);
        let look = hosts.iter().map(|host| async move {
            let remote = self.cx.site.host(host).await.ok()?;
            let mut files = host_files::files(&remote, &[FILE, RELOAD_DUE]).await.ok()?;
            let file = files.remove(FILE)?;
            let before = str::from_utf8(file.bytes.expose()).ok()?;
            let text = rewrite_peers(before, &self.old, self.successor.as_deref());
            (text != before || files.contains_key(RELOAD_DUE)).then_some((remote, file, text))
        });
        join_all(look).await.into_iter().flatten().collect()
    }
}

/// The last peer of a block stays: without any, keepalived would turn to multicast, or refuse to start.
fn rewrite_peers(text: &str, old: &BTreeSet<String>, successor: Option<&str>) -> String {
    let mut parts = text.split("unicast_peer");
    let mut made = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (block, rest) = part.split_at(part.find('}').unwrap_or_default());
        let peers: Vec<&str> = block
            .lines()
            .filter_map(|line| line.split_whitespace().next())
            .collect();
        let stays = |peer: &&str| peer.parse::<std::net::IpAddr>().is_ok() && !old.contains(*peer);
        made.push_str("unicast_peer");
        for line in block.split_inclusive('\n') {
            let peer = line
                .split_whitespace()
                .next()
                .filter(|peer| old.contains(*peer));
            match (peer, successor.filter(|new| !peers.contains(new))) {
                (Some(peer), Some(new)) => made.push_str(&line.replacen(peer, new, 1)),
                (Some(_), None) if peers.iter().any(stays) => {}
                _ => made.push_str(line),
            }
        }
        made.push_str(rest);
    }
    made
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_peer_that_leaves_is_changed() {
        let old = ["10.0.0.1".to_owned()].into();
        let text = |peers: &str| {
            format!(
                "unicast_src_ip 10.0.0.2\nunicast_peer {{\n{peers}}}\nreal_server {{\n 10.0.0.1\n}}\n"
            )
        };
        let both = text(" 10.0.0.1 min_ttl 9\n 10.0.0.11\n");
        assert_eq!(
            rewrite_peers(&both, &old, Some("10.0.0.7")),
            text(" 10.0.0.7 min_ttl 9\n 10.0.0.11\n")
        );
        assert_eq!(rewrite_peers(&both, &old, None), text(" 10.0.0.11\n"));
        assert_eq!(
            rewrite_peers(&both, &old, Some("10.0.0.11")),
            text(" 10.0.0.11\n")
        );
        assert_eq!(
            rewrite_peers(&text(" 10.0.0.1\n"), &old, None),
            text(" 10.0.0.1\n")
        );
    }
}
