//! What was seen of the cluster last. Whoever asks gets that at once, however long the cluster takes to answer.

use axum::body::Bytes;
use jiff::Timestamp;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_facts::certs::list_certs::CertificateListing;
use kopsrun_healing::state_store::{HealingStateStore, HealingStatus};
use kopsrun_reports::cluster_status::{ClusterOverview, survey_cluster};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::own_thread::run_on_own_thread;
use serde::Serialize;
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
                let survey = run_on_own_thread(async move || survey_cluster(&site).await).await;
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
