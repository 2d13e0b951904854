//! `doctor`: checks that every host and the cluster have what the other commands will need, while
//! there is still time to repair it. Changes nothing and needs no lock.
//!
//! The checks are pure functions of the cluster's state. A fact that can't be read becomes a
//! finding, or is skipped if another check reports the cause.

mod authorities;
mod cluster;
mod components;
mod encryption;
mod etcd;
mod fence;
mod forecast;
mod hosts;
mod layout;
mod loss_effects;
mod machine;
mod roles;
mod routes;
mod workloads;

pub use super::finding::{DoctorFinding, FindingCheck, FindingSeverity, FindingSubject};
pub use forecast::{LossForecast, LossOutlook, LossScope, RecoveryPath};

use super::ReportRun;
use super::cluster_status::overview::build_overview;
use super::cluster_status::{ClusterOverview, problems};
use super::finding::join_lines;
use hosts::HostFindings;
use kopsrun_facts::certs::list_certs::CertificateListing;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, StateReader, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use std::rc::Rc;
use tracing::Instrument;

/// Everything that `doctor` shows.
#[derive(Default)]
pub struct DoctorReport {
    /// The findings about the cluster as it is, and about its next upgrade. The worst are first.
    pub findings: Vec<DoctorFinding>,
    pub losses: Vec<LossForecast>,
}

/// Reads the cluster, or the site's recording, and checks it.
pub async fn run_checks(site: &ClusterSite) -> DoctorReport {
    match ReportRun::start(site).await {
        Ok(run) => read_report(&run.cx, &mut StateReader::new(&run.cx)).await,
        // A full disk on the controller must not hide the other findings.
        Err(why) => {
            let site = &site.for_report();
            super::observe_addresses(site).await;
            let mut findings = read_findings(site, &mut StateReader::without_run(site)).await;
            findings.push(describe_missing_forecast(&why));
            sort_findings(&mut findings);
            DoctorReport {
                findings,
                losses: Vec::new(),
            }
        }
    }
}

/// Reads only what the loss of each machine and zone would do. The result is empty if Kubernetes or
/// etcd is down.
///
/// # Errors
/// No temporary directory can be written, or a fact about the whole cluster can't be read.
pub async fn forecast_losses(site: &ClusterSite) -> Result<LossOutlook, OperationError> {
    let run = ReportRun::start(site).await?;
    let mut reader = StateReader::new(&run.cx);
    let outlook = reader.decide(|state| forecast::build_outlook(&run.cx, state));
    Ok(outlook.await?)
}

/// Does the work of [`run_checks`] with a `reader` that keeps the facts.
pub(super) async fn read_report(cx: &RunContext, reader: &mut StateReader) -> DoctorReport {
    let mut report = DoctorReport {
        findings: read_findings(&cx.site, reader).await,
        losses: Vec::new(),
    };

    let predicting = reader.decide(|state| forecast::predict_all(cx, state));
    match predicting
        .instrument(tracing::debug_span!("forecast"))
        .await
    {
        Ok(forecast) => {
            report.losses = forecast.losses;
            report.findings.extend(forecast.upgrade);
        }
        Err(stop) => report
            .findings
            .push(describe_missing_forecast(&stop.into())),
    }
    sort_findings(&mut report.findings);
    report
}

fn describe_missing_forecast(why: &OperationError) -> DoctorFinding {
    let message = format!("not checked: {}", join_lines(&why.message));
    FindingCheck::Loss.on_cluster(FindingSeverity::Warning, message)
}

async fn read_findings(site: &ClusterSite, reader: &mut StateReader) -> Vec<DoctorFinding> {
    let findings = reader.decide(|state| list_findings(site, state)).await;
    // Only a recording that lacks a fact stops the checks.
    findings.unwrap_or_else(|stop| vec![FindingCheck::Report.fail_cluster(stop.into())])
}

/// Puts the worst findings first.
pub fn sort_findings(findings: &mut [DoctorFinding]) {
    findings.sort_by(|a, b| {
        let worst_first = b.severity.cmp(&a.severity);
        worst_first
            .then_with(|| a.subject.name().cmp(b.subject.name()))
            .then_with(|| a.check.name().cmp(b.check.name()))
    });
}

/// Checks all hosts and the cluster. `site` should come from [`ClusterSite::for_report`],
/// so that a dead host is waited for only once.
fn list_findings(site: &ClusterSite, state: &ClusterState) -> PlanResult<Vec<DoctorFinding>> {
    let hosts = hosts::check_hosts(site, state);
    let routes = routes::RouteSurvey::from_state(site, state);
    let (overview, certificates) = build_overview(site, &groups::plain_workers(site), None, state)?;
    let routes = routes?;
    let checkup = ClusterCheckup {
        site,
        state,
        hosts: hosts?,
        overview,
        certificates,
    };

    let mut checks = vec![checkup.check_events_etcd()];
    // If no API server answers, that is reported once, for Kubernetes as a whole.
    if checkup.overview.kubernetes.is_some() {
        checks.extend([
            checkup.check_routes(&routes),
            checkup.check_api_servers(),
            checkup.check_fence_devices(state.nodes()?),
            checkup.check_likeness(),
            Ok(checkup.check_roles(state.nodes()?)),
            checkup.check_applications(),
            checkup.check_etcd_servers(),
            checkup.check_events_lists(),
            checkup.check_encryption(),
        ]);
    } else {
        checks.push(checkup.check_fence_devices(&[]));
    }
    checks.extend([
        checkup.check_overview(),
        Ok(checkup.check_authorities()),
        checkup.check_damaged_sets(),
        checkup.check_stored_learners(),
        checkup.check_etcd_data(),
    ]);

    let of_cluster = collect_all(checks)?.concat();
    let mut findings = checkup.hosts.findings.clone();
    findings.extend(of_cluster);
    Ok(findings)
}

/// The input that the checks of the cluster share.
struct ClusterCheckup<'a> {
    site: &'a ClusterSite,
    state: &'a ClusterState,
    hosts: Rc<HostFindings>,
    overview: ClusterOverview,
    certificates: CertificateListing,
}

impl ClusterCheckup<'_> {
    /// Turns the overview into findings. Empty machines get only one about the cluster.
    fn check_overview(&self) -> PlanResult<Vec<DoctorFinding>> {
        let mut of_hosts = self.hosts.findings.iter();
        let is_empty = self.overview.has_no_cluster
            && self.hosts.with_root.len() == self.site.inventory.hosts().len()
            && of_hosts.all(|finding| finding.check != FindingCheck::Layout);
        if !is_empty {
            return self.check_cluster();
        }

        let mut findings = vec![problems::describe_no_cluster()];
        findings.extend(self.find_unreadable_backups()?);
        Ok(findings)
    }

    /// Returns a finding for each node that differs from all other nodes of its role.
    fn check_likeness(&self) -> PlanResult<Vec<DoctorFinding>> {
        let skipped = self.hosts.list_unusable(self.site);
        let odd_nodes = match self.state.odd_nodes(&skipped).attempt()? {
            Ok(odd_nodes) => odd_nodes,
            Err(why) => return Ok(vec![FindingCheck::Drift.fail_cluster(why)]),
        };
        let findings = odd_nodes.iter().map(|odd| {
            let message = format!(
                "it is like no other node of its role; it differs from {} in: {}",
                odd.peer, odd.differences
            );
            FindingCheck::Drift
                .on_host(&odd.host, FindingSeverity::Warning, message)
                .advise(
                    suggest_command("", "kopsrun node diff")
                        .value(&odd.host)
                        .value(&odd.peer),
                )
        });
        Ok(findings.collect())
    }
}
