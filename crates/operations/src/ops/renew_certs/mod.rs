//! Renews certificates with the cluster's own CAs, one node at a time.
//!
//! Keys, names and extensions are kept, so a certificate matches its key at every moment, and one
//! rename installs the new one. etcd reads its files for every new connection and is not restarted.
//! The Kubernetes control-plane components are restarted.

mod collect_facts;
mod facts;
mod health;
mod kubelet;
mod node;
mod processes;
mod remaining;
mod renew_context;
mod steps;
pub(crate) mod subjects;

pub use facts::{CertificateUse, RenewOptions};

use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups::ETCD;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepFailure, StepsEnd};
use crate::wording::count_of;
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The name of this command in run records.
pub const COMMAND: &str = "certs renew";
/// The file in the run record that holds the decisions of the renewal.
const INTENT: &str = "intent.json";

pub(crate) struct RenewFindings {
    /// The context of the steps, or `None` if no certificate can or needs to be renewed.
    context: Option<Arc<renew_context::RenewContext>>,
    notes: Vec<String>,
    /// The failure to report for due certificates that kopsrun cannot renew, with hints.
    unrenewed: Option<StepFailure>,
    /// True if the notes name certificates that are not renewed.
    is_incomplete: bool,
}

impl Operation for RenewOptions {
    type Facts = RenewFindings;

    fn list_hosts(&self) -> Option<Vec<String>> {
        Some(self.hosts.clone())
    }

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let roles = cx.site.roles();
        if cx
            .site
            .inventory
            .hosts()
            .iter()
            .all(|host| roles(host).is_worker())
        {
            let why = "the inventory has no control-plane node and no etcd member, and only their CAs may sign";
            let hint = "put those hosts into the groups kube_control_plane and etcd";
            return Err(StepFailure::new(why).hint(hint).into());
        }

        let mut intent = collect_facts::intent(cx, self)?;
        let observed = collect_facts::gather(&cx.site, self).await?;
        let now = Timestamp::now();
        let issuers = observed.list_issuers();
        let mut plan = facts::plan(observed.leaves, &observed.authorities, &intent, now)?;
        plan.remaining
            .add_authorities(issuers, &observed.trusted, now);

        let due = plan.remaining.count_due();
        let unrenewed = (!self.is_best_effort && due > 0).then(|| {
            format!(
                "{} due for renewal can't be renewed here",
                count_of(due, "certificate")
            )
        });

        let group = cx.site.inventory.group_hosts(ETCD).unwrap_or_default();
        let members: Vec<String> = group.iter().map(ToString::to_string).collect();
        let health =
            health::HealthBefore::check_health(&cx.site, &members, &plan.targets, now).await?;
        let is_incomplete = plan.leaves_valid_ones || !observed.damaged.is_empty();
        plan.notes.extend(observed.damaged);
        plan.notes.extend(health.notes());
        let mut findings = RenewFindings {
            context: None,
            notes: plan.notes,
            unrenewed: unrenewed.map(|message| StepFailure {
                message,
                hints: plan.remaining.hints(),
            }),
            is_incomplete,
        };
        if plan.targets.is_empty() {
            return Ok(findings);
        }

        let mut unwell = BTreeSet::new();
        for (host, fault) in node::find_faults(&observed.remotes, &plan.targets, now).await? {
            let Some(fault) = fault else {
                intent.healthy_hosts.insert(host);
                continue;
            };
            let note = if intent.healthy_hosts.contains(&host) {
                "it worked before an earlier try, so the run stops there unless it comes back"
            } else {
                unwell.insert(host.clone());
                "its control plane is not checked after the renewal"
            };
            findings.notes.push(format!("{host}: {fault}; {note}"));
        }

        // With expired certificates etcd is unreachable, so the cluster lock can't be taken.
        if let Some(etcd) = health.etcd() {
            cx.lock_etcd(etcd).await?;
        }
        findings.context = Some(Arc::new(renew_context::RenewContext {
            cx: cx.clone(),
            unwell,
            restarted_kubelets: tokio::sync::Mutex::default(),
            first_remaining: plan.remaining.first,
            remotes: observed.remotes,
            signed: tokio::sync::Mutex::default(),
            hosts: order(&plan.targets, &members),
            targets: plan.targets,
            intent,
            health,
            quorum_of_damaged_etcd: std::sync::OnceLock::new(),
            done: std::sync::OnceLock::new(),
        }));
        Ok(findings)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let mut part = PlanPart::from_notes(facts.notes.clone());
        if let Some(renewal) = &facts.context {
            let hosts = renewal.hosts.iter();
            part = part
                .followed_by(PlanPart::from_steps(
                    hosts.map(|host| steps::renew_node::step(renewal, host)),
                ))
                .ends_with(Some(steps::verify::step(renewal)))
                .with_intent(INTENT, None, &renewal.intent);
        }
        Ok(OperationPlan::new("Renew certificates", part))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let mut done = match &facts.context {
            Some(renewal) => OperationReport::done(renewal.done.get().cloned().unwrap_or_default())
                .hints(renewal.unwell.iter().map(|host| {
                    format!("the control plane of {host} was unhealthy before, and was not checked; to do that: kopsrun doctor")
                }))
                .hint(format!(
                    "the old certificates are kept in the same directories as *{}{}",
                    kopsrun_backup::find_certificates::BEFORE,
                    cx.run.id()
                ))
                .hint("back up the new certificates: kopsrun backup certs")
                .hints(facts.is_incomplete.then(|| {
                    "some certificates were not renewed: the plan's notes name them".to_owned()
                })),
            None if facts.unrenewed.is_some() => OperationReport::done("nothing was changed"),
            None if facts.is_incomplete => OperationReport::failed(StepFailure::new(
                "the certificates in the notes were not renewed; nothing was changed",
            )),
            None => OperationReport::done("no certificate needs renewal; nothing was changed"),
        };

        let has_quorum = facts
            .context
            .as_ref()
            .and_then(|renewal| renewal.quorum_of_damaged_etcd.get());
        if let Some(has_quorum) = has_quorum {
            done.next.insert(0, "the new certificates are in place; bring the rest of the cluster back: kopsrun recover".to_owned());
            if !has_quorum && !self.is_best_effort {
                done = OperationReport::failed(done.to_failure());
            }
        }
        if let Some(mut why) = facts.unrenewed.clone() {
            why.message = format!("{}; {}", why.message, done.message.unwrap_or_default());
            done = OperationReport::failed(why).hints(done.next);
        }

        Ok(ended.into_report(
            cx,
            done,
            "nodes on which the new certificates work keep them, the others have their old ones",
        ))
    }
}

/// The hosts that need a renewal, and hints for the due certificates that it would leave.
pub(crate) struct DueCertificates {
    /// The hosts on which a renewal would make a certificate valid for more than `within` days, or
    /// would finish an earlier attempt.
    pub(crate) hosts: BTreeSet<String>,
    /// Hints for the certificates that are also due, but that kopsrun cannot renew.
    pub(crate) hints: Vec<String>,
}

/// Finds the certificates that are due, without changing anything. Earlier attempts are considered
/// only if `cx` is given.
pub(crate) async fn find_due_certificates(
    site: &ClusterSite,
    options: &RenewOptions,
    cx: Option<&RunContext>,
) -> Result<DueCertificates, StepFailure> {
    let now = Timestamp::now();
    let intent = match cx {
        Some(cx) => collect_facts::intent(cx, options)?,
        None => facts::RenewIntent {
            options: options.clone(),
            begin: now,
            healthy_hosts: BTreeSet::new(),
        },
    };

    let observed = collect_facts::gather(site, options).await?;
    let issuers = observed.list_issuers();
    let mut plan = facts::plan(observed.leaves, &observed.authorities, &intent, now)?;
    plan.remaining
        .add_authorities(issuers, &observed.trusted, now);

    // Skip a certificate that is short-lived or whose CA expires soon: it would be due again at
    // once.
    let limit = now + facts::hours(options.within.unwrap_or_default());
    let due = plan
        .targets
        .into_iter()
        .filter(|target| target.not_after > limit);
    Ok(DueCertificates {
        hosts: due
            .flat_map(|target| target.places)
            .map(|place| place.host)
            .collect(),
        hints: plan.remaining.hints(),
    })
}

/// Returns the hosts with files to renew: the etcd members first, in the order of the inventory.
fn order(targets: &[facts::RenewTarget], members: &[String]) -> Vec<String> {
    let affected: BTreeSet<&String> = targets
        .iter()
        .flat_map(|target| target.places.iter().map(|place| &place.host))
        .collect();
    let first = members.iter().filter(|host| affected.contains(host));
    let others = affected.iter().filter(|host| !members.contains(host));
    first.chain(others.copied()).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_cluster::{TestCluster, assert_plan};

    #[test]
    fn hosts_are_renewed_one_at_a_time_and_verified_together() {
        let cluster = TestCluster::new();
        let options = RenewOptions::default();
        let context = renew_context::RenewContext {
            cx: cluster.cx.clone(),
            remotes: Default::default(),
            targets: Vec::new(),
            hosts: ["node1", "node2"].map(str::to_owned).into(),
            signed: Default::default(),
            intent: facts::RenewIntent {
                options: options.clone(),
                begin: Timestamp::UNIX_EPOCH,
                healthy_hosts: BTreeSet::new(),
            },
            health: health::HealthBefore::Apart,
            unwell: BTreeSet::new(),
            restarted_kubelets: Default::default(),
            first_remaining: None,
            quorum_of_damaged_etcd: Default::default(),
            done: Default::default(),
        };
        let facts = RenewFindings {
            context: Some(Arc::new(context)),
            notes: Vec::new(),
            unrenewed: None,
            is_incomplete: false,
        };

        assert_plan("renew-certificates", &cluster.draw_plan(&options, &facts));
    }
}
