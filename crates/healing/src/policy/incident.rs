//! What is remembered of an incident, so that the next leader can resume it.

use crate::settings::{RemedyStep, StepKind};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// What keeps a node from being isolated for so long doesn't go away by itself.
const STUBBORN: SignedDuration = SignedDuration::from_mins(30);

/// An incident of one node, written before each act and after it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIncident {
    pub rule: String,
    /// What was wrong when it began.
    pub why: String,
    pub since: Timestamp,
    pub phase: IncidentPhase,
    #[serde(default, skip_serializing_if = "AppliedChanges::is_nothing")]
    pub ours: AppliedChanges,
    /// Which boot the machine was in before the reboot was requested: another one shows that it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<String>,
    /// Since when all checks are fine again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub well: Option<Timestamp>,
    /// A person wants the first step, whatever the checks say.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub asked: bool,
    /// A cloud says that it has replaced the machine. That is no proof of a healthy node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
}

/// How far it came. Isolating, acting and undoing are intents: whoever finds one goes on with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "is")]
pub enum IncidentPhase {
    Isolating,
    /// The next rung of the rule's ladder, from 0, is to be chosen.
    Climbing {
        next: usize,
    },
    /// On this rung.
    Acting {
        step: usize,
    },
    /// It was done; the node has until then to be well.
    Verifying {
        step: usize,
        until: Timestamp,
    },
    Undoing,
    /// Nothing is left to try: it stays as it is until it is well, or a person comes.
    NeedsHuman {
        why: String,
    },
    /// A person has taken it back into service: nothing more is done until it was well once.
    Vetoed,
}

impl IncidentPhase {
    /// Somebody works on the node, or waits for it.
    pub fn in_flight(&self) -> bool {
        !matches!(self, Self::NeedsHuman { .. } | Self::Vetoed)
    }

    /// It is on its way to a step, or in it.
    pub fn has_begun(&self) -> bool {
        matches!(
            self,
            Self::Isolating | Self::Climbing { .. } | Self::Acting { .. }
        )
    }

    /// What metrics and people call it.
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

/// What healing did to the node, and so may take back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppliedChanges {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cordon: bool,
    /// `key=value:NoSchedule`
    #[serde(skip_serializing_if = "Option::is_none")]
    pub taint: Option<String>,
}

impl AppliedChanges {
    pub fn is_nothing(&self) -> bool {
        *self == Self::default()
    }
}

/// How an act ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ActionResult {
    Done,
    /// It didn't work; the next step follows.
    Failed(String),
    /// Pods can't leave, and the node went back into service.
    GivenUp(String),
    /// A person took the node back into service in the meantime.
    Vetoed,
    /// The cloud has replaced the machine. The node's object may have gone with the old one.
    Replaced,
    /// It has stopped before something that can't be undone, for this reason. It goes on when the guards allow it again.
    Deferred(String),
}

impl NodeIncident {
    /// What is remembered after the act that the phase names has ended. None: the incident is over.
    #[must_use]
    pub fn after_action(
        mut self,
        ended: &ActionResult,
        steps: &[RemedyStep],
        now: Timestamp,
    ) -> Option<Self> {
        let wait = |step: usize| steps.get(step).map_or(SignedDuration::ZERO, |one| one.wait);
        let kind = |step: usize| steps.get(step).map(|one| one.remedy.kind());
        if matches!(ended, ActionResult::Deferred(_)) {
            return Some(self);
        }
        self.asked &= self.phase == IncidentPhase::Isolating;
        self.replaced |= *ended == ActionResult::Replaced;
        self.phase = match (self.phase, ended) {
            (IncidentPhase::Undoing, ActionResult::Done) => return None,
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
            // Half of it may be done, and the cordon not yet: what is missing isn't a person's word.
            (IncidentPhase::Isolating, ActionResult::Failed(_))
                if now.duration_since(self.since) < STUBBORN =>
            {
                IncidentPhase::Isolating
            }
            (IncidentPhase::Isolating, ActionResult::Failed(why)) => {
                IncidentPhase::NeedsHuman { why: why.clone() }
            }
            (IncidentPhase::Isolating, _) => IncidentPhase::Climbing { next: 0 },
            // systemd goes on trying a service that didn't start, so it has its `wait` before a harsher step follows.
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
