//! The faults that `status` shows. Each message names its subject itself.

use super::{KubernetesOverview, NodeLine, QUORUM_LOST, api_hosts};
use crate::finding::FindingSeverity::{Bad, Warning};
use crate::finding::{DoctorFinding, FindingCheck};
use kopsrun_cluster::common_cause::{CommonCause, MAX_NAMED_HOSTS};
use kopsrun_facts::certs::list_certs::{self, CertificateListing};
use kopsrun_facts::certs::rotation;
use kopsrun_facts::controllers;
use kopsrun_facts::etcd::status::EtcdStatus;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::etcd_hosts;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_tools::backup::schedule::JobOverview;

pub(crate) const NO_CLUSTER: &str = "no cluster yet: the machines are empty";

pub(crate) fn describe_no_cluster() -> DoctorFinding {
    FindingCheck::Kubernetes
        .on_cluster(Warning, NO_CLUSTER)
        .advise(suggest_command("to create a new cluster", "kopsrun apply"))
        .advise(suggest_command(
            "to bring a lost cluster back from a backup set instead",
            "kopsrun rebuild SET",
        ))
}

/// Returns the hint for renewing a kubelet's expired certificate. `--within 0` skips certificates
/// that are still valid, so no control-plane component is restarted.
pub(crate) fn renew_kubelet_hint(host: &str) -> OperatorHint {
    suggest_command("renew it", "kopsrun certs renew --within 0 --limit").value(&host)
}

/// Returns the servers that can't be read, and the failures of Kubernetes and etcd.
pub(super) fn list_unread_parts(
    site: &ClusterSite,
    listing: &CertificateListing,
    kubernetes: Option<&OperationError>,
    etcd: Option<&OperationError>,
) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    for message in list_certs::describe_unread(&listing.unread) {
        let finding = FindingCheck::Access.on_cluster(Bad, message);
        findings.push(finding.advise_all(listing.advice.clone()));
    }

    let is_unread = |host: &String| listing.unread.iter().any(|(name, _)| name == host);
    for (check, part, hosts, failure) in [
        (
            FindingCheck::Kubernetes,
            "Kubernetes",
            api_hosts(site),
            kubernetes,
        ),
        (FindingCheck::Etcd, "etcd", etcd_hosts(site), etcd),
    ] {
        // A part's failure is left out if none of its hosts can be read: that is reported already.
        if let Some(why) = failure
            && (hosts.is_empty() || !hosts.iter().all(is_unread))
        {
            let finding = check.on_cluster(Bad, format!("{part}: {}", why.message));
            findings.push(finding.advise_all(why.hints.clone()));
        }
    }
    findings
}

/// Finds the nodes that are not Ready, and a scheduler or controller manager that has stalled.
pub(super) fn check_kubernetes(kubernetes: &KubernetesOverview) -> Vec<DoctorFinding> {
    let mut findings = check_readiness(&kubernetes.nodes);
    for program in &kubernetes.stalled {
        let failure = controllers::describe_stalled(program);
        findings.push(FindingCheck::Controller.fail_cluster(failure));
    }

    if let Some(why) = &kubernetes.leases_unread {
        let message = format!("it is unknown whether scheduler and controller manager work: {why}");
        let finding = FindingCheck::Controller.on_cluster(Warning, message);
        findings.push(finding.advise("kopsrun needs the right to get Leases in kube-system"));
    }
    findings
}

pub(super) fn describe_unready_api_server(host: &str, why: &str) -> DoctorFinding {
    let why = why.replace('\n', " ");
    FindingCheck::Api
        .on_host(
            host,
            Bad,
            format!("the API server on {host} isn't ready: {why}"),
        )
        .advise(
            "read its log on the host: journalctl -u kube-apiserver; for a static pod: crictl logs",
        )
}

/// Returns a finding for each node that is not Ready, or one for many with the same problem.
fn check_readiness(nodes: &[NodeLine]) -> Vec<DoctorFinding> {
    let unready = nodes.iter().filter(|node| node.ready != "True");
    let (not_ready, unknown): (Vec<&NodeLine>, Vec<&NodeLine>) =
        unready.partition(|node| node.ready == "False");

    let not_ready = describe_nodes(&not_ready, "NotReady", |name| format!("{name} is NotReady"));
    let unknown = describe_nodes(&unknown, "the kubelet has stopped reporting", |name| {
        format!("the kubelet on {name} has stopped reporting")
    });
    [not_ready, unknown].concat()
}

fn describe_nodes(
    nodes: &[&NodeLine],
    reason: &str,
    describe_one: fn(&str) -> String,
) -> Vec<DoctorFinding> {
    let names = nodes.iter().map(|node| &node.name);
    if nodes.len() <= MAX_NAMED_HOSTS {
        let describe = |name: &String| FindingCheck::Node.on_host(name, Bad, describe_one(name));
        return names.map(describe).collect();
    }

    let cause = CommonCause {
        hosts: names.cloned().collect(),
        reason: reason.to_owned(),
    };
    vec![FindingCheck::Node.on_cluster(Bad, cause.to_string())]
}

/// Finds the expired client certificates of kubelets, and an unfinished rotation of the CAs.
pub(super) fn check_certificates(
    listing: &CertificateListing,
    is_rotating: bool,
) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    let lines = listing.certificates.iter();
    for line in lines.filter(|line| line.locks_kubelet_out()) {
        let host = &line.node;
        let message = format!("the kubelet's client certificate on {host} has expired");
        let finding = FindingCheck::Certificates.on_host(host, Bad, message);
        findings.push(finding.advise(renew_kubelet_hint(host)));
    }
    // A kubelet may have the same certificate in several files.
    findings.dedup();

    if is_rotating {
        let message = format!("{}: old credentials may still work", rotation::UNDER_WAY);
        let finding = FindingCheck::Certificates.on_cluster(Warning, message);
        findings.push(finding.advise(rotation::advise_finishing()));
    }
    findings
}

pub(super) fn check_etcd(status: &EtcdStatus) -> Vec<DoctorFinding> {
    let describe = |message: String| FindingCheck::Etcd.on_cluster(Bad, message);
    let view = &status.view;

    let mut findings: Vec<_> = status.split.iter().cloned().map(describe).collect();
    if !view.voters().has_quorum() {
        let lost = describe(QUORUM_LOST.to_owned());
        findings.push(lost.advise(suggest_command(
            "recover etcd with the least data loss",
            "kopsrun recover",
        )));
    }
    for seen in view.failed_members() {
        let member = seen.member.label();
        findings.push(describe(format!("etcd member {member} is unhealthy")));
    }
    for alarm in &view.alarms {
        findings.push(describe(format!("etcd alarm: {alarm}")));
    }
    findings
}

pub(super) fn describe_lost_data(loss: &str) -> DoctorFinding {
    let advice = suggest_command(
        "see how to get the newer data back",
        "kopsrun recover --plan",
    );
    let finding = FindingCheck::Etcd.on_cluster(Bad, format!("etcd: {loss}"));
    finding.advise(advice)
}

/// `unreadable` says which of the backup sets and the scheduled jobs can't be read.
pub(super) fn check_backups(unreadable: &[String], jobs: &[JobOverview]) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    for why in unreadable {
        findings.push(FindingCheck::Backup.on_cluster(Bad, format!("backups: {why}")));
    }
    for job in jobs.iter().filter(|job| job.last_error.is_some()) {
        let message = format!("schedule: the last run of {} failed", job.name);
        findings.push(FindingCheck::Schedule.on_cluster(Bad, message));
    }
    findings
}
