//! An overview of the whole cluster: nodes, etcd, certificates, backups and open runs. A part that
//! can't be read is reported as a problem, and doesn't hide the other parts.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::groups::{etcd_hosts, servers};
use crate::engine::run_identity::RunIdentity;
use crate::facts::addresses;
use crate::facts::certs::list_certs::EXPIRY_WARNING_PERIOD;
use crate::facts::certs::list_certs::{
    self, CertificateLine, CertificateListing, CertificateState, ExpiryLimits,
};
use crate::facts::certs::rotation;
use crate::facts::etcd::status::{self, EtcdStatus};
use crate::facts::node;
use crate::facts::{cluster_identity, controllers, recent_backup};
use crate::steps::create::{ClusterPresence, find_cluster};
use crate::tools::backup::schedule::JobOverview;
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::{BackupSet, KnownCluster};
use kopsrun_cluster::common_cause::{CommonCause, MAX_NAMED_HOSTS, merge_hints};
use kopsrun_cluster::kube::{
    KubeClient, Node, NodeCordon, NodeTaint, cordoned_by, kubelet_version, labels, ready, taints,
};
use kopsrun_journal::{RunEnd, RunState, RunSummary};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::sync::Notify;

/// The time limit for reading a worker. A dead worker must not delay the overview: the state of its
/// node says enough.
pub const WORKER_LIMIT: Duration = Duration::from_secs(5);
/// A backup older than this is reported as old.
const MAX_BACKUP_AGE: SignedDuration = SignedDuration::from_hours(26);

pub(super) const NO_CLUSTER: &str = "no cluster yet: the machines are empty";
pub(super) const NO_CLUSTER_HINTS: [&str; 2] = [
    "to create a new cluster: kopsrun apply",
    "to bring a lost cluster back from a backup set instead: kopsrun rebuild SET",
];

#[derive(Serialize, Deserialize)]
pub struct ClusterOverview {
    /// True if the machines are empty: no cluster has been created on them.
    #[serde(skip)]
    pub(super) has_no_cluster: bool,
    pub kubernetes: Option<KubernetesOverview>,
    pub etcd: Option<EtcdStatus>,
    /// The certificate that expires first.
    pub certificate: Option<ExpiringCertificate>,
    /// The number of certificates that expire within 30 days, or have expired.
    pub certificates_soon: usize,
    /// The number of workers whose certificates were not read, because they did not answer or
    /// because the cluster has too many workers.
    #[serde(default)]
    pub workers_not_read: usize,
    /// True if a rotation of the CAs has begun, and is neither committed nor rolled back.
    #[serde(default)]
    pub is_rotating: bool,
    /// True if etcd doesn't say which cluster this is, and this controller hasn't seen it before.
    /// Then `None` in `backup` means that the backups are unknown, not that there are none.
    #[serde(default)]
    pub is_unidentified: bool,
    pub backup: Option<BackupOverview>,
    /// This user's scheduled backups of the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<JobOverview>,
    /// The runs of this controller that are running, or wait for `resume` after a kill or failure.
    pub runs: Vec<RunningOperation>,
    /// Faults, and parts of the cluster that can't be read, one sentence each.
    pub problems: Vec<String>,
    /// Hints for solving the problems.
    #[serde(default)]
    pub advice: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub struct KubernetesOverview {
    pub version: String,
    pub through: Option<String>,
    pub nodes: Vec<NodeLine>,
    /// The scheduler and the controller manager, each if its Lease is no longer renewed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stalled: Vec<String>,
    /// The reason why their Leases can't be read. If it is set, `stalled` has no meaning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leases_unread: Option<String>,
    /// The open client, for pages that read more. A new connection would wait for every
    /// control-plane node that is down.
    #[serde(skip)]
    pub client: Option<KubeClient>,
}

/// One node in the overview.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeLine {
    pub name: String,
    /// The Ready condition: `True`, `False`, or `Unknown` if the kubelet has stopped reporting.
    pub ready: String,
    pub roles: Vec<String>,
    pub version: String,
    pub address: String,
    pub cordoned: Option<NodeCordon>,
    pub taints: Vec<NodeTaint>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ExpiringCertificate {
    pub node: String,
    pub place: String,
    pub days: i64,
}

/// The newest backup set, and the newest verified one.
#[derive(Debug, Serialize, Deserialize)]
pub struct BackupOverview {
    pub newest: String,
    pub taken: Timestamp,
    pub verified: Option<String>,
    pub verified_taken: Option<Timestamp>,
    /// True if no API server has read the Kubernetes objects of the verified set.
    #[serde(default)]
    pub etcd_only: bool,
    /// The recovery time of the last full drill, which may have used an older set.
    #[serde(default)]
    pub recovery: Option<kopsrun_backup::RecoveryTime>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RunningOperation {
    pub id: String,
    pub command: String,
    pub by: String,
    /// True if the run was killed or got stuck, and waits to be resumed.
    pub waits: bool,
}

/// Reads all parts of the overview concurrently. Changes nothing and needs no lock. Skips the
/// workers' certificates in a big cluster.
pub async fn read_cluster(site: &ClusterSite) -> ClusterOverview {
    let workers = groups::plain_workers(site);
    let asked = if workers.len() <= groups::FEW_WORKERS {
        workers.as_slice()
    } else {
        &[]
    };
    let (mut overview, _) = with_certificates(site, asked, WORKER_LIMIT).await;
    overview.workers_not_read += workers.len() - asked.len();
    overview
}

/// Reads the overview like [`read_cluster`], and also returns every certificate that was read.
/// Leaves out the `workers` that take longer than `limit`.
pub async fn with_certificates(
    site: &ClusterSite,
    workers: &[String],
    limit: Duration,
) -> (ClusterOverview, CertificateListing) {
    addresses::observe(site, None).await;
    let limits = ExpiryLimits::warn_within(EXPIRY_WARNING_PERIOD);
    let control_plane_hosts = servers(site);
    let etcd_down = Notify::new();
    let of_etcd = async {
        let (meant, etcd) = read_etcd(site).await;
        if !etcd_hosts(site).is_empty()
            && !etcd
                .as_ref()
                .is_ok_and(|etcd| etcd.view.voters().has_quorum())
        {
            etcd_down.notify_one();
        }
        (meant, etcd)
    };
    let ((meant, etcd), hosts, is_rotating, kubernetes, mut listing, of_workers) = tokio::join!(
        of_etcd,
        RunIdentity::read_from_hosts(site),
        rotation::is_under_way(site),
        read_kubernetes_until(site, &etcd_down),
        list_certs::list(site, &control_plane_hosts, &[], limits),
        list_worker_certificates(site, workers, limit, limits)
    );

    let workers_not_read = workers.len() - of_workers.len();
    listing.certificates.extend(of_workers.concat());
    listing.sort();
    let mut problems = list_certs::describe_unread(&listing.unread);
    let mut advice = listing.advice.clone();

    // A part's error is left out if none of its hosts can be read: that is reported already.
    let is_unread = |host: &str| listing.unread.iter().any(|(name, _)| name == host);
    let mut report = |part: &str, hosts: &[String], why: StepFailure| {
        if hosts.is_empty() || !hosts.iter().all(|host| is_unread(host)) {
            problems.push(format!("{part}: {}", why.message));
            advice.extend(why.hints);
        }
    };
    let kubernetes = kubernetes
        .map_err(|why| report("Kubernetes", &api_hosts(site), why))
        .ok();
    let etcd = etcd
        .map_err(|why| report("etcd", &etcd_hosts(site), why))
        .ok();

    // The disks are checked only if neither etcd nor Kubernetes has answered.
    let has_no_cluster = etcd.is_none()
        && kubernetes.is_none()
        && listing.unread.is_empty()
        && !listing
            .certificates
            .iter()
            .any(CertificateLine::is_relied_on)
        && site.kubeconfig.is_none()
        && !groups::control_plane_hosts(site).is_empty()
        && Box::pin(find_cluster(site)).await == Ok(ClusterPresence::Absent);
    if has_no_cluster {
        // The problems so far are only about etcd and Kubernetes, so they can be replaced.
        problems = vec![NO_CLUSTER.to_owned()];
        advice = NO_CLUSTER_HINTS.map(str::to_owned).into();
    }

    if let Some(kubernetes) = &kubernetes {
        add_kubernetes_problems(kubernetes, &mut problems, &mut advice);
    }
    add_certificate_problems(&listing, is_rotating, &mut problems, &mut advice);
    problems.dedup();
    problems.extend(etcd.iter().flat_map(describe_etcd_problems));
    if etcd
        .as_ref()
        .is_some_and(|etcd| !etcd.view.voters().has_quorum())
    {
        advice.push("recover etcd with the least data loss: kopsrun recover".to_owned());
    }

    let backup = read_newest_backup(site, &meant, &mut problems);
    let jobs = read_scheduled_jobs(site, &mut problems);

    let is_unidentified = matches!(meant, Ok(None));
    let meant = meant.ok().flatten();
    let identity = meant
        .iter()
        .map(|meant| RunIdentity::from_fingerprint(&meant.fingerprint))
        .fold(hosts, RunIdentity::merge);
    let runs = cluster_identity::cluster_runs(site, meant.as_ref(), &identity);

    let soon = |line: &&CertificateLine| line.is_relied_on() && line.state > CertificateState::Fine;
    let overview = ClusterOverview {
        has_no_cluster,
        is_unidentified,
        certificate: find_first_expiring(&listing),
        certificates_soon: listing.certificates.iter().filter(soon).count(),
        workers_not_read,
        is_rotating,
        kubernetes,
        etcd,
        backup,
        jobs,
        runs: latest(&runs).filter_map(open).collect(),
        problems,
        advice: merge_hints(&advice),
    };
    (overview, listing)
}

/// Adds the nodes that are not Ready, and a scheduler or controller manager that has stalled.
fn add_kubernetes_problems(
    kubernetes: &KubernetesOverview,
    problems: &mut Vec<String>,
    advice: &mut Vec<String>,
) {
    problems.extend(describe_unready(&kubernetes.nodes));
    for program in &kubernetes.stalled {
        let failure = controllers::describe_stalled(program);
        problems.push(failure.message);
        advice.extend(failure.hints);
    }
    if let Some(why) = &kubernetes.leases_unread {
        problems.push(format!(
            "it is unknown whether scheduler and controller manager work: {why}"
        ));
        advice.push("kopsrun needs the right to get Leases in kube-system".to_owned());
    }
}

/// Adds the expired client certificates of kubelets, and an unfinished rotation of the CAs.
fn add_certificate_problems(
    listing: &CertificateListing,
    is_rotating: bool,
    problems: &mut Vec<String>,
    advice: &mut Vec<String>,
) {
    for line in listing
        .certificates
        .iter()
        .filter(|line| line.locks_kubelet_out())
    {
        problems.push(format!(
            "the kubelet's client certificate on {} has expired",
            line.node
        ));
        advice.push(renew_kubelet_hint(&line.node));
    }

    if is_rotating {
        problems.push(format!(
            "{}: old credentials may still work",
            rotation::UNDER_WAY
        ));
        advice.push(rotation::FINISH_HINT.to_owned());
    }
}

/// Returns the newest backups of the cluster. Returns `None` if there are none, or if they can't be
/// read, which is added to `problems`.
fn read_newest_backup(
    site: &ClusterSite,
    cluster: &Result<Option<KnownCluster>, StepFailure>,
    problems: &mut Vec<String>,
) -> Option<BackupOverview> {
    let sets = cluster
        .clone()
        .and_then(|cluster| recent_backup::sets(site, cluster.as_ref()));
    match sets {
        Ok(sets) => newest(&sets),
        Err(why) => {
            problems.push(format!("backups: the backup sets can't be read: {why}"));
            None
        }
    }
}

/// Returns the cluster's scheduled backups. A read error and failed jobs are added to `problems`.
fn read_scheduled_jobs(site: &ClusterSite, problems: &mut Vec<String>) -> Vec<JobOverview> {
    let jobs = site.schedules.list_for_cluster(&site.cluster);
    let jobs = jobs.unwrap_or_else(|why| {
        problems.push(format!("backups: the scheduled jobs can't be read: {why}"));
        Vec::new()
    });
    for job in jobs.iter().filter(|job| job.last_error.is_some()) {
        problems.push(format!("schedule: the last run of {} failed", job.name));
    }
    jobs
}

/// Returns the certificate in use that expires first, if any. `listing` must be sorted.
fn find_first_expiring(listing: &CertificateListing) -> Option<ExpiringCertificate> {
    let line = listing
        .certificates
        .iter()
        .find(|line| line.is_relied_on())?;
    Some(ExpiringCertificate {
        node: line.node.clone(),
        place: line.found.place.clone(),
        days: line.days,
    })
}

/// Returns the identity of the cluster and the status of etcd. Both come from one query, so that a
/// dead member is waited for only once.
async fn read_etcd(
    site: &ClusterSite,
) -> (
    Result<Option<KnownCluster>, StepFailure>,
    Result<EtcdStatus, StepFailure>,
) {
    let (opened, remotes) = tokio::join!(status::open_with_status(site), status::remotes(site));
    let meant = match &opened {
        Ok((etcd, status)) if !status.view.stale => {
            cluster_identity::of_live(site, etcd, &status.view)
                .await
                .map(Some)
        }
        _ => cluster_identity::last_seen(site, &cluster_identity::on_disks(&remotes).await),
    };
    (meant, opened.map(|(_, status)| status))
}

/// Returns a list of certificates for each worker that could be read within `limit`.
async fn list_worker_certificates(
    site: &ClusterSite,
    workers: &[String],
    limit: Duration,
    limits: ExpiryLimits,
) -> Vec<Vec<CertificateLine>> {
    let reads: Vec<_> = workers
        .iter()
        .map(|host| {
            let list = list_certs::list(site, std::slice::from_ref(host), &[], limits);
            tokio::time::timeout(limit, list)
        })
        .collect();
    let listings = join_all(reads).await.into_iter().flatten();
    let read =
        listings.filter(|listing| listing.unread.is_empty() || !listing.certificates.is_empty());
    read.map(|listing| listing.certificates).collect()
}

/// Returns the hint for renewing a kubelet's expired certificate. `--within 0` skips certificates
/// that are still valid, so no control-plane component is restarted.
pub(super) fn renew_kubelet_hint(host: &str) -> String {
    format!("renew it: kopsrun certs renew --within 0 --limit {host}")
}

/// Returns the hosts through which the API server is reached. Empty if a kubeconfig is used.
pub(super) fn api_hosts(site: &ClusterSite) -> Vec<String> {
    match site.kubeconfig {
        Some(_) => Vec::new(),
        None => groups::control_plane_hosts(site),
    }
}

/// Reads Kubernetes, but gives up soon after `etcd_down` is notified. Without etcd, API servers
/// accept requests and never answer, and trying each would delay the report for most of a minute.
async fn read_kubernetes_until(
    site: &ClusterSite,
    etcd_down: &Notify,
) -> Result<KubernetesOverview, StepFailure> {
    const GRACE_SECONDS: u64 = 5;
    let given_up = async {
        etcd_down.notified().await;
        tokio::time::sleep(Duration::from_secs(GRACE_SECONDS)).await;
    };
    tokio::select! {
        read = Box::pin(kubernetes(site)) => read,
        () = given_up => Err(StepFailure::new(format!("no answer within {GRACE_SECONDS} s, while etcd is not available"))),
    }
}

async fn kubernetes(site: &ClusterSite) -> Result<KubernetesOverview, StepFailure> {
    let kube: KubeClient = node::open(site).await?;
    let (version, all, stalled) = tokio::join!(
        kube.version(),
        kube.nodes(),
        controllers::find_stalled_now(&kube)
    );
    let version = version?;
    let all = all?;
    // The rest of the overview is useful even without the Leases.
    let leases_unread = stalled.as_ref().err().map(|why| why.message.clone());
    let stalled = stalled.unwrap_or_default();

    let control_plane_hosts = groups::control_plane_hosts(site);
    let members = etcd_hosts(site);
    let is = |node: &Node, host: &str| node::find(site, std::slice::from_ref(node), host).is_some();
    let line = |node: &Node| {
        let mut roles = roles(node);
        let is_control_plane = control_plane_hosts.iter().any(|host| is(node, host));
        if is_control_plane && !roles.iter().any(|r| r == "control-plane" || r == "master") {
            roles.push("control-plane".to_owned());
        }
        let is_member = members.iter().any(|host| is(node, host));
        // The role `etcd` alone would suggest a node that takes no pods.
        if is_member && roles.is_empty() && groups::workers(site).iter().any(|host| is(node, host))
        {
            roles.push("worker".to_owned());
        }
        if is_member && !roles.iter().any(|r| r == "etcd") {
            roles.push("etcd".to_owned());
        }

        NodeLine {
            name: node::name(node).to_owned(),
            ready: ready(node).to_owned(),
            roles,
            version: kubelet_version(node).take_to_show().to_owned(),
            address: node::addresses(node)
                .take_to_show()
                .next()
                .unwrap_or_default()
                .to_owned(),
            cordoned: cordoned_by(node),
            taints: taints(node),
        }
    };

    Ok(KubernetesOverview {
        version,
        through: kube.host(),
        nodes: all.iter().map(line).collect(),
        stalled: stalled.into_iter().map(str::to_owned).collect(),
        leases_unread,
        client: Some(kube),
    })
}

/// Returns the roles from the node's labels, such as `node-role.kubernetes.io/control-plane`.
fn roles(node: &Node) -> Vec<String> {
    labels(node)
        .take_to_show()
        .keys()
        .filter_map(|key| key.strip_prefix("node-role.kubernetes.io/"))
        .map(str::to_owned)
        .collect()
}

/// Returns a line for each node that is not Ready, or one line for many with the same problem.
fn describe_unready(nodes: &[NodeLine]) -> Vec<String> {
    let unready = nodes.iter().filter(|node| node.ready != "True");
    let (not_ready, unknown): (Vec<&NodeLine>, Vec<&NodeLine>) =
        unready.partition(|node| node.ready == "False");
    let describe =
        |nodes: Vec<&NodeLine>, reason: &str, describe_one: fn(&str) -> String| -> Vec<String> {
            if nodes.len() <= MAX_NAMED_HOSTS {
                return nodes.iter().map(|node| describe_one(&node.name)).collect();
            }
            let hosts: Vec<_> = nodes.iter().map(|node| node.name.clone()).collect();
            let reason = reason.to_owned();
            vec![CommonCause { hosts, reason }.to_string()]
        };

    let not_ready = describe(not_ready, "NotReady", |name| format!("{name} is NotReady"));
    let unknown = describe(unknown, "the kubelet has stopped reporting", |name| {
        format!("the kubelet on {name} has stopped reporting")
    });
    [not_ready, unknown].concat()
}

fn describe_etcd_problems(status: &EtcdStatus) -> Vec<String> {
    let has_quorum = status.view.voters().has_quorum();
    let unhealthy = status.view.failed_members();
    let unhealthy =
        unhealthy.map(|seen| format!("etcd member {} is unhealthy", seen.member.label()));
    let lost = (!has_quorum).then(|| "etcd has lost its quorum: no writes are possible".to_owned());
    let alarms = status
        .view
        .alarms
        .iter()
        .map(|a| format!("etcd alarm: {a}"));
    let split = status.split.clone().into_iter();
    split.chain(lost).chain(unhealthy).chain(alarms).collect()
}

/// Summarises `sets`, which are ordered from oldest to newest. Returns `None` if there are none.
fn newest(sets: &[BackupSet]) -> Option<BackupOverview> {
    let newest = sets.last()?;
    let verified = sets
        .iter()
        .rev()
        .find(|set| set.read_verification().is_some());
    Some(BackupOverview {
        newest: newest.manifest.set.clone(),
        taken: newest.manifest.taken,
        verified: verified.map(|set| set.manifest.set.clone()),
        verified_taken: verified.map(|set| set.manifest.taken),
        etcd_only: verified.is_some_and(|set| {
            set.read_verification()
                .is_some_and(|m| set.lacks_api_check(&m))
        }),
        recovery: sets
            .iter()
            .filter_map(|set| set.read_verification()?.recovery)
            .max_by_key(|time| time.at),
    })
}

impl BackupOverview {
    /// Returns true if the newest backup is so old that a nightly backup was missed.
    pub fn is_old(&self, now: Timestamp) -> bool {
        now.duration_since(self.taken) > MAX_BACKUP_AGE
    }
}

/// Keeps only the last of the runs with the same command and options. That run shows the state of
/// the work: if it finished, the earlier runs need no `resume`.
fn latest(runs: &[RunSummary]) -> impl Iterator<Item = &RunSummary> {
    let request = |run: &RunSummary| {
        let mut options = run.meta.options.as_object().cloned().unwrap_or_default();
        options.remove("yes");
        (run.meta.command.clone(), options)
    };
    // A run that was refused has finished nothing.
    let same = move |run: &RunSummary, later: &RunSummary| {
        later.state != RunState::Ended(RunEnd::Refused) && request(run) == request(later)
    };
    let later = move |index: usize, run| runs[index + 1..].iter().any(|other| same(run, other));
    let all = runs.iter().enumerate();
    all.filter(move |(index, run)| !later(*index, run))
        .map(|(_, run)| run)
}

/// Returns the run for the overview, or `None` if it needs no attention.
fn open(run: &RunSummary) -> Option<RunningOperation> {
    let waits = match run.state {
        RunState::Running => false,
        RunState::Killed | RunState::Ended(RunEnd::Stuck) => true,
        RunState::Ended(_) => return None,
    };
    // A killed play or a run that only plans needs no action.
    // A child run is shown and resumed as its parent.
    if waits && (run.meta.is_repeated() || run.meta.only_plans()) || run.meta.parent.is_some() {
        return None;
    }
    Some(RunningOperation {
        id: run.meta.id.clone(),
        command: run.meta.short_line(),
        by: format!("{}@{}", run.meta.user, run.meta.host),
        waits,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_journal::RunMeta;

    /// Returns true if a run that was killed with `--yes` is still listed after a run without it.
    fn is_listed_after(end: RunEnd) -> bool {
        let run = |yes: bool, state| RunSummary {
            meta: RunMeta {
                options: serde_json::json!({ "yes": yes }),
                ..RunMeta::new("patch", &[], Vec::new())
            },
            state,
            last: Timestamp::UNIX_EPOCH,
        };
        let runs = [
            run(true, RunState::Killed),
            run(false, RunState::Ended(end)),
        ];
        latest(&runs).any(|run| run.state == RunState::Killed)
    }

    #[test]
    fn a_killed_run_is_listed_until_another_does_its_work() {
        assert!(!is_listed_after(RunEnd::Done));
        assert!(is_listed_after(RunEnd::Refused));
    }
}
