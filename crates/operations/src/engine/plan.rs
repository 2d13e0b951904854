//! What an operation is going to do: notes for the operator, and steps in their order.

use super::intents::PlanIntent;
use super::{SharedStep, planned_step, step};
use kopsrun_journal::PlannedStep;

/// A whole plan, as the driver shows and runs it. Where it has no step, nobody is asked, and the operation's report follows at once.
#[derive(Default)]
pub(crate) struct OperationPlan {
    /// An imperative. With a question mark it is the question. Empty: there is nothing to show.
    pub(crate) title: String,
    pub(crate) part: PlanPart,
}

impl OperationPlan {
    pub(crate) fn new(title: impl Into<String>, part: PlanPart) -> Self {
        let title = title.into();
        Self { title, part }
    }
}

/// Steps that belong together.
#[derive(Default, Clone)]
pub(crate) struct PlanPart {
    /// Sentences for the person who decides.
    pub(crate) notes: Vec<String>,
    /// As the plan shows them. With `--plan` there may be some that have no entry in `steps`, because their host is not connected.
    pub(crate) planned: Vec<PlannedStep>,
    pub(crate) steps: Vec<SharedStep>,
    /// They are written down before the first change.
    pub(crate) intents: Vec<PlanIntent>,
    pub(crate) effects: PlanEffects,
}

/// How the cluster differs on purpose when the steps are done. The driver takes everything else that got worse for a failure.
#[derive(Debug, Default, Clone)]
pub(crate) struct PlanEffects {
    /// Nodes that must be gone.
    pub(crate) removed_nodes: Vec<String>,
    /// Hosts whose etcd and control plane stop.
    pub(crate) retired_hosts: Vec<String>,
    /// Hosts that get an API server, and aren't in the inventory's group yet.
    pub(crate) new_planes: Vec<String>,
    /// Workloads whose downtime the operator has agreed to.
    pub(crate) stranded_workloads: Vec<String>,
    /// Hints for the last lines.
    pub(crate) left_to_do: Vec<String>,
    /// Kubernetes was down when the plan was made. Only the driver sets it.
    pub(crate) is_unwatched: bool,
}

impl PlanPart {
    pub(crate) fn new(notes: Vec<String>, steps: Vec<SharedStep>) -> Self {
        let planned = steps.iter().map(|step| planned_step(step.as_ref(), false));
        Self {
            planned: planned.collect(),
            notes,
            steps,
            intents: Vec::new(),
            effects: PlanEffects::default(),
        }
    }

    pub(crate) fn from_notes(notes: Vec<String>) -> Self {
        Self::new(notes, Vec::new())
    }

    pub(crate) fn from_steps(steps: impl IntoIterator<Item = SharedStep>) -> Self {
        Self::new(Vec::new(), steps.into_iter().collect())
    }

    /// These parts, one after the other.
    pub(crate) fn concat<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let parts = parts.into_iter().cloned();
        parts.fold(Self::default(), Self::followed_by)
    }

    /// With what a later run can't read from the cluster (`engine::intents`). `node`: the one that it is about, if any.
    pub(crate) fn with_intent(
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

    pub(crate) fn with_effects(self, effects: PlanEffects) -> Self {
        self.followed_by(Self {
            effects,
            ..Self::default()
        })
    }

    /// One more step at its end, if there is one.
    pub(crate) fn ends_with(self, step: Option<SharedStep>) -> Self {
        self.followed_by(Self::from_steps(step))
    }

    /// For steps on which a point of no return rests that an earlier run has passed: when one fails now, none is undone.
    pub(crate) fn without_undo(mut self) -> Self {
        self.steps = self.steps.into_iter().map(step::make_final).collect();
        self
    }

    /// This part, and then the other.
    pub(crate) fn followed_by(mut self, other: Self) -> Self {
        self.notes.extend(other.notes);
        self.planned.extend(other.planned);
        self.steps.extend(other.steps);
        self.intents.extend(other.intents);
        let (own, more) = (&mut self.effects, other.effects);
        own.removed_nodes.extend(more.removed_nodes);
        own.retired_hosts.extend(more.retired_hosts);
        own.new_planes.extend(more.new_planes);
        own.stranded_workloads.extend(more.stranded_workloads);
        own.left_to_do.extend(more.left_to_do);
        self
    }
}
