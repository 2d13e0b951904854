//! Decides what is done about which node, and what isn't and why. Pure: everything that is known comes in, decisions come out, so
//! that a simulation can try ten thousand bad days.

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
pub use evaluate::{ClusterState, EtcdCount, Evaluation, NodeDecision, evaluate};
pub use failure_counter::FailureCounter;
pub use fleet_state::{FleetState, HealRequest, HealingPause, HostHistory, PauseScope};
pub use guards::{BlockedByGuard, SafetyGuard, describe_closed_window, describe_pause};
pub use incident::{ActionResult, AppliedChanges, IncidentPhase, NodeIncident};
pub use next_action::{HealingAction, MISSED_FOR, NextAction, can_help};
pub use observation::{
    ApiStatus, CheckResult, CheckStatus, CordonStatus, NodeObservation, SshStatus,
};
pub use reconnect_grace::ReconnectGrace;
