//! The trial start as a step, before the first change or drain.

use crate::engine::step::StepDefinition;
use crate::engine::{PlanPart, RunContext, StepFailure};
use crate::tools::backup::trial_start::{NOT_SHOWN, TrialChange, TrialStart};
use std::sync::Arc;

/// A step on the first of the hosts that can have it; otherwise a note that says why there is none. `subject`: what is tried.
pub(crate) async fn plan_trial(
    cx: &RunContext,
    hosts: &[String],
    (id, subject): (&str, &str),
    change: impl Fn(&str) -> TrialChange,
) -> PlanPart {
    let trial = match TrialStart::prepare(&cx.site, hosts, change).await {
        Ok(trial) => trial,
        Err(why) => {
            return PlanPart::from_notes(vec![format!(
                "there is NO trial start of {subject}: {why}"
            )]);
        }
    };
    let step = StepDefinition::once(id, run)
        .title(format!("Try {subject} on a copy of the data"))
        .sentence(format!(
            "start API server, controller manager and scheduler on {}, cut off from the network",
            trial.host()
        ));
    PlanPart::from_steps([step.bind_context(&Arc::new((cx.clone(), trial)))])
}

async fn run((cx, trial): &(RunContext, TrialStart)) -> Result<String, StepFailure> {
    match trial.run(&cx.site, cx.wait()).await {
        Ok(result) => Ok(format!("{result}; {NOT_SHOWN}")),
        Err(why) if cx.stop.is_cancelled() => Err(why),
        Err(why) => Err(why.hint(
            "if only the trial start has this problem, and not the cluster, add: --without-trial",
        )),
    }
}
