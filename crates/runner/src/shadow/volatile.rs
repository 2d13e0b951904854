//! Values that come from the clock or from random numbers. They differ in each run, so a replay can't check them.

use super::findings::{FindingKind, ShadowFinding};
use crate::keywords::render;
use crate::module_call::ModuleCall;

/// Whether this one argument uses the clock or random numbers. No, if the task doesn't have it as an entry of its own.
pub(super) fn is_volatile_argument(call: &ModuleCall<'_>, name: &str) -> bool {
    let args = &call.attempt.task.args;
    let written = match name {
        "_raw_params" => args.free_form.as_ref().or_else(|| args.get(name)),
        name => args.get(name),
    };
    let templar = call.templar.with_usage_tracking();
    written.is_some_and(|var| render(&templar, var).is_ok()) && templar.is_volatile()
}

/// Turns a difference into something that is unchecked.
pub(super) fn to_unchecked(mut finding: ShadowFinding) -> ShadowFinding {
    finding.kind = FindingKind::Volatile;
    finding.message += ", but the time or a random value is used there";
    finding
}
