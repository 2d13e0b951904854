//! Compares the cluster with the inventory, previews each operation, and shows the result as one
//! plan with one confirmation.

use super::action::ApplyAction;
use super::carry_out::{ApplyContext, Reconciliation, RequestPurpose};
use super::compare::{self, DifferenceKind};
use super::facts::DriftFacts;
use super::{collect_facts, leaving_hosts, plan};
use crate::upgrade::EDITS_IN_THE_WAY;
use kopsrun_facts::connections::RunConnections;
use kopsrun_journal::RunEnd;
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, StateReader, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use std::sync::OnceLock;

pub(super) const TITLE: &str = "Apply the inventory";

impl Reconciliation {
    /// Adds the notes of the previews. Anything that an operation would refuse is refused now,
    /// before the first change.
    pub(super) async fn preview_actions(&mut self) -> Result<(), OperationStop> {
        if self.failure.get().is_some() {
            return Ok(());
        }

        let previews = self.context.check_actions(&self.facts, &self.actions);
        let previews = match previews.await {
            Err(OperationStop::Refused(why)) => Err(why),
            other => Ok(other?),
        };
        let checks = PlanChecks::default().and(&previews).and(&self.backup);
        if let Err(stop) = checks.finish() {
            self.refuse_plan(stop.into());
            return Ok(());
        }

        self.notes.extend(previews?);
        self.notes.extend(self.backup.clone()?);
        Ok(())
    }

    /// Drops all actions. The notes stay, so the differences are shown even if the plan is refused.
    fn refuse_plan(&mut self, why: OperationError) {
        self.actions.clear();
        self.failure = OnceLock::from(OperationReport::from_refusal(why));
    }
}

impl ApplyContext {
    pub(super) fn describe_cluster(&self, state: &ClusterState) -> PlanResult<DriftFacts> {
        let site = &self.cx.site;
        collect_facts::describe_cluster(site, &self.spec, &self.options, Some(&self.cx), state)
    }

    /// Finds the differences, and the actions that resolve them.
    pub(super) fn compare_cluster(self, state: &ClusterState) -> PlanResult<Reconciliation> {
        let facts = self.describe_cluster(state)?;
        let drift = compare::compare(&facts);
        let plan = plan::plan(&facts, &drift, &self.options);
        let actions = plan.as_ref().map_or(&[][..], |plan| &plan.actions);

        let mut reconciliation = Reconciliation {
            notes: [drift.describe_differences(), drift.notes.clone()].concat(),
            // A missing backup is reported together with the refusals of the previews.
            backup: self.check_backup(actions, state).attempt()?,
            actions: actions.to_vec(),
            failure: OnceLock::new(),
            context: self,
            facts,
            drift,
        };
        match plan {
            Ok(plan) => reconciliation.notes.extend(plan.notes),
            Err(why) => reconciliation.refuse_plan(why),
        }
        Ok(reconciliation)
    }

    /// Refuses without a recent backup. Returns the note about it, or `None` if the actions need
    /// none.
    fn check_backup(
        &self,
        actions: &[ApplyAction],
        state: &ClusterState,
    ) -> PlanResult<Option<String>> {
        let Some(limit) = self.options.rolling.backup_age else {
            return Ok(None);
        };
        if !actions.iter().any(|action| action.needs_backup) {
            return Ok(None);
        }

        match state.require_recent_backup(limit).attempt()? {
            Ok(set) => Ok(Some(format!("the backup {set} is recent and verified"))),
            // A plan is often made on a controller that doesn't have the backups.
            Err(why) if self.cx.mode.plan_only => {
                Ok(Some(format!("applying this plan needs a backup: {why}")))
            }
            Err(why) => Err(why.into()),
        }
    }

    /// Previews the actions, and returns notes for the plan.
    async fn check_actions(
        &self,
        facts: &DriftFacts,
        actions: &[ApplyAction],
    ) -> Result<Vec<String>, OperationStop> {
        let mut notes = Vec::new();
        if self.spec.workers.is_empty()
            && actions
                .iter()
                .any(|action| action.kind == DifferenceKind::Remove)
        {
            notes.push(
                "no host is in the group 'kube_node', so no worker node will be left".to_owned(),
            );
        }
        self.verify_leaving(facts, actions).await?;

        // No host has left yet, so all previews share one context.
        let cx = self.context_for(facts, actions)?;
        for (index, action) in actions.iter().enumerate() {
            self.cx.check_cancelled()?;
            let Some(request) = self.choose_request(facts, action, RequestPurpose::Preview) else {
                continue;
            };
            let title = action.planned_step(facts.version).title;

            // New nodes take over the pods and the etcd votes of a node that leaves.
            let follows_join = action.kind == DifferenceKind::Remove
                && actions[..index]
                    .iter()
                    .any(|other| other.kind == DifferenceKind::Join);
            // The API server of a node that leaves is not upgraded, and would block the worker
            // nodes.
            let follows_control_plane = action.kind == DifferenceKind::Upgrade
                && super::carry_out::list_leaving(facts, &actions[..index])
                    .iter()
                    .any(|host| host.is_control_plane);
            // New settings may add the encryption configuration, or keep an edit that an upgrade
            // refuses.
            let follows_settings = actions[..index]
                .iter()
                .any(|other| other.kind == DifferenceKind::Configure);
            if follows_settings && action.kind == DifferenceKind::Encrypt {
                continue;
            }

            let preview = match Box::pin(request.preview(&cx)).await {
                Ok(notes) => Ok(notes),
                Err(stop) => match stop.into_report()? {
                    report if report.end == RunEnd::Done => Ok(Vec::new()),
                    report => Err(report.to_failure()),
                },
            };
            match preview {
                Ok(previewed) => {
                    // The upgrade's preview lists nodes that will have left by then.
                    let is_void = |note: &str| self.options.prune.is_some() && note.starts_with("not upgraded:");
                    let relevant = previewed.iter().filter(|note| !is_void(note));
                    notes.extend(relevant.map(|note| PlanImpact::name_subject(&title, note)));
                }
                Err(why) if follows_join || follows_control_plane || follows_settings && why.message.contains(EDITS_IN_THE_WAY) || index > 0 && facts.is_unsettled() => notes.push(format!(
                    "{title}: not possible yet, and checked again after the steps before it: {why}"
                )),
                Err(why) => return Err(why.into()),
            }
        }
        Ok(notes)
    }

    /// Verifies the machine of each host that these actions remove. The inventory may lack these
    /// hosts, so they have a state of their own.
    pub(super) async fn verify_leaving(
        &self,
        facts: &DriftFacts,
        actions: &[ApplyAction],
    ) -> Result<(), OperationError> {
        let leaving = super::carry_out::list_leaving(facts, actions);
        if leaving.is_empty() {
            return Ok(());
        }

        // Kubernetes must not be reached through a machine that is not verified yet.
        let cx = self.context_for(facts, actions)?;
        let cx = cx.with_kube(self.cx.kube().await?);
        let verify = |state: &ClusterState| {
            collect_all(leaving.iter().map(|host| {
                let is_fenced = self.options.fenced.contains(&host.name);
                leaving_hosts::verify_machine(&cx.site, host, is_fenced, state)
            }))
        };
        StateReader::new(&cx).decide(verify).await?;
        Ok(())
    }
}
