//! Compares the cluster with the inventory, previews each operation, and shows the result as one
//! plan with one confirmation.

use super::action::ApplyAction;
use super::carry_out::{ApplyContext, Reconciliation};
use super::compare::{self, DifferenceKind};
use super::facts::DriftFacts;
use super::{collect_facts, leaving_hosts, plan};
use crate::engine::StepFailure;
use crate::engine::report::OperationStop;
use crate::facts::recent_backup;
use crate::ops::upgrade::EDITS_IN_THE_WAY;
use kopsrun_journal::RunEnd;
use std::sync::OnceLock;

pub(super) const TITLE: &str = "Apply the inventory";

impl ApplyContext {
    pub(super) async fn read_facts(&self) -> Result<DriftFacts, StepFailure> {
        let site = &self.cx.site;
        collect_facts::read_cluster(site, &self.kube, &self.spec, &self.options, Some(&self.cx))
            .await
    }

    pub(super) async fn compare_cluster(self) -> Result<Reconciliation, OperationStop> {
        let facts = self.read_facts().await?;
        let drift = compare::compare(&facts);
        let mut notes = [drift.describe_differences(), drift.notes.clone()].concat();
        let checked = async {
            let plan = plan::plan(&facts, &drift, &self.options)?;
            notes.extend(plan.notes);
            notes.extend(self.check_actions(&facts, &plan.actions).await?);
            Ok::<_, OperationStop>(plan.actions)
        };
        // The differences are shown even if the plan is refused.
        let (actions, refusal) = match checked.await {
            Ok(actions) => (actions, None),
            Err(stop) => (Vec::new(), Some(stop.into_report()?)),
        };
        Ok(Reconciliation {
            context: self,
            facts,
            drift,
            notes,
            actions,
            failure: refusal.map(OnceLock::from).unwrap_or_default(),
        })
    }

    /// Previews the actions and returns notes for the plan. Anything that an operation would refuse
    /// is refused now, before the first change.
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
            let Some(request) = self.choose_request(facts, action, true) else {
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
            let follows_plane = action.kind == DifferenceKind::Upgrade
                && super::carry_out::list_leaving(facts, &actions[..index])
                    .iter()
                    .any(|host| host.is_plane);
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
                    notes.extend(relevant.map(|note| format!("{title}: {note}")));
                }
                Err(why) if follows_join || follows_plane || follows_settings && why.message.contains(EDITS_IN_THE_WAY) || index > 0 && facts.is_unsettled() => notes.push(format!(
                    "{title}: not possible yet, and checked again after the steps before it: {why}"
                )),
                Err(why) => return Err(why.into()),
            }
        }

        if let Some(limit) = self.options.rolling.backup_age
            && actions.iter().any(|action| action.needs_backup)
        {
            match recent_backup::require_recent_backup(&self.cx.site, limit).await {
                Ok(set) => notes.push(format!("the backup {set} is recent and verified")),
                // A plan is often made on a controller that doesn't have the backups.
                Err(why) if self.cx.mode.plan_only => {
                    notes.push(format!("applying this plan needs a backup: {why}"));
                }
                Err(why) => return Err(why.into()),
            }
        }
        Ok(notes)
    }

    /// Verifies the machine of each host that these actions remove.
    pub(super) async fn verify_leaving(
        &self,
        facts: &DriftFacts,
        actions: &[ApplyAction],
    ) -> Result<(), StepFailure> {
        let site = self.context_for(facts, actions)?.site;
        for host in super::carry_out::list_leaving(facts, actions) {
            let is_fenced = self.options.fenced.contains(&host.name);
            leaving_hosts::verify_machine(&site, &self.kube, host, is_fenced).await?;
        }
        Ok(())
    }
}
