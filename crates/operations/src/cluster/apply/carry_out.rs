//! Runs the steps of a confirmed plan, and compares once more. The first failure ends it; steps that are done stay so.

use super::action::ApplyAction;
use super::child_run::ChildOperation;
use super::compare::{self, DifferenceKind};
use super::facts::{DriftFacts, SurplusHost};
use super::{ApplyOptions, collect_facts, leaving_hosts, node_marks};
use crate::certs::renew::RenewOptions;
use crate::cluster::spec::ClusterSpec;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::report::{OperationReport, OperationStop, from_end};
use crate::engine::{StepFailure, check_cancelled, driver, locks};
use crate::node::add::AddOptions;
use crate::node::remove::{RemoveGoal, RemoveOptions};
use crate::node::upgrade::UpgradeOptions;
use crate::node::{self, rolling::RollingOptions};
use jiff::Timestamp;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_journal::{EventSink, RecordedRun, RunEnd, RunEvent, StepOutcome};
use std::sync::Arc;
use std::time::Instant;
use tokio_util::sync::CancellationToken;

pub(super) struct ApplyContext<'a> {
    pub(super) site: &'a ClusterSite,
    /// For the plan. Its API server may leave or restart with a step.
    pub(super) kube: KubeClient,
    pub(super) spec: &'a ClusterSpec,
    pub(super) options: &'a ApplyOptions,
    pub(super) run: &'a Arc<RecordedRun>,
    pub(super) stop: &'a CancellationToken,
}

pub(super) fn list_leaving<'a>(
    facts: &'a DriftFacts,
    actions: &[ApplyAction],
) -> Vec<&'a SurplusHost> {
    let removals = actions
        .iter()
        .filter(|one| one.kind == DifferenceKind::Remove);
    let names = removals.flat_map(|action| &action.hosts);
    names.filter_map(|name| facts.surplus_host(name)).collect()
}

impl ApplyContext<'_> {
    /// The site for the first of these actions: hosts that leave are in it until they have left.
    pub(super) fn site_for(
        &self,
        facts: &DriftFacts,
        actions: &[ApplyAction],
    ) -> Result<ClusterSite, StepFailure> {
        let mut site = leaving_hosts::include_hosts(self.site, &list_leaving(facts, actions))?;
        site.shown_plan = None;
        if facts.has_packages {
            let variable = Arc::clone(&site.variable);
            site.variable = Arc::new(move |host, name| {
                variable(host, name)
                    .or_else(|| (name == "provisioner").then(|| "kubeadm".to_owned()))
            });
        }
        Ok(site)
    }

    /// None for labels and taints. The backup is checked once for the whole plan, so a preview needs none.
    pub(super) fn choose_operation(
        &self,
        facts: &DriftFacts,
        action: &ApplyAction,
        plan_only: bool,
    ) -> Option<ChildOperation> {
        let rolling = RollingOptions {
            hosts: action.hosts.clone(),
            backup_age: self.options.rolling.backup_age.filter(|_| !plan_only),
            plan_only,
            yes: true,
            ..self.options.rolling.clone()
        };
        Some(match action.kind {
            DifferenceKind::Configure | DifferenceKind::Create | DifferenceKind::Relabel => {
                return None;
            }
            DifferenceKind::Join => ChildOperation::Add(AddOptions {
                nodes: rolling.hosts,
                hooks: rolling.hooks,
                backup_age: rolling.backup_age,
                ready_timeout: rolling.ready_timeout,
                plan_only,
                yes: true,
            }),
            DifferenceKind::Remove => {
                let host = facts.surplus_host(action.hosts.first()?)?;
                let options = RemoveOptions {
                    node: host.name.clone(),
                    goal: RemoveGoal::Remove,
                    drain: rolling.drain,
                    fenced: self.options.fenced.contains(&host.name),
                    hooks: rolling.hooks,
                    backup_age: rolling.backup_age,
                    despite_others: rolling.despite_others,
                    plan_only,
                    yes: true,
                    ..RemoveOptions::default()
                };
                ChildOperation::Remove(options, serde_json::to_vec(host).unwrap_or_default())
            }
            DifferenceKind::Renew => ChildOperation::Renew(RenewOptions {
                plan_only,
                yes: true,
                ..collect_facts::renew_options(facts, self.options)
            }),
            DifferenceKind::Upgrade => ChildOperation::Upgrade(Box::new(UpgradeOptions {
                to: format!("v{}", facts.version?),
                via: self.options.via.clone(),
                discard_edits: self.options.discard_edits,
                rolling,
                ..UpgradeOptions::default()
            })),
        })
    }

    pub(super) async fn run_actions(
        &self,
        facts: &DriftFacts,
        actions: &[ApplyAction],
    ) -> Result<OperationReport, OperationStop> {
        for (index, action) in actions.iter().enumerate() {
            let planned = action.planned_step(facts.version);
            let (step, begin) = (planned.id, Instant::now());
            self.run.emit_synced(RunEvent::StepStarted {
                step: step.clone(),
                title: planned.title,
            })?;
            let report = match self.run_first_action(facts, &actions[index..]).await {
                Ok(report) => report,
                Err(OperationStop::Refused(why)) => {
                    from_end(RunEnd::Refused, 5, Some(why.message), why.hints)
                }
                Err(OperationStop::Locked(why)) => {
                    from_end(RunEnd::Refused, 6, Some(why.message), why.hints)
                }
                Err(other) => return Err(other),
            };
            let duration = begin.elapsed().as_secs_f64();
            if report.end != RunEnd::Done {
                self.run.emit_synced(RunEvent::StepFailed {
                    step,
                    message: report.message.clone().unwrap_or_default(),
                    hints: report.next.clone(),
                    duration,
                })?;
                return Ok(self.report_failure(report, index > 0));
            }
            self.run.emit_synced(RunEvent::StepSucceeded {
                step,
                outcome: StepOutcome::Done,
                message: report.message,
                duration,
            })?;
        }
        Ok(match self.verify_result().await {
            Ok(done) => from_end(RunEnd::Done, 0, Some(done.to_owned()), Vec::new()),
            Err(why) => from_end(RunEnd::Failed, 2, Some(why.message), why.hints),
        })
    }

    /// "Refused" and "rolled back" say that nothing has changed, which is true only of the first step.
    fn report_failure(&self, mut report: OperationReport, has_changed: bool) -> OperationReport {
        if report.end == RunEnd::Refused && self.stop.is_cancelled() {
            (report.end, report.exit_code) = (RunEnd::Interrupted, 99);
        }
        if has_changed && matches!(report.end, RunEnd::Refused | RunEnd::Unwound) {
            (report.end, report.exit_code) = (RunEnd::Failed, 2);
            let hint = "the steps before it stay done; to continue, run the same command again";
            report.next.push(hint.to_owned());
        }
        report
    }

    /// The others are those that follow it.
    async fn run_first_action(
        &self,
        facts: &DriftFacts,
        actions: &[ApplyAction],
    ) -> Result<OperationReport, OperationStop> {
        let action = &actions[0];
        check_cancelled(self.stop)?;
        // `upgrade` checks it for each node, and finishes one that is half done at any time.
        if let Some(window) = &self.options.rolling.window
            && action.kind != DifferenceKind::Upgrade
            && !window.is_open(Timestamp::now()).map_err(StepFailure::new)?
        {
            return Err(StepFailure::new("the maintenance window is closed")
                .hint("run the same command in the next window to continue")
                .into());
        }
        if let Some((url, query)) = &self.options.rolling.gate
            && action.kind != DifferenceKind::Upgrade
        {
            kopsrun_health::prometheus::gate(url, query)
                .await
                .map_err(StepFailure::new)?;
        }
        if action.kind == DifferenceKind::Remove {
            // The question may have waited for hours.
            self.reconnect()
                .await?
                .verify_leaving(facts, &actions[..1])
                .await?;
        }
        match self.choose_operation(facts, action, false) {
            Some(operation) => {
                let site = self.site_for(facts, actions)?;
                Ok(operation.carry_out(&site, self.run, self.stop).await?)
            }
            None => self.relabel_nodes(facts, &action.hosts).await,
        }
    }

    async fn reconnect(&self) -> Result<Self, StepFailure> {
        let kube = node::open(self.site).await?;
        Ok(Self { kube, ..*self })
    }

    async fn relabel_nodes(
        &self,
        facts: &DriftFacts,
        hosts: &[String],
    ) -> Result<OperationReport, OperationStop> {
        let _lock = locks::lock_controller(self.site, self.run, false)?;
        let relabel = async {
            let kube = node::open(self.site).await?;
            let nodes = kube.nodes().await?;
            for host in hosts {
                let name = node::name(node::require_node(self.site, &nodes, host)?);
                if let Some(live) = facts.host(host).and_then(|host| host.node.as_ref()) {
                    live.marks.put_on(&kube, name).await?;
                }
            }
            Ok::<_, StepFailure>(())
        };
        let work = async {
            Ok(match relabel.await {
                Ok(()) => from_end(RunEnd::Done, 0, None, Vec::new()),
                Err(why) => from_end(RunEnd::Failed, 2, Some(why.message), why.hints),
            })
        };
        driver::with_cluster_lock(self.site, self.run, false, work).await
    }

    /// What is true now.
    async fn verify_result(&self) -> Result<&'static str, StepFailure> {
        let mut drift = compare::compare(&self.reconnect().await?.read_facts().await?);
        let has_surplus = !drift.hosts_with(DifferenceKind::Remove).is_empty();
        if self.options.prune.is_none() {
            drift
                .differences
                .retain(|one| one.kind != DifferenceKind::Remove);
        }
        let left = [drift.describe_differences(), drift.problems].concat();
        if !left.is_empty() {
            let why = "all steps are done, but the cluster still differs from the inventory";
            return Err(left.iter().fold(StepFailure::new(why), StepFailure::hint));
        }
        node_marks::record_or_warn(self.site, self.options, self.run).await;
        Ok(match (has_surplus, self.options.is_limited) {
            (_, true) => "the selected hosts match the inventory",
            (true, false) => "the cluster matches the inventory, except for what --prune removes",
            (false, false) => "the cluster matches the inventory",
        })
    }
}
