//! The plan of an operation: notes for the operator, and steps in their order.

use super::intents::PlanIntent;
use super::{PlanImpact, SharedStep, planned_step, step};
use kopsrun_journal::PlannedStep;

/// A whole plan, as the driver shows and runs it. If it has no steps, the operator is not asked,
/// and the operation's report follows at once.
#[derive(Default)]
pub struct OperationPlan {
    /// An imperative sentence. With a question mark added, it is the confirmation question. Empty
    /// if there is nothing to show.
    pub title: String,
    pub part: PlanPart,
}

impl OperationPlan {
    pub fn new(title: impl Into<String>, mut part: PlanPart) -> Self {
        PlanImpact::sort_notes(&mut part.notes);
        let title = title.into();
        Self { title, part }
    }
}

/// Steps that belong together.
#[derive(Default, Clone)]
pub struct PlanPart {
    /// Sentences for the operator who approves the plan. See [`PlanImpact`] for their order.
    pub notes: Vec<String>,
    /// Sentences that are shown only with `-v`: long lists, and numbers that nobody decides by.
    pub details: Vec<String>,
    /// The steps as the plan shows them. With `--plan`, some may have no entry in `steps`, because
    /// their host is not connected.
    pub planned: Vec<PlannedStep>,
    /// Steps that change nothing, and wait until what the plan assumes is true. They run before all
    /// `steps`, and their failure is a refusal.
    pub first_waits: Vec<SharedStep>,
    /// Steps that leave the cluster as it is. They follow the first waits, and precede the intents
    /// and the driver's record of the cluster's health.
    pub preparation: Vec<SharedStep>,
    pub steps: Vec<SharedStep>,
    /// The intents, which are saved before the first change.
    pub intents: Vec<PlanIntent>,
    pub effects: PlanEffects,
}

/// The intended differences in the cluster after the steps. The driver treats anything else that
/// got worse as a failure.
#[derive(Debug, Default, Clone)]
pub struct PlanEffects {
    /// Nodes that must be gone.
    pub removed_nodes: Vec<String>,
    /// Nodes whose machine is gone, but that may still count as Ready when the plan is made.
    pub dead_nodes: Vec<String>,
    /// Hosts whose etcd and control plane stop.
    pub retired_hosts: Vec<String>,
    /// Hosts that get an API server, and aren't in the inventory's group yet.
    pub new_control_plane_hosts: Vec<String>,
    /// Workloads whose downtime the operator has agreed to.
    pub stranded_workloads: Vec<String>,
    /// The keys of the data sets that lose a copy, so that their rebuild is not waited for.
    pub reduced_data: Vec<String>,
    /// Hints for the final report.
    pub left_to_do: Vec<String>,
    /// True if Kubernetes was down when the plan was made. Only the driver sets it.
    pub is_unwatched: bool,
}

impl PlanPart {
    pub fn new(notes: Vec<String>, steps: Vec<SharedStep>) -> Self {
        let planned = steps.iter().map(|step| planned_step(step.as_ref()));
        Self {
            planned: planned.collect(),
            notes,
            details: Vec::new(),
            first_waits: Vec::new(),
            preparation: Vec::new(),
            steps,
            intents: Vec::new(),
            effects: PlanEffects::default(),
        }
    }

    pub fn from_notes(notes: Vec<String>) -> Self {
        Self::new(notes, Vec::new())
    }

    pub fn from_steps(steps: impl IntoIterator<Item = SharedStep>) -> Self {
        Self::new(Vec::new(), steps.into_iter().collect())
    }

    /// Returns a part with one of the [`Self::first_waits`]. Put it before all parts with steps, so
    /// that the plan shows it where it runs.
    pub fn from_first_wait(wait: SharedStep) -> Self {
        Self {
            planned: vec![planned_step(wait.as_ref())],
            first_waits: vec![wait],
            ..Self::default()
        }
    }

    /// Makes the steps of this part its [`Self::preparation`]. Only first waits may precede it.
    pub fn into_preparation(mut self) -> Self {
        self.preparation.append(&mut self.steps);
        self
    }

    /// Joins `parts` in their order.
    pub fn concat<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let parts = parts.into_iter().cloned();
        parts.fold(Self::default(), Self::followed_by)
    }

    /// Adds an intent: data that a later run can't read from the cluster (see `crate::intents`).
    /// `node` is the node that it is about, if any.
    pub fn with_intent(
        mut self,
        file: &'static str,
        node: Option<&str>,
        intent: &impl serde::Serialize,
    ) -> Self {
        self.intents.push(PlanIntent {
            file,
            node: node.map(str::to_owned),
            content: serde_json::json!(intent),
        });
        self
    }

    pub fn with_notes(mut self, notes: impl IntoIterator<Item = String>) -> Self {
        self.notes.extend(notes);
        self
    }

    /// Adds the note about the duration, unless there are no steps.
    pub fn with_time(self, minutes: usize) -> Self {
        let has_steps = !self.planned.is_empty();
        self.with_notes(has_steps.then(|| PlanImpact::estimate_time(minutes)))
    }

    pub fn with_effects(self, effects: PlanEffects) -> Self {
        self.followed_by(Self {
            effects,
            ..Self::default()
        })
    }

    /// Appends `step`, if there is one.
    pub fn ends_with(self, step: Option<SharedStep>) -> Self {
        self.followed_by(Self::from_steps(step))
    }

    /// Makes each step a point of no return, so that none is undone after a failure. Use it if an
    /// earlier run has passed a point of no return that depends on these steps.
    pub fn without_undo(mut self) -> Self {
        self.steps = self.steps.into_iter().map(step::make_final).collect();
        self
    }

    /// Appends `other` to this part.
    pub fn followed_by(mut self, other: Self) -> Self {
        self.notes.extend(other.notes);
        self.details.extend(other.details);
        self.planned.extend(other.planned);
        self.first_waits.extend(other.first_waits);
        self.preparation.extend(other.preparation);
        self.steps.extend(other.steps);
        self.intents.extend(other.intents);

        let effects = &mut self.effects;
        let more = other.effects;
        effects.removed_nodes.extend(more.removed_nodes);
        effects.dead_nodes.extend(more.dead_nodes);
        effects.retired_hosts.extend(more.retired_hosts);
        effects
            .new_control_plane_hosts
            .extend(more.new_control_plane_hosts);
        effects.stranded_workloads.extend(more.stranded_workloads);
        effects.reduced_data.extend(more.reduced_data);
        effects.left_to_do.extend(more.left_to_do);
        self
    }
}
