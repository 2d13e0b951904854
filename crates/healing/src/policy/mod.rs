//! Decides which action each node gets, or why it gets none. The code is pure: all inputs are
//! arguments and decisions are returned, so that a simulation can run thousands of scenarios.

mod diagnosis;
mod evaluate;
mod failure_counter;
mod fleet_state;
mod guards;
mod incident;
#[cfg(test)]
mod incident_tests;
mod next_action;
mod observation;
mod reconnect_grace;

pub use diagnosis::{Diagnosis, FailureKind, diagnose};
pub use evaluate::{EtcdCount, Evaluation, NodeDecision, PolicyInput, evaluate};
pub use failure_counter::FailureCounter;
pub use fleet_state::{FleetState, HealRequest, HealingPause, HostHistory, PauseScope};
pub use guards::{BlockedByGuard, SafetyGuard, describe_closed_window, describe_pause};
pub use incident::{ActionResult, AppliedChanges, IncidentPhase, NodeIncident};
pub use next_action::{HealingAction, MISSED_FOR, NextAction, can_help};
pub use observation::{
    ApiStatus, CheckResult, CheckStatus, CordonStatus, NodeObservation, SshStatus,
};
pub use reconnect_grace::ReconnectGrace;
