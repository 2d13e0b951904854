//! The step that runs the trial start, before the first change or drain.

use kopsrun_state::{ClusterHost, ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_options;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, PlanPart, RunContext, groups};
use kopsrun_tools::backup::trial_start::{NO_HOST, NOT_SHOWN, TrialChange, TrialStart};
use std::sync::Arc;

struct TrialContext {
    cx: RunContext,
    trial: TrialStart,
}

/// Plans a trial start on the first of `hosts` that can run one. If none can, returns only a note
/// with the reason. `subject` names what is tried.
pub fn plan_trial(
    cx: &RunContext,
    hosts: &[String],
    id: &str,
    subject: &str,
    change: impl Fn(&str) -> TrialChange,
    state: &ClusterState,
) -> PlanResult<PlanPart> {
    let site = &cx.site;
    let mut why = NO_HOST.to_owned();
    for host in hosts.iter().filter(|host| groups::is_member(site, host)) {
        // A host that can't be read is passed over, like any other that can't run the trial start.
        match prepare_trial(site, state.host(host), change(host)).attempt()? {
            Ok(trial) => return Ok(plan_step(cx, id, subject, trial)),
            Err(failure) => why = failure.message,
        }
    }

    let note = format!("there is NO trial start of {subject}: {why}");
    Ok(PlanPart::from_notes(vec![note]))
}

fn prepare_trial(
    site: &ClusterSite,
    host: ClusterHost<'_>,
    change: TrialChange,
) -> PlanResult<TrialStart> {
    let uses_kms = host.uses_kms();
    let machine = host.machine()?;
    Ok(TrialStart::new(
        site, host.name, machine, uses_kms?, change,
    )?)
}

fn plan_step(cx: &RunContext, id: &str, subject: &str, trial: TrialStart) -> PlanPart {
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

async fn run(context: &TrialContext) -> Result<String, OperationError> {
    let TrialContext { cx, trial } = context;
    let result = trial.run(&cx.site, cx.wait()).await.map_err(|why| {
        if why.message.contains("unknown flag") {
            why.hint("a flag that no node has yet comes from the inventory, or from the ConfigMap kubeadm-config: remove it there")
        } else {
            why
        }
    });

    match result {
        Ok(result) => Ok(format!("{result}; {NOT_SHOWN}")),
        Err(why) if cx.stop.is_cancelled() => Err(why),
        Err(why) => Err(why.hint(suggest_options(
            "if only the trial start has this problem, and not the cluster, add",
            "--skip-check=trial-start",
        ))),
    }
}
