//! `kopsrun runs dismiss`: ends a run that nobody will resume.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::shared_args::{OutputFormat, RecordArgs};
use crate::cli::{prompt, run_record};
use crate::journal::{self, EventSink, RecordedRun, RunEnd, RunEvent};
use crate::step_engine::hint::suggest_command;
use crate::step_engine::list_shared_intents;
use clap::Args;

/// Dismiss an unfinished run that you will not resume
///
/// The run is no longer listed as unfinished. Its record is kept. Nothing is changed or rolled back in the cluster.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun runs dismiss 4f2a")]
pub(super) struct DismissRunArgs {
    /// Run id, the last characters of it, or `last`
    #[arg(value_name = "RUN")]
    id: String,
    /// Do not ask, even if the run has already started its steps
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    records: RecordArgs,
}

pub(super) fn run(args: &DismissRunArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let root = run_record::root(&args.records, context);
    let id = journal::find_outermost(&root, journal::find(&root, &args.id)?);
    let (meta, records) = journal::open(&root, &id)?;
    let id = &meta.id;
    if let Some(run) = journal::summary(&root, id).filter(|run| !run.is_unfinished()) {
        let why = format!(
            "the run {id} can't be dismissed: its state is '{}'",
            run.state.name()
        );
        return Err(CliFailure::new(ExitKind::Refused, why));
    }

    let events = || records.iter().map(|record| &record.event);
    let has_steps = events().any(|event| matches!(event, RunEvent::StepStarted { .. }));
    let has_plan = events().any(|event| matches!(event, RunEvent::Plan { .. }));
    if has_steps && !args.yes {
        let risk = format!("run {id} has started its steps, and their changes are not rolled back");
        if !(context.interactive && prompt::confirm(&format!("The {risk}. Dismiss it?"))) {
            return Err(CliFailure::new(ExitKind::Refused, format!("the {risk}"))
                .hint(suggest_command("finish it", "kopsrun resume").value(&id))
                .hint(
                    suggest_command("or dismiss it anyway", "kopsrun runs dismiss")
                        .value(&id)
                        .words("--yes"),
                ));
        }
    }

    // `Refused` promises that nothing was changed.
    let (end, exit) = if has_plan && !has_steps {
        (RunEnd::Refused, ExitKind::Refused)
    } else {
        (RunEnd::Failed, ExitKind::Failed)
    };

    let user = run_record::user(context);
    let mut keys = Vec::new();
    let mut children = journal::list_since(&root, meta.started)?;
    children.retain(|run| run.meta.parent.as_ref() == Some(id) && run.is_unfinished());
    for id in children.iter().map(|run| &run.meta.id).chain([id]) {
        let (run, _) = RecordedRun::reopen(&root, id, &user, None)?;
        keys.extend(list_shared_intents(run.dir()));
        run.emit_synced(RunEvent::RunFinished {
            end,
            exit_code: exit.code(),
            message: Some(format!("dismissed by {user}")),
            next: Vec::new(),
            commands: None,
        })
        .map_err(run_record::unwritable)?;
    }

    match context.format {
        OutputFormat::Text => {
            context.print(&format!(
                "dismissed the run {id}: kopsrun {}\n",
                meta.line()
            ))?;
            for key in keys {
                context.print(&format!("the same command still continues its work, also on other controllers; to end that: etcdctl del --prefix {key}\n"))?;
            }
        }
        OutputFormat::Json => {
            context.print_json(&serde_json::json!({ "dismissed": id, "intents": keys }))?;
        }
    }
    Ok(0)
}
