//! Checks of the cluster as a whole: etcd, Kubernetes, certificates, backups and unfinished runs.

use super::{CLUSTER, DoctorFinding, FindingState, without_host};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::groups::etcd_hosts;
use crate::facts::certs::list_certs::EXPIRY_WARNING_PERIOD;
use crate::facts::certs::list_certs::{
    CertificateLine, CertificateListing, CertificateState as Ending,
};
use crate::facts::etcd::host_members::find_member_host;
use crate::facts::etcd::status::{EtcdStatus, SPLIT_ADVICE};
use crate::facts::node;
use crate::ops::upgrade::is_supported_skew;
use crate::reports::cluster_status::{
    BackupOverview, ClusterOverview, KubernetesOverview, NO_CLUSTER, api_hosts, renew_kubelet_hint,
};
use crate::tools::backup::schedule::JobOverview;
use crate::wording::count_of;
use jiff::Timestamp;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::{MemberHealth, ObservedMember};
use std::collections::{BTreeMap, BTreeSet};

const RECOVER: &str = "recover with the least data loss: kopsrun recover";

fn of_all(what: &'static str, state: FindingState, message: impl Into<String>) -> DoctorFinding {
    DoctorFinding::new(CLUSTER, what, state, message)
}

/// Turns the overview into findings. `entered` returns true for hosts on which tasks run as root;
/// the problems of the other hosts are reported already.
pub(super) fn check_cluster(
    site: &ClusterSite,
    overview: &ClusterOverview,
    certificates: &CertificateListing,
    entered: impl Fn(&str) -> bool,
) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    let is_cut_off = |hosts: Vec<String>| !hosts.is_empty() && !hosts.iter().any(|h| entered(h));
    let mut unchecked = Vec::new();
    match &overview.etcd {
        Some(etcd) => findings.extend(members(site, etcd, &entered)),
        None if is_cut_off(etcd_hosts(site)) => unchecked.push("etcd"),
        None if !etcd_hosts(site).is_empty() => findings.push(
            of_all(
                "etcd",
                FindingState::Bad,
                unavailable_reason(overview, "etcd"),
            )
            .advise(RECOVER),
        ),
        None => findings.push(
            of_all(
                "etcd",
                FindingState::Warning,
                "the inventory has no host in the group etcd",
            )
            .advise("add the etcd hosts to that group, as in kubespray: otherwise kopsrun can't check etcd"),
        ),
    }

    match &overview.kubernetes {
        Some(kubernetes) => findings.extend(nodes_of(site, kubernetes, certificates)),
        None if is_cut_off(api_hosts(site)) => unchecked.push("Kubernetes"),
        None if !groups::control_plane_hosts(site).is_empty() || site.kubeconfig.is_some() => findings.push(
            of_all(
                "kubernetes",
                FindingState::Bad,
                unavailable_reason(overview, "Kubernetes"),
            )
            .advise("check that an API server is running: journalctl -u kube-apiserver (for a static pod: crictl logs)"),
        ),
        None => findings.push(
            of_all(
                "kubernetes",
                FindingState::Warning,
                "the inventory has no host in the group kube_control_plane",
            )
            .advise("add the control-plane nodes to that group, as in kubespray, or specify a kubeconfig: --kubeconfig FILE"),
        ),
    }

    if overview.is_unidentified {
        findings.push(
            of_all(
                "backup",
                FindingState::Warning,
                "not checked: without etcd, it is unknown which sets are of this cluster",
            )
            .advise("see the sets of all clusters: kopsrun backup list"),
        );
    }
    if !unchecked.is_empty() {
        let message = format!(
            "not checked, because no host is usable: {}",
            unchecked.join(", ")
        );
        findings.push(of_all("access", FindingState::Warning, message));
    }

    findings.extend(expiry_findings(certificates));
    for (host, why) in certificates.unread.iter().filter(|(host, _)| entered(host)) {
        findings.push(
            DoctorFinding::new(
                host,
                "certificates",
                FindingState::Warning,
                format!(
                    "the certificates can't be read: {}",
                    without_host(host, why)
                ),
            )
            .advise("see the details: kopsrun certs list"),
        );
    }

    findings.extend(find_unreadable_backups(overview).or_else(|| {
        let newest = overview.backup.as_ref();
        let job = overview.jobs.first();
        (!overview.is_unidentified).then(|| backup(newest, job, Timestamp::now()))
    }));
    findings.extend(overview.jobs.iter().map(|job| {
        match job.last_error {
            None if !job.missing_hosts.is_empty() => {
                of_all("schedule", FindingState::Warning, job.describe())
                    .advise("repair or replace those hosts, or remove them from the inventory")
            }
            None => of_all("schedule", FindingState::Fine, job.describe()),
            Some(_) => of_all("schedule", FindingState::Bad, job.describe()).advise(run_job(job)),
        }
    }));

    findings.extend(overview.runs.iter().filter(|run| run.waits).map(|run| {
        let message = format!("kopsrun {} was started and has not finished", run.command);
        of_all("runs", FindingState::Warning, message)
            .advise(format!("resume it: kopsrun resume {}", run.id))
    }));
    findings
}

/// Returns a finding if the backup sets or scheduled jobs can't be read. They are stored on the
/// controller, so they matter even without a cluster.
pub(super) fn find_unreadable_backups(overview: &ClusterOverview) -> Option<DoctorFinding> {
    let finding = of_all("backup", FindingState::Bad, problem(overview, "backups")?);
    Some(finding.advise(
        "check that file or directory on the controller: its owner, permissions and content",
    ))
}

/// Returns a finding if the controller has damaged backup sets. It is only a warning, because the
/// cluster of such a set is unknown.
pub(super) fn find_damaged_sets(site: &ClusterSite) -> Option<DoctorFinding> {
    let damaged = kopsrun_backup::list(&site.backups).ok()?.damaged;
    let (first, _) = damaged.first()?;
    let message = format!(
        "{} on the controller can't be restored, such as {first}",
        count_of(damaged.len(), "backup set")
    );
    Some(of_all("backup", FindingState::Warning, message).advise("see why: kopsrun backup list"))
}

/// Returns the text of the first problem that begins with `what` and a colon, without that prefix.
fn problem<'a>(overview: &'a ClusterOverview, what: &str) -> Option<&'a str> {
    let mut problems = overview.problems.iter();
    problems.find_map(|problem| problem.strip_prefix(what)?.strip_prefix(": "))
}

/// Returns the reason why the part `what` of the cluster couldn't be checked.
fn unavailable_reason(overview: &ClusterOverview, what: &str) -> String {
    if overview.has_no_cluster {
        return NO_CLUSTER.to_owned();
    }
    let why = problem(overview, what).unwrap_or("it can't be checked");
    why.trim().replace('\n', " ")
}

fn members(
    site: &ClusterSite,
    etcd: &EtcdStatus,
    entered: impl Fn(&str) -> bool,
) -> Vec<DoctorFinding> {
    let view = &etcd.view;
    let voters = view.voters();
    // If the cluster is split, advice for one side would harm the other.
    if let Some(split) = &etcd.split {
        return vec![of_all("etcd", FindingState::Bad, split.clone()).advise(SPLIT_ADVICE)];
    }

    let mut findings = Vec::new();
    for seen in view.failed_members() {
        let label = seen.member.label();
        let host = find_member_host(site, view, seen.member.id);
        let start = format!(
            "start it on its host: systemctl restart etcd; if its machine or data is lost: kopsrun replace-node {}",
            host.as_deref().unwrap_or("NODE")
        );
        let (message, advice) = match &seen.health {
            MemberHealth::Sick { .. } | MemberHealth::Unstarted if seen.member.learner => (
                "is a learner that doesn't answer".to_owned(),
                format!(
                    "if nobody is working on it: kopsrun etcd remove {:x}",
                    seen.member.id
                ),
            ),
            MemberHealth::Sick { reason } => (format!("is unhealthy: {reason}"), start),
            MemberHealth::Unstarted => ("has never started".to_owned(), start),
            MemberHealth::Learning | MemberHealth::Healthy { .. } => (
                "is a learner that was never promoted to a voter".to_owned(),
                format!("if nobody is working on it: kopsrun etcd promote {label}"),
            ),
        };
        let message = format!("etcd member {label} {message}");
        // Without quorum or with an alarm, repairing one member doesn't help.
        let is_alone = voters.has_quorum() && view.alarms.is_empty();
        let advice = if is_alone { &advice } else { RECOVER };
        findings.push(of_all("etcd", FindingState::Bad, message).advise(advice));
    }

    if !voters.has_quorum() {
        let message = format!(
            "QUORUM IS LOST: {} of {} voters are healthy, {} are needed",
            voters.healthy,
            voters.total,
            voters.quorum()
        );
        findings.push(of_all("etcd", FindingState::Bad, message).advise(RECOVER));
    } else if voters.total < 3 {
        let message = format!(
            "with {}, etcd tolerates no failure",
            count_of(voters.total, "voter")
        );
        findings.push(
            of_all("etcd", FindingState::Warning, message)
                .advise("3 voters tolerate one failure: kopsrun add-node NODE"),
        );
    } else if voters.total.is_multiple_of(2) {
        let all = voters.total;
        let fewer = all - 1;
        let message = format!("{all} voters tolerate no more failures than {fewer}");
        findings.push(
            of_all("etcd", FindingState::Warning, message)
                .advise("add or remove a member to get an odd number"),
        );
    }

    let reclaim = if view.members.iter().all(ObservedMember::healthy) {
        "free up space: kopsrun etcd reclaim"
    } else {
        RECOVER
    };
    for alarm in &view.alarms {
        findings.push(
            of_all("etcd", FindingState::Bad, format!("alarm: {alarm}")).advise(
                if alarm.starts_with("NOSPACE") {
                    reclaim
                } else {
                    RECOVER
                },
            ),
        );
    }

    let largest = view.largest_database();
    if let Some(size) = largest.filter(|size| *size > etcd.quota / 4 * 3) {
        let message = format!(
            "the database size is {} MiB: etcd refuses writes at its quota of {} MiB",
            size >> 20,
            etcd.quota >> 20
        );
        findings.push(of_all("etcd", FindingState::Warning, message).advise(reclaim));
    }

    for (host, why) in etcd.closed.iter().filter(|(host, _)| entered(host)) {
        let message = format!("no access to etcd: {}", without_host(host, why));
        let advice = if why.contains("certificate") {
            "check the host's certificates: kopsrun certs check NODE"
        } else {
            "see this host's layout line; if its machine is new: kopsrun replace-node NODE"
        };
        findings.push(DoctorFinding::new(host, "etcd", FindingState::Bad, message).advise(advice));
    }

    if findings.is_empty() {
        let message = format!("{} voters, all healthy", voters.total);
        findings.push(of_all("etcd", FindingState::Fine, message));
    }
    findings
}

fn nodes_of(
    site: &ClusterSite,
    kubernetes: &KubernetesOverview,
    certificates: &CertificateListing,
) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    let server = ReleaseVersion::parse(&kubernetes.version);
    let hosts = site.inventory.hosts();
    let addresses: BTreeMap<_, _> = hosts
        .iter()
        .map(|host| (&**host, node::address(site, host)))
        .collect();
    let by_address: BTreeMap<_, _> = addresses
        .iter()
        .rev()
        .filter_map(|(host, at)| Some((at.as_ref()?, *host)))
        .collect();
    let lines = certificates.certificates.iter();
    let locked_out = lines.filter(|line| line.locks_kubelet_out());
    let locked_out: BTreeSet<_> = locked_out.map(|line| line.node.as_str()).collect();

    for node in &kubernetes.nodes {
        // The commands in the advice need the node's name in the inventory.
        let name = match by_address.get(&node.address) {
            Some(host) if !addresses.contains_key(node.name.as_str()) => *host,
            _ => node.name.as_str(),
        };
        let finding = |state, message: String| DoctorFinding::new(name, "node", state, message);
        match node.ready.as_str() {
            "True" => {}
            _ if locked_out.contains(name) => findings.push(
                finding(FindingState::Bad, "the kubelet has stopped reporting: its client certificate has expired".to_owned())
                    .advise(renew_kubelet_hint(name)),
            ),
            "False" => findings.push(
                finding(FindingState::Bad, "the node is NotReady".to_owned())
                    .advise(format!("see why: kubectl describe node {}", node.name)),
            ),
            _ => findings.push(
                finding(FindingState::Bad, "the kubelet has stopped reporting".to_owned()).advise(format!(
                    "on the node: systemctl restart kubelet; if the machine is lost: kopsrun replace-node {name}"
                )),
            ),
        }

        if let Some(cordon) = &node.cordoned {
            findings.push(
                finding(
                    FindingState::Warning,
                    format!("unschedulable: cordoned by {}", cordon.by),
                )
                .advise(format!(
                    "when the maintenance is finished: kopsrun node uncordon {name}"
                )),
            );
        }

        let kubelet = ReleaseVersion::parse(&node.version);
        if let (Some(kubelet), Some(server)) = (kubelet, server)
            && !is_supported_skew(kubelet, server)
        {
            let message =
                format!("unsupported version skew: kubelet v{kubelet}, API server v{server}");
            let to = if kubelet > server {
                format!("upgrade the control plane first: kopsrun upgrade --to v{kubelet}")
            } else {
                format!("kopsrun upgrade --to v{server} --limit {name}")
            };
            findings.push(finding(FindingState::Bad, message).advise(to));
        }
    }

    let node_names: BTreeSet<_> = kubernetes.nodes.iter().map(|node| &node.name).collect();
    let node_addresses: BTreeSet<_> = kubernetes.nodes.iter().map(|node| &node.address).collect();
    for host in groups::workers(site) {
        let address = addresses.get(host.as_str()).and_then(Option::as_ref);
        if !node_names.contains(&host) && !address.is_some_and(|at| node_addresses.contains(at)) {
            findings.push(
                DoctorFinding::new(
                    &host,
                    "node",
                    FindingState::Warning,
                    "the host is not a node of the cluster",
                )
                .advise(format!(
                    "remove it from the inventory, or add it to the cluster: kopsrun add-node {host}"
                )),
            );
        }
    }

    if findings.is_empty() {
        let message = format!("{}, all Ready", count_of(kubernetes.nodes.len(), "node"));
        findings.push(of_all("kubernetes", FindingState::Fine, message));
    }
    findings
}

/// Returns at most one finding for each host, because one renewal fixes all of its certificates.
fn expiry_findings(certificates: &CertificateListing) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    let mut hosts: Vec<&str> = Vec::new();
    let bad = |line: &&CertificateLine| {
        line.is_relied_on() && (line.state > Ending::Fine || !line.problems.is_empty())
    };
    for line in certificates.certificates.iter().filter(bad) {
        if hosts.contains(&line.node.as_str()) {
            continue;
        }
        hosts.push(&line.node);

        let place = &line.found.place;
        let (state, message) = match (line.state, line.problems.first()) {
            (Ending::Expired, _) => (FindingState::Bad, format!("{place} has expired")),
            (Ending::Fine, Some(problem)) => (FindingState::Warning, format!("{place}: {problem}")),
            _ => (
                FindingState::Warning,
                format!("{place} expires in {}", count_of(line.days, "day")),
            ),
        };
        findings.push(
            DoctorFinding::new(&line.node, "certificates", state, message).advise(
                "list all certificates: kopsrun certs list; renew them: kopsrun certs renew",
            ),
        );
    }

    if findings.is_empty() && !certificates.certificates.is_empty() {
        let message = format!(
            "none expires within {} days",
            EXPIRY_WARNING_PERIOD.as_hours() / 24
        );
        findings.push(of_all("certificates", FindingState::Fine, message));
    }
    findings
}

fn run_job(job: &JobOverview) -> String {
    format!(
        "run the job and see its output: kopsrun backup schedule run {}",
        job.name
    )
}

fn backup(
    backup: Option<&BackupOverview>,
    job: Option<&JobOverview>,
    now: Timestamp,
) -> DoctorFinding {
    let advice = |without_job: &str| job.map_or_else(|| without_job.to_owned(), run_job);
    let Some(backup) = backup else {
        return of_all("backup", FindingState::Bad, "no backup on this controller")
            .advise(advice("take one: kopsrun backup create; every night: kopsrun backup schedule add etcd-backup --every 1d --drill"));
    };

    let days = now.duration_since(backup.taken).as_hours() / 24;
    if backup.is_old(now) {
        return of_all(
            "backup",
            FindingState::Warning,
            format!("the newest backup is {} old", count_of(days, "day")),
        )
        .advise(advice(
            "take one every night: kopsrun backup schedule add etcd-backup --every 1d --drill",
        ));
    }

    match &backup.verified {
        Some(_) => of_all(
            "backup",
            FindingState::Fine,
            "a recent backup and a verified backup exist",
        ),
        None => of_all(
            "backup",
            FindingState::Warning,
            "no backup has been verified",
        )
        .advise("verify the newest with a restore drill: kopsrun backup drill"),
    }
}
