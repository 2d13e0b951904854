//! An overview of the whole cluster: nodes, etcd, certificates, backups and open runs. A part that
//! can't be read is reported as a problem, and doesn't hide the other parts.

pub(super) mod overview;
pub(super) mod problems;

use super::finding::{DoctorFinding, FindingCheck};
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::{KubeClient, NodeCordon, NodeTaint};
use kopsrun_facts::certs::list_certs::CertificateListing;
use kopsrun_facts::etcd::status::EtcdStatus;
use kopsrun_state::{PlanStop, StateReader};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::{OperatorHint, deduplicate_hints};
use kopsrun_tools::backup::schedule::JobOverview;
use overview::{build_status, describe_routes, map_nodes_to_hosts};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::time::Duration;

/// The message of the finding that etcd has no quorum.
pub const QUORUM_LOST: &str = "etcd has lost its quorum: no writes are possible";
/// The time limit for reading a worker. A dead worker must not delay the overview: the state of its
/// node says enough.
const WORKER_LIMIT: Duration = Duration::from_secs(5);
/// A backup older than this is reported as old.
const MAX_BACKUP_AGE: SignedDuration = SignedDuration::from_hours(26);

#[derive(Default, Serialize)]
pub struct ClusterOverview {
    /// True if the machines are empty: no cluster has been created on them.
    #[serde(skip)]
    pub(crate) has_no_cluster: bool,
    pub kubernetes: Option<KubernetesOverview>,
    pub etcd: Option<EtcdStatus>,
    /// The certificate that expires first.
    pub certificate: Option<ExpiringCertificate>,
    /// The number of certificates that expire within 30 days, or have expired.
    pub certificates_soon: usize,
    /// The number of workers whose certificates were not read, because they did not answer or
    /// because the cluster has too many workers.
    pub workers_not_read: usize,
    /// Each worker that was asked and can't be read, or that has a damaged file, with the reason.
    #[serde(skip)]
    pub unread_workers: Vec<(String, String)>,
    /// True if a rotation of the CAs has begun, and is neither committed nor rolled back.
    pub is_rotating: bool,
    /// True if etcd doesn't say which cluster this is, and this controller hasn't seen it before.
    /// Then `None` in `backup` means that the backups are unknown, not that there are none.
    pub is_unidentified: bool,
    pub backup: Option<BackupOverview>,
    /// A sentence for each store that can't be listed, and for sets in stores that can't be used.
    /// They may have newer backups than `backup`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unread_stores: Vec<String>,
    /// This user's scheduled backups of the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<JobOverview>,
    /// The runs of this controller that are running, or wait for `resume` after a kill or failure.
    pub runs: Vec<RunningOperation>,
    /// The same for other controllers, from the shared history.
    pub remote_runs: Vec<RunningOperation>,
    /// Faults, and parts of the cluster that can't be read. Each message stands alone. The JSON has
    /// them as the two lists `problems` and `advice`.
    #[serde(flatten, serialize_with = "serialize_findings")]
    pub findings: Vec<DoctorFinding>,
}

#[derive(Serialize)]
pub struct KubernetesOverview {
    pub version: String,
    pub through: Option<String>,
    pub nodes: Vec<NodeLine>,
    /// The scheduler and the controller manager, each if its Lease is no longer renewed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stalled: Vec<String>,
    /// The reason why their Leases can't be read. If it is set, `stalled` has no meaning.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leases_unread: Option<String>,
}

/// One node in the overview.
#[derive(Debug, Serialize)]
pub struct NodeLine {
    pub name: String,
    /// The Ready condition: `True`, `False`, or `Unknown` if the kubelet has stopped reporting.
    pub ready: String,
    pub roles: Vec<String>,
    pub version: String,
    pub address: String,
    /// The label `topology.kubernetes.io/zone`, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub zone: String,
    pub cordoned: Option<NodeCordon>,
    pub taints: Vec<NodeTaint>,
}

#[derive(Debug, Serialize)]
pub struct ExpiringCertificate {
    pub node: String,
    pub place: String,
    pub days: i64,
}

/// The newest backup set, and the newest verified one.
#[derive(Debug, Serialize)]
pub struct BackupOverview {
    pub newest: String,
    pub taken: Timestamp,
    pub verified: Option<String>,
    pub verified_taken: Option<Timestamp>,
    /// True if no API server has read the Kubernetes objects of the verified set.
    pub etcd_only: bool,
    /// True if the verified set has no control-plane node, so that it can't rebuild the cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_control_plane: bool,
    /// The hosts whose files the newest set lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_hosts: Vec<String>,
    /// The recovery time of the last full drill, which may have used an older set.
    pub recovery: Option<kopsrun_backup::RecoveryTime>,
}

#[derive(Debug, Serialize)]
pub struct RunningOperation {
    pub id: String,
    pub command: String,
    pub by: String,
    /// True if the run was killed or got stuck, and waits to be resumed.
    pub waits: bool,
}

/// The result of [`survey_cluster`].
pub struct ClusterSurvey {
    pub overview: ClusterOverview,
    pub certificates: CertificateListing,
    /// The open client if Kubernetes has answered, for a caller that reads more. A new connection
    /// would wait for every control-plane node that is down.
    pub kube: Option<KubeClient>,
    /// The inventory host of each node that has one, by the node's name.
    pub node_hosts: BTreeMap<String, String>,
}

/// Reads the overview, and lines that describe the routes to the API servers. Changes nothing and
/// needs no lock. Skips the workers' certificates in a big cluster.
pub async fn read_cluster(site: &ClusterSite) -> (ClusterOverview, Vec<String>) {
    let site = &site.for_report();
    let workers = groups::plain_workers(site);
    let asked = if workers.len() <= groups::FEW_WORKERS {
        workers.as_slice()
    } else {
        &[]
    };

    super::observe_addresses(site).await;
    let mut reader = StateReader::for_overview(site);
    let read = reader.decide(|state| {
        let routes = describe_routes(site, state);
        let (mut overview, _) = build_status(site, asked, state)?;
        overview.workers_not_read += workers.len() - asked.len();
        Ok((overview, routes?))
    });
    read.await
        .unwrap_or_else(|stop| (ClusterOverview::from_stop(stop), Vec::new()))
}

/// Reads the overview with the certificates of all nodes, for the server. Changes nothing and needs
/// no lock.
pub async fn survey_cluster(site: &ClusterSite) -> ClusterSurvey {
    let workers = groups::plain_workers(site);
    super::observe_addresses(site).await;
    let mut reader = StateReader::for_overview(site);
    let read = reader.decide(|state| build_status(site, &workers, state));
    let (overview, certificates) = read.await.unwrap_or_else(|stop| {
        let overview = ClusterOverview::from_stop(stop);
        (overview, CertificateListing::default())
    });

    let node_hosts = reader.decide(|state| map_nodes_to_hosts(site, state)).await;
    let kube = overview.kubernetes.as_ref().and(reader.find_open_kube());
    ClusterSurvey {
        node_hosts: node_hosts.unwrap_or_default(),
        kube: kube.cloned(),
        overview,
        certificates,
    }
}

/// Returns the hosts through which the API server is reached. Empty if a kubeconfig is used.
pub(super) fn api_hosts(site: &ClusterSite) -> Vec<String> {
    match site.kubeconfig {
        Some(_) => Vec::new(),
        None => groups::control_plane_hosts(site),
    }
}

impl ClusterOverview {
    /// Returns the overview for a recording that lacks a fact. A live cluster always has an overview.
    fn from_stop(stop: PlanStop) -> Self {
        Self {
            findings: vec![FindingCheck::Report.fail_cluster(stop.into())],
            ..Self::default()
        }
    }
}

/// Returns the message of each finding.
pub fn list_problems(findings: &[DoctorFinding]) -> Vec<String> {
    let messages = findings.iter().map(|finding| finding.message.clone());
    messages.collect()
}

/// Returns the hints of all findings, each only once.
pub fn list_advice(findings: &[DoctorFinding]) -> Vec<OperatorHint> {
    deduplicate_hints(findings.iter().flat_map(|finding| &finding.advice))
}

fn serialize_findings<S: Serializer>(
    findings: &[DoctorFinding],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let mut lists = serializer.serialize_map(Some(2))?;
    lists.serialize_entry("problems", &list_problems(findings))?;
    lists.serialize_entry("advice", &list_advice(findings))?;
    lists.end()
}

impl BackupOverview {
    /// Returns true if the newest backup is so old that a nightly backup was missed.
    pub fn is_old(&self, now: Timestamp) -> bool {
        now.duration_since(self.taken) > MAX_BACKUP_AGE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_json_has_the_findings_as_problems_and_advice() {
        let overview = ClusterOverview {
            findings: vec![problems::describe_no_cluster(); 2],
            ..ClusterOverview::default()
        };

        let document = json!(overview);

        let message = problems::NO_CLUSTER;
        assert_eq!(document["problems"], json!([message, message]));
        assert_eq!(document["advice"], json!(overview.findings[0].advice));
        assert_eq!(document.get("findings"), None);
    }
}
