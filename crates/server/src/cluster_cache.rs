//! What was seen of the cluster last. Whoever asks gets that at once, however long the cluster takes to answer.

use axum::body::Bytes;
use jiff::Timestamp;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_facts::certs::list_certs::CertificateListing;
use kopsrun_healing::state_store::{HealingStateStore, HealingStatus};
use kopsrun_operations::patch::{PendingUpdates, list_pending_updates};
use kopsrun_reports::cluster_status::{ClusterOverview, survey_cluster};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::own_thread::run_on_own_thread;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// One look at the whole cluster.
#[derive(Serialize)]
pub struct ClusterSnapshot {
    pub at: Timestamp,
    #[serde(flatten)]
    pub overview: ClusterOverview,
    /// None: it can't be seen.
    pub healing: Option<HealingStatus>,
    /// Why not.
    pub healing_hidden: Option<String>,
    #[serde(skip)]
    pub certificates: CertificateListing,
    /// The open client for pages that read more, or `None` if Kubernetes has not answered.
    #[serde(skip)]
    pub kube: Option<KubeClient>,
    /// The inventory host of each node that has one, by the node's name.
    #[serde(skip)]
    pub node_hosts: BTreeMap<String, String>,
    /// The updates that each host lacked at the last check by `patch`.
    #[serde(skip)]
    pub updates: BTreeMap<String, PendingUpdates>,
    /// How long looking took.
    pub seconds: f64,
    /// The same as JSON, made once: it may be asked for often, and a thousand nodes are long.
    #[serde(skip)]
    pub json: Bytes,
}

impl ClusterSnapshot {
    pub fn has_quorum(&self) -> bool {
        (self.overview.etcd.as_ref()).is_some_and(|etcd| etcd.view.voters().has_quorum())
    }

    /// Returns true if the check has failed to read the host, or one of its certificates.
    pub fn is_unread(&self, host: &str) -> bool {
        let mut unread = self
            .certificates
            .unread
            .iter()
            .chain(&self.overview.unread_workers);
        unread.any(|(unread, _)| unread == host)
    }

    /// Returns the number of hosts whose certificates are not all known.
    pub fn count_unread_hosts(&self) -> usize {
        let servers = self.certificates.unread.iter().map(|(host, _)| host);
        servers.collect::<BTreeSet<_>>().len() + self.overview.workers_not_read
    }
}

/// Gives the latest snapshot, and then each new one. A slow reader misses some.
pub struct SnapshotSubscription(watch::Receiver<Option<Arc<ClusterSnapshot>>>);

impl SnapshotSubscription {
    /// Returns `None` if the cache is gone.
    pub async fn next(&mut self) -> Option<Arc<ClusterSnapshot>> {
        self.0.changed().await.ok()?;
        self.0.borrow_and_update().clone()
    }
}

pub struct ClusterCache {
    site: ClusterSite,
    /// Where healing writes down what it does.
    namespace: String,
    every: Duration,
    seen: watch::Sender<Option<Arc<ClusterSnapshot>>>,
    again: Notify,
}

impl ClusterCache {
    pub fn new(site: ClusterSite, namespace: String, every: Duration) -> Self {
        Self {
            site,
            namespace,
            every,
            seen: watch::Sender::new(None),
            again: Notify::new(),
        }
    }

    /// None before the first look has ended.
    pub fn latest(&self) -> Option<Arc<ClusterSnapshot>> {
        self.seen.borrow().clone()
    }

    pub fn subscribe(&self) -> SnapshotSubscription {
        let mut receiver = self.seen.subscribe();
        if receiver.borrow().is_some() {
            receiver.mark_changed();
        }
        SnapshotSubscription(receiver)
    }

    /// Something was changed: look now.
    pub fn refresh(&self) {
        self.again.notify_one();
    }

    /// Looks again if the latest look began before `change`, and returns whether it did.
    pub fn refresh_after(&self, change: Timestamp) -> bool {
        let is_outdated = self
            .latest()
            .is_some_and(|seen| seen.at.duration_since(change).as_secs_f64() < seen.seconds);
        if is_outdated {
            self.refresh();
        }
        is_outdated
    }

    async fn read_healing(&self, kube: Option<KubeClient>) -> Result<HealingStatus, String> {
        let healing_store = HealingStateStore {
            kube: kube.ok_or("the API server does not answer")?,
            namespace: self.namespace.clone(),
            agent_of: None,
        };
        healing_store.fleet().await
    }

    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let looking = async {
            loop {
                let begin = Instant::now();
                let site = self.site.clone();
                let read = async move || (survey_cluster(&site).await, list_pending_updates(&site));
                let (survey, updates) = run_on_own_thread(read).await;
                let healing = self.read_healing(survey.kube.clone()).await;
                let (healing, healing_hidden) = match healing {
                    Ok(fleet) => (Some(fleet), None),
                    Err(why) => (None, Some(why)),
                };
                let mut seen = ClusterSnapshot {
                    at: Timestamp::now(),
                    overview: survey.overview,
                    healing,
                    healing_hidden,
                    certificates: survey.certificates,
                    kube: survey.kube,
                    node_hosts: survey.node_hosts,
                    updates,
                    seconds: begin.elapsed().as_secs_f64(),
                    json: Bytes::new(),
                };
                seen.json = serde_json::to_vec(&seen).unwrap_or_default().into();
                self.seen.send_replace(Some(Arc::new(seen)));
                tokio::select! {
                    () = tokio::time::sleep(self.every) => {}
                    () = self.again.notified() => {}
                }
            }
        };
        cancel.run_until_cancelled(looking).await;
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use kopsrun_reports::cluster_status::{KubernetesOverview, NodeLine};

    pub(crate) fn make_node(name: &str) -> NodeLine {
        NodeLine {
            name: name.to_owned(),
            ready: "True".to_owned(),
            roles: Vec::new(),
            version: "v1.34.10".to_owned(),
            address: String::new(),
            zone: String::new(),
            cordoned: None,
            taints: Vec::new(),
        }
    }

    /// `nodes` is `None` if Kubernetes has not answered. Each node has a host of its name.
    pub(crate) fn make_snapshot(nodes: Option<Vec<NodeLine>>) -> ClusterSnapshot {
        let names = nodes.iter().flatten().map(|node| node.name.clone());
        let node_hosts = names.map(|name| (name.clone(), name)).collect();
        let mut overview = ClusterOverview::default();
        overview.kubernetes = nodes.map(|nodes| KubernetesOverview {
            version: "v1.34.10".to_owned(),
            through: None,
            nodes,
            stalled: Vec::new(),
            leases_unread: None,
        });
        ClusterSnapshot {
            at: Timestamp::now(),
            overview,
            healing: None,
            healing_hidden: None,
            certificates: CertificateListing::default(),
            kube: None,
            node_hosts,
            updates: BTreeMap::new(),
            seconds: 0.0,
            json: Bytes::new(),
        }
    }
}
