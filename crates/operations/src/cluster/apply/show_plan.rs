//! Compares, asks each operation for its own plan, and shows all that as one plan with one question.

use super::action::ApplyAction;
use super::carry_out::ApplyContext;
use super::compare::{self, DifferenceKind};
use super::facts::DriftFacts;
use super::{collect_facts, leaving_hosts, node_marks, plan};
use crate::checks::recent_backup;
use crate::engine::driver::{self, PlanPart};
use crate::engine::report::{self, OperationReport, OperationStop};
use crate::engine::{StepFailure, check_cancelled};
use crate::node::api_route;
use kopsrun_journal::{EventSink, RunEnd, RunEvent};

const TITLE: &str = "Apply the inventory";

impl ApplyContext<'_> {
    pub(super) async fn read_facts(&self) -> Result<DriftFacts, StepFailure> {
        let wanted = (self.spec, self.options);
        collect_facts::read_cluster(self.site, &self.kube, wanted, Some(self.run.as_ref())).await
    }

    pub(super) async fn reconcile(&self) -> Result<OperationReport, OperationStop> {
        let facts = self.read_facts().await?;
        let drift = compare::compare(&facts);
        let mut notes = [drift.describe_differences(), drift.notes.clone()].concat();
        let checked = async {
            let plan = plan::plan(&facts, &drift, self.options)?;
            notes.extend(plan.notes);
            notes.extend(self.check_actions(&facts, &plan.actions).await?);
            Ok::<_, OperationStop>(plan.actions)
        };
        let actions = match checked.await {
            Ok(actions) if !actions.is_empty() => actions,
            // The differences are shown also where no step follows.
            other => {
                self.run.emit_synced(RunEvent::Plan {
                    title: TITLE.to_owned(),
                    notes,
                    steps: Vec::new(),
                })?;
                other?;
                return self.finish_without_steps(&drift).await;
            }
        };
        let planned = actions.iter().map(|action| {
            let mut step = action.planned_step(facts.version);
            // Only titles show whether this is still the plan that was agreed to.
            if action.kind == DifferenceKind::Relabel {
                let nodes = action
                    .hosts
                    .iter()
                    .filter_map(|host| facts.host(host)?.node.as_ref());
                let mut marks: Vec<String> = nodes.map(|node| node.marks.to_string()).collect();
                marks.dedup();
                step.title = format!("{}: {}", step.title, marks.join("; "));
            }
            step
        });
        let part = PlanPart {
            planned: planned.collect(),
            notes,
            ..PlanPart::default()
        };
        let manner = self.options.manner();
        driver::show_and_confirm(self.site, self.run, TITLE.to_owned(), &part, manner).await?;
        self.run_actions(&facts, &actions).await
    }

    async fn finish_without_steps(
        &self,
        drift: &compare::ClusterDrift,
    ) -> Result<OperationReport, OperationStop> {
        if !self.options.rolling.plan_only {
            node_marks::record_or_warn(self.site, self.options, self.run).await;
        }
        if !drift.hosts_with(DifferenceKind::Configure).is_empty() {
            let text = "settings differ from the inventory, and apply can't change them; nothing was changed";
            return Err(OperationStop::Nothing(
                text,
                RunEnd::Done,
                super::DRIFT_CODE,
            ));
        }
        let text = match (drift.differences.is_empty(), self.options.rolling.plan_only) {
            (true, _) => "the cluster matches the inventory; nothing was changed",
            (false, true) => return Err(OperationStop::Nothing("", RunEnd::Done, 0)),
            (false, false) => "only --prune removes nodes; nothing was changed",
        };
        Ok(report::from_end(
            RunEnd::Done,
            0,
            Some(text.to_owned()),
            Vec::new(),
        ))
    }

    /// Notes for the plan. What an operation would refuse is refused now, before the first change.
    async fn check_actions(
        &self,
        facts: &DriftFacts,
        actions: &[ApplyAction],
    ) -> Result<Vec<String>, OperationStop> {
        let mut notes = Vec::new();
        if self.spec.workers.is_empty()
            && actions.iter().any(|one| one.kind == DifferenceKind::Remove)
        {
            notes.push(
                "no host is in the group 'kube_node', so no worker node will be left".to_owned(),
            );
        }
        self.verify_leaving(facts, actions).await?;
        // All hosts are still there.
        let site = self.site_for(facts, actions)?;
        // Every plan ends with them, also ours.
        let mut routes = api_route::plan_notes(&site).await;
        routes.extend(crate::engine::playbook_path::plan_notes(&site, self.run)?);
        for (index, action) in actions.iter().enumerate() {
            check_cancelled(self.stop)?;
            let Some(operation) = self.choose_operation(facts, action, true) else {
                continue;
            };
            let title = action.planned_step(facts.version).title;
            // New nodes take the pods and the votes of one that leaves.
            let follows_join = action.kind == DifferenceKind::Remove
                && actions[..index]
                    .iter()
                    .any(|other| other.kind == DifferenceKind::Join);
            // The API server of a node that leaves is not upgraded, and would hold back the workers.
            let follows_plane = action.kind == DifferenceKind::Upgrade
                && super::carry_out::list_leaving(facts, &actions[..index])
                    .iter()
                    .any(|host| host.is_plane);
            match operation.preview(&site, self.run, self.stop).await? {
                Ok(own) => {
                    // The upgrade lists the nodes that leave before it.
                    let is_void = |note: &str| self.options.prune.is_some() && note.starts_with("not upgraded:");
                    let own = own.iter().filter(|note| !routes.contains(note) && !is_void(note));
                    notes.extend(own.map(|note| format!("{title}: {note}")));
                }
                Err(why) if follows_join || follows_plane || index > 0 && facts.is_unsettled() => notes.push(format!(
                    "{title}: not possible yet, and checked again after the steps before it: {why}"
                )),
                Err(why) => return Err(why.into()),
            }
        }
        if let Some(limit) = self.options.rolling.backup_age
            && actions.iter().any(|action| action.needs_backup)
        {
            match recent_backup::require_recent_backup(self.site, limit).await {
                Ok(set) => notes.push(format!("the backup {set} is recent and verified")),
                // A plan is often made where the backups are not.
                Err(why) if self.options.rolling.plan_only => {
                    notes.push(format!("applying this plan needs a backup: {why}"));
                }
                Err(why) => return Err(why.into()),
            }
        }
        Ok(notes)
    }

    /// For the hosts that these actions remove.
    pub(super) async fn verify_leaving(
        &self,
        facts: &DriftFacts,
        actions: &[ApplyAction],
    ) -> Result<(), StepFailure> {
        let site = self.site_for(facts, actions)?;
        for host in super::carry_out::list_leaving(facts, actions) {
            let is_fenced = self.options.fenced.contains(&host.name);
            leaving_hosts::verify_machine(&site, &self.kube, host, is_fenced).await?;
        }
        Ok(())
    }
}
