//! Updates keepalived's `unicast_peer` lists on the control-plane nodes that stay. Without
//! multicast, keepalived names the other nodes there.
//!
//! The step comes last, after a node has left for good or has joined: a keepalived that hears no
//! peer takes the virtual IP, although another node holds it.

use super::STEP_FILE;
use crate::reconfigure::replace_files::{FileReplacement, RestartCourse};
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::layout::KEEPALIVED_CONFIG;
use kopsrun_facts::api_route::endpoint_change::LeavingControlPlane;
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_facts::node;
use kopsrun_facts::restart_mark::RestartMark;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::RunContext;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, SharedStep, StepCheck};
use kopsrun_step_engine::{groups, host_files};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) struct PeerChange {
    cx: RunContext,
    /// The host that leaves, or `None` if a node only joins. Its own configuration is not changed.
    leaving: Option<String>,
    /// True if the name in `leaving` still leads to the old machine, not to its successor.
    is_old_machine: bool,
    /// The names and addresses of the leaving machine.
    old: BTreeSet<String>,
    /// The address of the node that joins, or `None` if a node only leaves.
    successor: Option<String>,
}

pub(super) fn step(change: &Arc<PeerChange>) -> SharedStep {
    let step = StepDefinition::new("keepalived-peers", check, run);
    let step = match &change.leaving {
        Some(leaving) => step
            .title(format!("Remove {leaving} from the keepalived peers"))
            .sentence("stop keepalived on it, then update unicast_peer on the other control-plane nodes, one at a time"),
        None => step
            .title("Add the new node to the keepalived peers")
            .sentence("update unicast_peer on the other control-plane nodes, one at a time"),
    };
    step.bind_context(change)
}

async fn check(change: &PeerChange) -> Result<StepCheck, OperationError> {
    Ok(StepCheck::done_if(
        change.outdated_files().await.is_empty(),
        "peer lists are up to date",
    ))
}

async fn run(change: &PeerChange) -> Result<(), OperationError> {
    if let Some(leaving) = &change.leaving
        && change.is_old_machine
        && change.cx.site.host(leaving).await.is_ok()
    {
        super::virtual_address::stop(&change.cx, leaving).await?;
    }

    for (remote, update) in change.outdated_files().await {
        let replacement = FileReplacement {
            // The peers are updated even if the cluster is unhealthy.
            course: RestartCourse::Repair,
            ..FileReplacement::new(&change.cx, &remote, RestartMark::KeepalivedPeers)
        };
        // keepalived is reloaded, because a restart would move the virtual IP.
        let step_file = change.cx.step_file(STEP_FILE);
        let reload = step_file.run(&remote.name, "keepalived", vars([]));
        let components_to_restart = BTreeSet::new();
        replacement
            .run_with_finish(&[update], components_to_restart, reload)
            .await?;
    }
    Ok(())
}

impl PeerChange {
    pub(super) fn new(
        cx: &RunContext,
        leaving: Option<LeavingControlPlane<'_>>,
        coming: Option<&str>,
    ) -> Self {
        Self {
            cx: cx.clone(),
            leaving: leaving.map(|leaving_node| leaving_node.host.to_owned()),
            // A host has former addresses only if its name leads to a new address now.
            is_old_machine: leaving.is_some_and(|leaving_node| leaving_node.former.is_empty()),
            old: leaving
                .map(|leaving_node| leaving_node.names(&cx.site))
                .unwrap_or_default(),
            successor: coming.and_then(|host| node::address(&cx.site, host)),
        }
    }

    /// Returns true if a peer list has the leaving node, lacks the joining one, or needs a reload.
    /// A host that can't be read is left out.
    pub(super) fn is_needed(&self, state: &ClusterState) -> PlanResult<bool> {
        let hosts = self.list_staying_hosts();
        let is_outdated = hosts.iter().map(|host| {
            Ok(match state.host(host).keepalived_config().attempt()? {
                Ok(Some(config)) => {
                    config.is_reload_due
                        || self.rewrite_config(host, &config.outline) != config.outline
                }
                Ok(None) | Err(_) => false,
            })
        });
        Ok(collect_all(is_outdated)?.contains(&true))
    }

    fn list_staying_hosts(&self) -> Vec<String> {
        let mut hosts = groups::control_plane_hosts(&self.cx.site);
        hosts.retain(|host| Some(host) != self.leaving.as_ref());
        hosts
    }

    /// Returns the configuration of `host` with the peers that it should have.
    fn rewrite_config(&self, host: &str, before: &str) -> String {
        let own = node::address(&self.cx.site, host);
        let successor = self
            .successor
            .as_deref()
            .filter(|new| Some(*new) != own.as_deref());

        let text = rewrite_peers(before, &self.old, successor);
        match successor {
            Some(new) => add_peer(&text, new),
            None => text,
        }
    }

    /// Returns an update for each host whose configuration is outdated, or is not loaded yet.
    async fn outdated_files(&self) -> Vec<(RemoteHost, FileUpdate)> {
        let hosts = self.list_staying_hosts();
        let reload_mark = RestartMark::KeepalivedPeers.path();
        let updates = hosts.iter().map(|host| async move {
            let remote = self.cx.site.host(host).await.ok()?;
            let mut files = host_files::files(&remote, &[KEEPALIVED_CONFIG, reload_mark])
                .await
                .ok()?;
            let file = files.remove(KEEPALIVED_CONFIG)?;
            let before = str::from_utf8(file.bytes.expose()).ok()?;

            let text = self.rewrite_config(host, before);
            let update = FileUpdate::new(KEEPALIVED_CONFIG, Some(&file), Some(text.as_bytes()));
            (text != before || files.contains_key(reload_mark)).then_some((remote, update))
        });
        join_all(updates).await.into_iter().flatten().collect()
    }
}

/// Adds an address to each `unicast_peer` block that lacks it. A node that gets no VRRP
/// advertisements would take the virtual IP although another node holds it.
pub(crate) fn add_peer(text: &str, address: &str) -> String {
    let mut parts = text.split("unicast_peer");
    let mut new_text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let block = &part[..part.find('}').unwrap_or_default()];
        let is_comment = new_text
            .rsplit('\n')
            .next()
            .is_some_and(|line| line.contains(['#', '!']));
        new_text.push_str("unicast_peer");
        if is_comment
            || !block.contains('{')
            || block.split_whitespace().any(|peer| peer == address)
        {
            new_text.push_str(part);
        } else {
            let (peers, rest) = part.split_at(block.trim_end().len());
            new_text.extend([peers, "\n        ", address, rest]);
        }
    }
    new_text
}

/// Replaces the `old` peers by `successor`, or removes them. The last peer of a block is not
/// removed: without a peer, keepalived would switch to multicast or refuse to start.
pub(crate) fn rewrite_peers(text: &str, old: &BTreeSet<String>, successor: Option<&str>) -> String {
    let mut parts = text.split("unicast_peer");
    let mut new_text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (block, rest) = part.split_at(part.find('}').unwrap_or_default());
        let peers: Vec<&str> = block
            .lines()
            .filter_map(|line| line.split_whitespace().next())
            .collect();
        let stays = |peer: &&str| peer.parse::<std::net::IpAddr>().is_ok() && !old.contains(*peer);

        new_text.push_str("unicast_peer");
        for line in block.split_inclusive('\n') {
            let peer = line
                .split_whitespace()
                .next()
                .filter(|peer| old.contains(*peer));
            match (peer, successor.filter(|new| !peers.contains(new))) {
                (Some(peer), Some(new)) => new_text.push_str(&line.replacen(peer, new, 1)),
                (Some(_), None) if peers.iter().any(stays) => {}
                _ => new_text.push_str(line),
            }
        }
        new_text.push_str(rest);
    }
    new_text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_joins_is_added_once() {
        let text = "# unicast_peer { }\nunicast_peer {\n        10.0.0.1\n    }\n";
        let added = add_peer(text, "10.0.0.7");
        assert_eq!(
            added,
            text.replace("10.0.0.1", "10.0.0.1\n        10.0.0.7")
        );
        assert_eq!(add_peer(&added, "10.0.0.7"), added);
    }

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
