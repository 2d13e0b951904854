//! Checks the members of etcd and their data.

use super::FindingSeverity::{Bad, Fine, Warning};
use super::{ClusterCheckup, DoctorFinding, FindingCheck};
use crate::finding::without_host;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::{ClusterView, MemberHealth, ObservedMember, ReleaseVersion};
use kopsrun_facts::etcd::events;
use kopsrun_facts::etcd::host_members::{find_member, find_member_host};
use kopsrun_facts::etcd::status::{EtcdStatus, advise_on_split};
use kopsrun_state::{PlanOutcome, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::wording::count_of;

pub(super) fn advise_recovery() -> OperatorHint {
    suggest_command("recover with the least data loss", "kopsrun recover")
}

impl ClusterCheckup<'_> {
    pub(super) fn check_members(&self, etcd: &EtcdStatus) -> PlanResult<Vec<DoctorFinding>> {
        // If the cluster is split, advice for one side would harm the other.
        if let Some(split) = &etcd.split {
            let finding = FindingCheck::Etcd.on_cluster(Bad, split);
            return Ok(vec![finding.advise(advise_on_split())]);
        }

        let mut findings = check_failed_members(self.site, &etcd.view);
        findings.extend(check_voters(&etcd.view));
        findings.extend(check_space(etcd));
        findings.extend(self.check_etcd_access(etcd)?);
        if findings.is_empty() {
            let message = format!("{} voters, all healthy", etcd.view.voters().total);
            findings.push(FindingCheck::Etcd.on_cluster(Fine, message));
        }
        Ok(findings)
    }

    /// Finds the hosts on which tasks run as root, but through which etcd can't be reached.
    fn check_etcd_access(&self, etcd: &EtcdStatus) -> PlanResult<Vec<DoctorFinding>> {
        let access = self.state.etcd_access(EtcdClusterKind::Main)?;
        let closed = etcd.closed.iter();
        let closed = closed.filter(|(host, _)| self.hosts.has_root(host));

        let findings = closed.map(|(host, why)| {
            let message = format!("no access to etcd: {}", without_host(host, why));
            let advice = if access.lacks_certificate(host) {
                suggest_command("check the host's certificates", "kopsrun certs check NODE")
            } else {
                suggest_command(
                    "see this host's layout line; if its machine is new",
                    "kopsrun replace-node NODE",
                )
            };
            FindingCheck::Etcd
                .on_host(host, Bad, message)
                .advise(advice)
        });
        Ok(findings.collect())
    }

    /// Compares the data of the healthy voters.
    pub(super) fn check_etcd_data(&self) -> PlanResult<Vec<DoctorFinding>> {
        let view = self.overview.etcd.as_ref().map(|etcd| &etcd.view);
        let Some(view) = view.filter(|view| view.voters().healthy >= 2) else {
            return Ok(Vec::new());
        };

        let finding = match self.state.etcd_data().attempt()? {
            Ok(agreement) => {
                let difference = agreement.require_equal(view).err();
                difference.map(|why| FindingCheck::Etcd.fail_cluster(why))
            }
            Err(why) => {
                let message = format!("the members' data were not compared: {why}");
                let finding = FindingCheck::Etcd.on_cluster(Warning, message);
                Some(finding.advise(suggest_command(
                    "try it again",
                    "kopsrun etcd status --hashes",
                )))
            }
        };
        Ok(finding.into_iter().collect())
    }

    /// Warns if a voter is stored as a learner. etcd 3.5.1 to 3.5.19 never stores a promotion, and
    /// 3.6 then doesn't start (<https://github.com/etcd-io/etcd/issues/19557>).
    pub(super) fn check_stored_learners(&self) -> PlanResult<Vec<DoctorFinding>> {
        let Some(EtcdStatus { view, .. }) = &self.overview.etcd else {
            return Ok(Vec::new());
        };
        let mut hosts = self.hosts.reachable.iter();
        let Some(host) = hosts.find(|host| forgets_promotions(self.site, view, host)) else {
            return Ok(Vec::new());
        };

        // A host whose member can't be read has findings about that already.
        let host = self.state.host(host);
        let instances = host.etcd_instances(EtcdClusterKind::Main).attempt()?;
        let Some(member) = instances.ok().and_then(|instances| instances.member) else {
            return Ok(Vec::new());
        };
        let learners = host.stored_learners(&member.settings).attempt()?;
        let learners = learners.unwrap_or_default();

        let mut members = view.members.iter().map(|seen| &seen.member);
        let voter = members.find(|member| !member.learner && learners.contains(&member.id));
        let finding = voter.map(|voter| {
            let message = format!(
                "{} is a voter, but the stored member list has it as a learner: etcd 3.6 would not start",
                voter.label()
            );
            FindingCheck::Etcd
                .on_cluster(Warning, message)
                .advise(suggest_command("harmless on 3.5; the upgrade repairs it, and its plan names the releases to get", "kopsrun etcd upgrade --to 3.6 --plan"))
        });
        Ok(finding.into_iter().collect())
    }

    /// Checks the etcd cluster for events. Kubernetes works without events, so every finding is
    /// only a warning.
    pub(super) fn check_events_etcd(&self) -> PlanResult<Vec<DoctorFinding>> {
        if !self.hosts.has_events_etcd {
            return Ok(Vec::new());
        }
        let warning = |text: String| FindingCheck::Etcd.on_cluster(Warning, text);
        let view = match self.state.events_etcd().attempt()? {
            Ok(view) => view,
            Err(why) => return Ok(vec![warning(why.message).advise_all(why.hints)]),
        };

        let members = view.iter().flat_map(|view| &view.members);
        let findings = members.filter(|seen| !seen.healthy()).map(|seen| {
            warning(format!(
                "{}, a member of {}, is not healthy; refused because of it: etcd upgrade",
                seen.member.label(),
                events::NAME
            ))
            .advise(suggest_command(
                "start it on its host; if its machine or data is lost",
                "kopsrun replace-node NODE",
            ))
        });
        Ok(findings.collect())
    }
}

/// Returns true if the host's member runs etcd 3.5.1 to 3.5.19.
fn forgets_promotions(site: &ClusterSite, view: &ClusterView, host: &str) -> bool {
    let status = find_member(site, view, host).and_then(|seen| seen.status.as_ref());
    let version = status.and_then(|status| ReleaseVersion::parse(&status.version));
    version.is_some_and(|version| version.minor == 5 && (1..20).contains(&version.patch))
}

fn check_failed_members(site: &ClusterSite, view: &ClusterView) -> Vec<DoctorFinding> {
    let voters = view.voters();

    let mut findings = Vec::new();
    for seen in view.failed_members() {
        let label = seen.member.label();
        let host = find_member_host(site, view, seen.member.id);
        let start = suggest_command(
            "start it on its host: systemctl restart etcd (a static pod: see crictl logs); if its machine or data is lost",
            "kopsrun replace-node",
        );
        let start = match &host {
            Some(host) => start.value(host),
            None => start.words("NODE"),
        };
        let (message, advice) = match &seen.health {
            MemberHealth::Sick { .. } | MemberHealth::Unstarted if seen.member.learner => (
                "is a learner that doesn't answer".to_owned(),
                suggest_command("if nobody is working on it", "kopsrun etcd remove")
                    .value(&format!("{:x}", seen.member.id)),
            ),
            MemberHealth::Sick { reason } => (format!("is unhealthy: {reason}"), start),
            MemberHealth::Unstarted => ("has never started".to_owned(), start),
            MemberHealth::Learning | MemberHealth::Healthy { .. } => (
                "is a learner that was never promoted to a voter".to_owned(),
                suggest_command("if nobody is working on it", "kopsrun etcd promote").value(&label),
            ),
        };
        let message = format!("etcd member {label} {message}");
        // Without quorum or with an alarm, repairing one member doesn't help.
        let is_alone = voters.has_quorum() && view.alarms.is_empty();
        let advice = if is_alone { advice } else { advise_recovery() };
        findings.push(FindingCheck::Etcd.on_cluster(Bad, message).advise(advice));
    }
    findings
}

/// Checks the quorum and the failure tolerance.
fn check_voters(view: &ClusterView) -> Vec<DoctorFinding> {
    let voters = view.voters();

    let mut findings = Vec::new();
    if !voters.has_quorum() {
        let message = format!(
            "QUORUM IS LOST: {} of {} voters are healthy, {} are needed",
            voters.healthy,
            voters.total,
            voters.quorum()
        );
        findings.push(
            FindingCheck::Etcd
                .on_cluster(Bad, message)
                .advise(advise_recovery()),
        );
    } else if voters.total < 3 {
        let message = format!(
            "with {}, etcd tolerates no failure",
            count_of(voters.total, "voter")
        );
        findings.push(
            FindingCheck::Etcd
                .on_cluster(Warning, message)
                .advise(suggest_command(
                    "3 voters tolerate one failure",
                    "kopsrun add-node NODE",
                )),
        );
    } else if voters.total.is_multiple_of(2) {
        let all = voters.total;
        let fewer = all - 1;
        let message = format!("{all} voters tolerate no more failures than {fewer}");
        findings.push(
            FindingCheck::Etcd
                .on_cluster(Warning, message)
                .advise("add or remove a member to get an odd number"),
        );
    }
    findings
}

/// Checks the alarms and the size of the database.
fn check_space(etcd: &EtcdStatus) -> Vec<DoctorFinding> {
    let view = &etcd.view;
    let mut findings = Vec::new();

    let reclaim = if view.members.iter().all(ObservedMember::healthy) {
        suggest_command("free up space", "kopsrun etcd reclaim")
    } else {
        advise_recovery()
    };
    for alarm in &view.alarms {
        findings.push(
            FindingCheck::Etcd
                .on_cluster(Bad, format!("alarm: {alarm}"))
                .advise(if alarm.starts_with("NOSPACE") {
                    reclaim.clone()
                } else {
                    advise_recovery()
                }),
        );
    }

    let largest = view.largest_database();
    if let Some(size) = largest.filter(|size| *size > etcd.quota / 4 * 3) {
        let message = format!(
            "the database size is {} MiB: etcd refuses writes at its quota of {} MiB",
            size >> 20,
            etcd.quota >> 20
        );
        findings.push(
            FindingCheck::Etcd
                .on_cluster(Warning, message)
                .advise(reclaim),
        );
    }
    findings
}
