//! Checks of the cluster as a whole: etcd, Kubernetes, certificates, backups and unfinished runs.

use super::FindingSeverity::{Bad, Fine, Warning};
use super::etcd::advise_recovery;
use super::workloads::list_unlisted;
use super::{ClusterCheckup, DoctorFinding, FindingCheck};
use crate::cluster_status::overview::{find_older_data, list_unreadable_backups};
use crate::cluster_status::problems::{NO_CLUSTER, renew_kubelet_hint};
use crate::cluster_status::{BackupOverview, KubernetesOverview, api_hosts};
use crate::finding::{join_lines, without_host};
use jiff::Timestamp;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::certs::list_certs::{
    CertificateLine, CertificateListing, CertificateState as Ending, EXPIRY_WARNING_PERIOD,
};
use kopsrun_facts::node;
use kopsrun_operations::upgrade::is_supported_skew;
use kopsrun_state::{PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::{OperatorHint, quote_value, suggest_command};
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_tools::backup::schedule::JobOverview;
use std::collections::{BTreeMap, BTreeSet};

/// Reports a part of the cluster that is not checked, because the inventory lacks its `group`.
/// `hosts` run that part.
fn describe_missing_group(check: FindingCheck, group: &str, hosts: &[String]) -> DoctorFinding {
    let message = format!(
        "not checked: the inventory has no host in the group {group}, although it runs on {}",
        list_some(hosts)
    );
    let entries: Vec<_> = hosts.iter().map(|host| format!("{host}: {{}}")).collect();
    check.on_cluster(Bad, message).advise(format!(
        "in an INI inventory, list these hosts under [{group}]; in YAML, add this line: {group}: {{hosts: {{{}}}}}",
        entries.join(", ")
    ))
}

impl ClusterCheckup<'_> {
    pub(super) fn check_cluster(&self) -> PlanResult<Vec<DoctorFinding>> {
        let checks = collect_all([
            self.check_etcd(),
            self.check_kubernetes(),
            Ok(self.list_unchecked().into_iter().collect()),
            Ok(self.check_certificates()),
            self.check_backups(),
            Ok(self.check_jobs()),
            Ok(self.check_runs()),
        ]);
        Ok(checks?.concat())
    }

    /// Returns true if there are `hosts`, but tasks run as root on none of them.
    fn is_cut_off(&self, hosts: &[String]) -> bool {
        !hosts.is_empty() && !hosts.iter().any(|host| self.hosts.has_root(host))
    }

    /// Returns why the overview lacks a part, given the fact of which that part is made.
    fn explain_missing<T>(&self, fact: PlanResult<T>) -> PlanResult<String> {
        Ok(match fact.attempt()? {
            _ if self.overview.has_no_cluster => NO_CLUSTER.to_owned(),
            Err(why) => join_lines(&why.message),
            Ok(_) => "it can't be checked".to_owned(),
        })
    }

    fn check_etcd(&self) -> PlanResult<Vec<DoctorFinding>> {
        let hosts = groups::etcd_hosts(self.site);
        let finding = match &self.overview.etcd {
            Some(etcd) => return self.check_members(etcd),
            None if self.is_cut_off(&hosts) => return Ok(Vec::new()),
            None if hosts.is_empty() && !self.hosts.with_etcd.is_empty() => {
                describe_missing_group(FindingCheck::Etcd, groups::ETCD, &self.hosts.with_etcd)
            }
            None if hosts.is_empty() => FindingCheck::Etcd
                .on_cluster(Warning, "the inventory has no host in the group etcd")
                .advise("add the etcd hosts to that group, as in kubespray: otherwise kopsrun can't check etcd"),
            None => FindingCheck::Etcd
                .on_cluster(Bad, self.explain_missing(self.state.etcd_status())?)
                .advise(advise_recovery()),
        };
        Ok(vec![finding])
    }

    fn check_kubernetes(&self) -> PlanResult<Vec<DoctorFinding>> {
        let site = self.site;
        let hosts = api_hosts(site);
        let finding = match &self.overview.kubernetes {
            Some(kubernetes) => {
                let unlisted = list_unlisted(site, self.state.nodes()?, self.state);
                let unlisted: BTreeSet<&str> = unlisted.into_iter().map(node::name).collect();
                return Ok(check_nodes(site, kubernetes, &self.certificates, &unlisted));
            }
            None if self.is_cut_off(&hosts) => return Ok(Vec::new()),
            None if groups::control_plane_hosts(site).is_empty() && !self.hosts.with_api_server.is_empty() => {
                let group = groups::CONTROL_PLANE[0];
                describe_missing_group(FindingCheck::Kubernetes, group, &self.hosts.with_api_server)
            }
            None if hosts.is_empty() && site.kubeconfig.is_none() => FindingCheck::Kubernetes
                .on_cluster(Warning, "the inventory has no host in the group kube_control_plane")
                .advise("add the control-plane nodes to that group, as in kubespray, or specify a kubeconfig: --kubeconfig FILE"),
            None => {
                let nodes = self.state.answering_server().and(self.state.nodes());
                FindingCheck::Kubernetes
                    .on_cluster(Bad, self.explain_missing(nodes)?)
                    .advise("check that an API server is running: journalctl -u kube-apiserver (for a static pod: crictl logs)")
            }
        };
        Ok(vec![finding])
    }

    /// Returns a finding if etcd or Kubernetes has no usable host. Each host's reason is reported
    /// already.
    fn list_unchecked(&self) -> Option<DoctorFinding> {
        let mut unchecked = Vec::new();
        if self.overview.etcd.is_none() && self.is_cut_off(&groups::etcd_hosts(self.site)) {
            unchecked.push("etcd");
        }
        if self.overview.kubernetes.is_none() && self.is_cut_off(&api_hosts(self.site)) {
            unchecked.push("Kubernetes");
        }

        (!unchecked.is_empty()).then(|| {
            let parts = unchecked.join(", ");
            let message = format!("not checked, because no host is usable: {parts}");
            FindingCheck::Access.on_cluster(Warning, message)
        })
    }

    fn check_certificates(&self) -> Vec<DoctorFinding> {
        let mut findings = check_expiry(&self.certificates);
        let of_workers = &self.overview.unread_workers;
        let unread = self.certificates.unread.iter().chain(of_workers);
        for (host, why) in unread.filter(|(host, _)| self.hosts.has_root(host)) {
            let why = without_host(host, why);
            let message = format!("the certificates can't be read: {why}");
            let finding = FindingCheck::Certificates.on_host(host, Warning, message);
            findings.push(finding.advise(suggest_command("see the details", "kopsrun certs list")));
        }
        findings
    }

    fn check_backups(&self) -> PlanResult<Vec<DoctorFinding>> {
        let overview = &self.overview;
        let mut findings: Vec<_> = self.find_unreadable_backups()?.into_iter().collect();
        if overview.is_unidentified {
            let message = "not checked: without etcd, it is unknown which sets are of this cluster";
            let finding = FindingCheck::Backup.on_cluster(Warning, message);
            findings.push(finding.advise(suggest_command(
                "see the sets of all clusters",
                "kopsrun backup list",
            )));
        } else if findings.is_empty()
            && (overview.backup.is_some() || overview.unread_stores.is_empty())
        {
            let newest = overview.backup.as_ref();
            findings.push(check_backup_age(
                newest,
                overview.jobs.first(),
                self.state.now(),
            ));
        }

        let has_stores = self
            .state
            .newest_sets()
            .attempt()?
            .map(|sets| sets.has_stores);
        if overview.backup.is_some() && overview.unread_stores.is_empty() && has_stores == Ok(false)
        {
            let message = "all backup sets are on the controller, and would be lost with it";
            let finding = FindingCheck::Backup.on_cluster(Warning, message);
            findings.push(finding.advise("name a store in the inventory variable kopsrun_stores"));
        }

        findings.extend(find_older_data(self.state)?);
        let severity = if overview.backup.is_some() {
            Warning
        } else {
            Bad
        };
        findings.extend(overview.unread_stores.iter().map(|why| {
            let finding = FindingCheck::Backup.on_cluster(severity, why);
            finding.advise(suggest_command("see the details", "kopsrun backup list"))
        }));
        Ok(findings)
    }

    /// Returns a finding if the backup sets or scheduled jobs can't be read. They are stored on the
    /// controller, so they matter even without a cluster.
    pub(super) fn find_unreadable_backups(&self) -> PlanResult<Option<DoctorFinding>> {
        let unreadable = list_unreadable_backups(self.state)?;
        Ok(unreadable.first().map(|why| {
            FindingCheck::Backup.on_cluster(Bad, why).advise(
                "check that file or directory on the controller: its owner, permissions and content",
            )
        }))
    }

    /// Finds damaged backup sets on the controller. That is only a warning, because the cluster of
    /// such a set is unknown.
    pub(super) fn check_damaged_sets(&self) -> PlanResult<Vec<DoctorFinding>> {
        // A directory that can't be listed has a finding of its own.
        let Ok(catalog) = self.state.controller_sets().attempt()? else {
            return Ok(Vec::new());
        };
        let finding = catalog.damaged.first().map(|first| {
            let sets = count_of(catalog.damaged.len(), "backup set");
            let message = format!("{sets} on the controller can't be restored, such as {first}");
            let finding = FindingCheck::Backup.on_cluster(Warning, message);
            finding.advise(suggest_command("see why", "kopsrun backup list"))
        });
        Ok(finding.into_iter().collect())
    }

    fn check_jobs(&self) -> Vec<DoctorFinding> {
        let findings = self.overview.jobs.iter().map(|job| {
            let finding = |severity| FindingCheck::Schedule.on_cluster(severity, job.describe());
            match job.last_error {
                Some(_) => finding(Bad).advise(run_job(job)),
                None if job.missing_hosts.is_empty() => finding(Fine),
                None => finding(Warning)
                    .advise("repair or replace those hosts, or remove them from the inventory"),
            }
        });
        findings.collect()
    }

    fn check_runs(&self) -> Vec<DoctorFinding> {
        let waiting = self.overview.runs.iter().filter(|run| run.waits);
        let findings = waiting.map(|run| {
            let message = format!("kopsrun {} was started and has not finished", run.command);
            FindingCheck::Runs
                .on_cluster(Warning, message)
                .advise(suggest_command("resume it", "kopsrun resume").value(&run.id))
        });

        let remote = self.overview.remote_runs.iter().filter(|run| run.waits);
        let remote = remote.map(|run| {
            let message = format!(
                "{} started kopsrun {}, and it has not finished",
                run.by, run.command
            );
            let dismiss = "to finish it, run the same command; or dismiss it";
            FindingCheck::Runs
                .on_cluster(Warning, message)
                .advise(suggest_command(dismiss, "kopsrun runs dismiss").value(&run.id))
        });
        findings.chain(remote).collect()
    }
}

fn check_nodes(
    site: &ClusterSite,
    kubernetes: &KubernetesOverview,
    certificates: &CertificateListing,
    unlisted: &BTreeSet<&str>,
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
        let finding =
            |severity, message: String| FindingCheck::Node.on_host(name, severity, message);
        match node.ready.as_str() {
            "True" => {}
            _ if locked_out.contains(name) => findings.push(
                finding(
                    Bad,
                    "the kubelet has stopped reporting: its client certificate has expired"
                        .to_owned(),
                )
                .advise(renew_kubelet_hint(name)),
            ),
            "False" => findings.push(finding(Bad, "the node is NotReady".to_owned()).advise(
                format!("see why: kubectl describe node {}", quote_value(&node.name)),
            )),
            _ => findings.push(describe_silent_node(
                name,
                !unlisted.contains(node.name.as_str()),
            )),
        }

        if let Some(cordon) = &node.cordoned {
            findings.push(
                finding(Warning, format!("unschedulable: cordoned by {}", cordon.by)).advise(
                    suggest_command("when the maintenance is finished", "kopsrun node uncordon")
                        .value(&name),
                ),
            );
        }

        let kubelet = ReleaseVersion::parse(&node.version);
        if let (Some(kubelet), Some(server)) = (kubelet, server)
            && !is_supported_skew(kubelet, server)
        {
            let message =
                format!("unsupported version skew: kubelet v{kubelet}, API server v{server}");
            let to = if kubelet > server {
                suggest_command("upgrade the control plane first", "kopsrun upgrade --to")
                    .value(&format!("v{kubelet}"))
            } else {
                suggest_command("", "kopsrun upgrade --to")
                    .value(&format!("v{server}"))
                    .words("--limit")
                    .value(&name)
            };
            findings.push(finding(Bad, message).advise(to));
        }
    }

    let node_names: BTreeSet<_> = kubernetes.nodes.iter().map(|node| &node.name).collect();
    let node_addresses: BTreeSet<_> = kubernetes.nodes.iter().map(|node| &node.address).collect();
    for host in groups::workers(site) {
        let address = addresses.get(host.as_str()).and_then(Option::as_ref);
        if !node_names.contains(&host) && !address.is_some_and(|at| node_addresses.contains(at)) {
            findings.push(
                FindingCheck::Node
                    .on_host(&host, Warning, "the host is not a node of the cluster")
                    .advise(
                        suggest_command(
                            "remove it from the inventory, or add it to the cluster",
                            "kopsrun add-node",
                        )
                        .value(&host),
                    ),
            );
        }
    }

    if findings.is_empty() {
        let message = format!("{}, all Ready", count_of(kubernetes.nodes.len(), "node"));
        findings.push(FindingCheck::Kubernetes.on_cluster(Fine, message));
    }
    findings
}

/// Returns the finding for a node whose kubelet doesn't report. Only a host of the inventory can be
/// replaced.
fn describe_silent_node(name: &str, is_listed: bool) -> DoctorFinding {
    let mut message = "the kubelet has stopped reporting".to_owned();
    let advice = if is_listed {
        suggest_command(
            "on the node: systemctl restart kubelet; if the machine is lost",
            "kopsrun replace-node",
        )
    } else {
        message.push_str(", and the node is not in the inventory");
        suggest_command("if its machine is gone", "kopsrun remove-node")
    };
    let finding = FindingCheck::Node.on_host(name, Bad, message);
    finding.advise(advice.value(name))
}

/// Returns at most one finding for each host, because one renewal fixes all of its certificates.
fn check_expiry(certificates: &CertificateListing) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    let mut hosts = BTreeSet::new();
    let bad = |line: &&CertificateLine| {
        line.is_relied_on() && (line.state > Ending::Fine || !line.problems.is_empty())
    };
    for line in certificates.certificates.iter().filter(bad) {
        if !hosts.insert(&line.node) {
            continue;
        }

        let place = &line.found.place;
        let (severity, message) = match (line.state, line.problems.first()) {
            (Ending::Expired, _) => (Bad, format!("{place} has expired")),
            (Ending::Fine, Some(problem)) => (Warning, format!("{place}: {problem}")),
            _ => (
                Warning,
                format!("{place} expires in {}", count_of(line.days, "day")),
            ),
        };
        findings.push(
            FindingCheck::Certificates
                .on_host(&line.node, severity, message)
                .advise(
                    suggest_command("list all certificates", "kopsrun certs list")
                        .followed_by(suggest_command("renew them", "kopsrun certs renew")),
                ),
        );
    }

    if findings.is_empty() && !certificates.certificates.is_empty() {
        let message = format!(
            "none expires within {} days",
            EXPIRY_WARNING_PERIOD.as_hours() / 24
        );
        findings.push(FindingCheck::Certificates.on_cluster(Fine, message));
    }
    findings
}

fn run_job(job: &JobOverview) -> OperatorHint {
    suggest_command(
        "run the job and see its output",
        "kopsrun backup schedule run",
    )
    .value(&job.name)
}

fn check_backup_age(
    backup: Option<&BackupOverview>,
    job: Option<&JobOverview>,
    now: Timestamp,
) -> DoctorFinding {
    let advice = |without_job: OperatorHint| job.map_or(without_job, run_job);
    let Some(backup) = backup else {
        return FindingCheck::Backup
            .on_cluster(Bad, "no backup on this controller or in a store")
            .advise(advice(
                suggest_command("take one", "kopsrun backup create").followed_by(suggest_command(
                    "every night",
                    "kopsrun backup schedule add etcd-backup --every 1d --drill",
                )),
            ));
    };

    let days = now.duration_since(backup.taken).as_hours() / 24;
    if backup.is_old(now) {
        return FindingCheck::Backup
            .on_cluster(
                Warning,
                format!("the newest backup is {} old", count_of(days, "day")),
            )
            .advise(advice(suggest_command(
                "take one every night",
                "kopsrun backup schedule add etcd-backup --every 1d --drill",
            )));
    }

    match &backup.verified {
        Some(_) => {
            FindingCheck::Backup.on_cluster(Fine, "a recent backup and a verified backup exist")
        }
        None => FindingCheck::Backup
            .on_cluster(Warning, "no backup has been verified")
            .advise(suggest_command(
                "verify the newest with a restore drill",
                "kopsrun backup drill",
            )),
    }
}
