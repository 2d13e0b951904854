//! The step that runs the trial start, before the first change or drain.

use crate::engine::step::StepDefinition;
use crate::engine::{PlanPart, RunContext, StepFailure};
use crate::tools::backup::trial_start::{NOT_SHOWN, TrialChange, TrialStart};
use std::sync::Arc;

struct TrialContext {
    cx: RunContext,
    trial: TrialStart,
}

/// Plans a trial start on the first of `hosts` that can run one. If none can, returns only a note
/// with the reason. `subject` names what is tried.
pub(crate) async fn plan_trial(
    cx: &RunContext,
    hosts: &[String],
    id: &str,
    subject: &str,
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
    let context = TrialContext {
        cx: cx.clone(),
        trial,
    };
    PlanPart::from_steps([step.bind_context(&Arc::new(context))])
}

async fn run(context: &TrialContext) -> Result<String, StepFailure> {
    let TrialContext { cx, trial } = context;
    match trial.run(&cx.site, cx.wait()).await {
        Ok(result) => Ok(format!("{result}; {NOT_SHOWN}")),
        Err(why) if cx.stop.is_cancelled() => Err(why),
        Err(why) => Err(why.hint(
            "if only the trial start has this problem, and not the cluster, add: --without-trial",
        )),
    }
}
