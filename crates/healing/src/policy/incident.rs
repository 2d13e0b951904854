//! The persistent state of an incident, from which the next leader can resume it.

use crate::settings::{RemedyStep, StepKind};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// If isolating a node still fails after this time, the incident needs manual action.
const ISOLATION_LIMIT: SignedDuration = SignedDuration::from_mins(30);

/// The age of an incident until which it waits for an application's data. Other nodes wait for its
/// slot meanwhile.
const DATA_LIMIT: SignedDuration = SignedDuration::from_mins(30);

/// An incident of one node. It is stored before and after each action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIncident {
    pub rule: String,
    /// The failure that started the incident.
    pub why: String,
    pub since: Timestamp,
    pub phase: IncidentPhase,
    #[serde(default, skip_serializing_if = "AppliedChanges::is_nothing")]
    pub ours: AppliedChanges,
    /// The boot ID of the machine before the step began. A different ID shows that it rebooted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<String>,
    /// The time since which all checks pass again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub well: Option<Timestamp>,
    /// True if an operator requested healing. The first step then runs even if all checks pass.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub asked: bool,
    /// True if a cloud reports that it replaced the machine. The node may still be unhealthy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
}

/// The progress of an incident. `Isolating`, `Acting` and `Undoing` record an intent: a daemon that
/// finds one of them resumes that action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "is")]
pub enum IncidentPhase {
    Isolating,
    /// Healing escalates: it chooses the next of the rule's steps, starting at index `next`.
    Climbing {
        next: usize,
    },
    /// The rule's step with this index is running.
    Acting {
        step: usize,
    },
    /// The step has finished, and the node has to become healthy before `until`.
    Verifying {
        step: usize,
        until: Timestamp,
    },
    Undoing,
    /// Nothing is left to try. The node stays as it is until it recovers or an operator acts.
    NeedsHuman {
        why: String,
    },
    /// An operator has uncordoned the node. It is left alone until it has been healthy once.
    Vetoed,
}

impl IncidentPhase {
    /// Returns true if healing is working on the node or waiting for it to recover.
    pub fn in_flight(&self) -> bool {
        !matches!(self, Self::NeedsHuman { .. } | Self::Vetoed)
    }

    /// Returns true if a step is being prepared or is running.
    pub fn is_preparing_or_acting(&self) -> bool {
        matches!(
            self,
            Self::Isolating | Self::Climbing { .. } | Self::Acting { .. }
        )
    }

    /// Returns the phase in words for people.
    pub fn describe(&self) -> &'static str {
        match self {
            Self::Isolating => "isolating the node",
            Self::Climbing { .. } => "waiting for the next step",
            Self::Acting { .. } => "running a step",
            Self::Verifying { .. } => "verifying the last step",
            Self::Undoing => "returning the node to service",
            Self::NeedsHuman { .. } => "needs manual action",
            Self::Vetoed => "vetoed: an operator has uncordoned the node",
        }
    }

    /// Returns the name of the phase in metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Isolating => "isolating",
            Self::Climbing { .. } => "climbing",
            Self::Acting { .. } => "acting",
            Self::Verifying { .. } => "verifying",
            Self::Undoing => "undoing",
            Self::NeedsHuman { .. } => "needs-human",
            Self::Vetoed => "vetoed",
        }
    }
}

/// The changes that healing made to the node, and therefore may undo.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppliedChanges {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cordon: bool,
    /// The taint, in the form `key=value:NoSchedule`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub taint: Option<String>,
}

impl AppliedChanges {
    pub fn is_nothing(&self) -> bool {
        *self == Self::default()
    }
}

/// The result of a healing action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ActionResult {
    Done,
    /// The action failed for this reason, so the next step follows.
    Failed(String),
    /// The pods can't be evicted, so the node was returned to service.
    GivenUp(String),
    /// An operator uncordoned the node during the action.
    Vetoed,
    /// The cloud has replaced the machine. The Node may have been deleted with the old machine.
    Replaced,
    /// The action stopped for this reason before a point of no return. It resumes when the guards
    /// allow it again.
    Deferred(String),
    /// Like [`Self::Deferred`], because an application's data need the node. That may last for ever,
    /// and a tenant can cause it, so it ends with a call for manual action.
    DataNeedNode(String),
}

impl NodeIncident {
    /// Returns the incident as it is after the action of the current phase has ended, or `None` if
    /// the incident is over.
    #[must_use]
    pub fn after_action(
        mut self,
        ended: &ActionResult,
        steps: &[RemedyStep],
        now: Timestamp,
    ) -> Option<Self> {
        let wait = |step: usize| {
            steps
                .get(step)
                .map_or(SignedDuration::ZERO, |step| step.wait)
        };
        let kind = |step: usize| steps.get(step).map(|step| step.remedy.kind());
        match ended {
            ActionResult::DataNeedNode(why) if now.duration_since(self.since) > DATA_LIMIT => {
                self.phase = IncidentPhase::NeedsHuman { why: why.clone() };
                return Some(self);
            }
            ActionResult::Deferred(_) | ActionResult::DataNeedNode(_) => return Some(self),
            _ => {}
        }

        // An operator's request covers only the first step, so it outlasts only the isolation.
        self.asked &= self.phase == IncidentPhase::Isolating;
        self.replaced |= *ended == ActionResult::Replaced;
        self.phase = match (self.phase, ended) {
            (IncidentPhase::Undoing, ActionResult::Done) => return None,
            // After a veto, the only action is to undo healing's remaining changes.
            (IncidentPhase::Vetoed, ActionResult::Done) => {
                self.ours = AppliedChanges::default();
                IncidentPhase::Vetoed
            }
            (IncidentPhase::Undoing, _) => IncidentPhase::Undoing,
            (_, ActionResult::Vetoed) => {
                self.ours.cordon = false;
                IncidentPhase::Vetoed
            }
            (_, ActionResult::GivenUp(why)) => {
                self.ours = AppliedChanges::default();
                IncidentPhase::NeedsHuman { why: why.clone() }
            }
            // Stay in this phase and retry. The node may not be cordoned yet, and in a later phase
            // the missing cordon would look like an operator's veto.
            (IncidentPhase::Isolating, ActionResult::Failed(_))
                if now.duration_since(self.since) < ISOLATION_LIMIT =>
            {
                IncidentPhase::Isolating
            }
            (IncidentPhase::Isolating, ActionResult::Failed(why)) => {
                IncidentPhase::NeedsHuman { why: why.clone() }
            }
            (IncidentPhase::Isolating, _) => IncidentPhase::Climbing { next: 0 },
            // systemd keeps retrying a service that failed to start, so a failed restart gets its
            // `wait` before a more disruptive step follows. Other failed steps don't.
            (IncidentPhase::Acting { step }, ActionResult::Failed(_))
                if kind(step) != Some(StepKind::RestartService) =>
            {
                IncidentPhase::Climbing { next: step + 1 }
            }
            (
                IncidentPhase::Acting { step },
                ActionResult::Done | ActionResult::Replaced | ActionResult::Failed(_),
            ) => {
                let until = now.saturating_add(wait(step)).unwrap_or(Timestamp::MAX);
                IncidentPhase::Verifying { step, until }
            }
            (phase, _) => phase,
        };
        Some(self)
    }
}
