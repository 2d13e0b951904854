//! Plans the replacement of a machine that still lives, as if it were lost. No I/O.

use super::ReplaceOptions;
use kopsrun_state::{AssumedLoss, ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::{OperationError, RunContext};

/// A replacement that the plan allows.
#[derive(Clone)]
pub struct ReplacementForecast {
    /// Why the successor would lack some of the node's own settings, if it would.
    pub unsaved_settings: Option<OperationError>,
    /// True if the node's own settings can't be read.
    pub are_settings_unknown: bool,
}

/// Makes the plan of `replace-node` for an empty machine at the address of `machine`, and refuses as
/// that would. `cx` must only show plans.
pub fn forecast_replacement(
    cx: &RunContext,
    machine: AssumedLoss,
    state: &ClusterState,
) -> PlanResult<ReplacementForecast> {
    let options = ReplaceOptions {
        node: machine.host.clone(),
        // Other maintenance passes, and an option leads past it.
        despite_others: true,
        ..ReplaceOptions::default()
    };
    let findings = state.assume_lost(machine, || options.decide_hosts(cx, state))?;
    if let Some(member) = &findings.member {
        member.require_certificates()?;
    }

    let mut unsaved_settings = Ok(None);
    if let Some(node) = &findings.node
        && let Some(join) = &node.join
        && let Some(old) = &node.before
    {
        unsaved_settings = join.find_unsaved_settings(old, state).attempt()?;
    }
    Ok(ReplacementForecast {
        are_settings_unknown: unsaved_settings.is_err(),
        unsaved_settings: unsaved_settings.unwrap_or_default(),
    })
}
