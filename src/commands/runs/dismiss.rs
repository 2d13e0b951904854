//! `kopsrun runs dismiss`: ends a run that nobody will resume.

use super::history;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::stderr_progress::StderrProgress;
use crate::cli::{block_on, prompt, run_record};
use crate::journal::{self, EventSink, RecordedRun, RunEnd, RunEvent, RunSummary};
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::{OperatorHint, suggest_command};
use crate::step_engine::list_shared_intents;
use crate::step_engine::overtaken::DISMISSED;
use crate::step_engine::shared_history::{self, RunEntry};
use clap::Args;

/// Dismiss an unfinished run that you will not resume
///
/// The run is no longer listed as unfinished, on any controller. Its record is kept. Nothing is changed or rolled back in the cluster.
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
    operation: OperationArgs,
}

pub(super) fn run(args: &DismissRunArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let root = run_record::root(&args.operation.records, context);
    let id = match journal::find(
        &root,
        &history::resolve_last(&args.id, &args.operation, context)?,
    ) {
        Ok(id) => journal::find_outermost(&root, id),
        Err(why) => {
            let (site, entry) = history::find_remote_run(&args.id, why, &args.operation, context)?;
            return dismiss_remote(args, &site, entry, context);
        }
    };
    let mut has_steps = false;
    let mut has_plan = false;
    let meta = journal::visit_events(&root, &id, |record| {
        has_steps |= matches!(record.event, RunEvent::StepStarted { .. });
        has_plan |= matches!(record.event, RunEvent::Plan { .. });
    })?;
    let id = &meta.id;
    journal::summary(&root, id).map_or(Ok(()), |run| require_unfinished(&run))?;

    if has_steps {
        let finish = suggest_command("finish it", "kopsrun resume").value(&id);
        confirm_dismissal(args, id, finish, context)?;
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
        let run = RecordedRun::reopen(&root, id, &user, None)?;
        keys.extend(list_shared_intents(run.dir()));
        run.emit_synced(RunEvent::RunFinished {
            end,
            exit_code: exit.code(),
            message: Some(format!("{DISMISSED} {user}")),
            next: Vec::new(),
            commands: None,
        })
        .map_err(run_record::unwritable)?;
        if has_steps && run.meta().parent.is_none() {
            share_dismissal(args, &run, context);
        }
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

fn require_unfinished(run: &RunSummary) -> Result<(), CliFailure> {
    if run.is_unfinished() {
        return Ok(());
    }
    let why = format!(
        "the run {} can't be dismissed: its state is '{}'",
        run.meta.id,
        run.state.name()
    );
    Err(CliFailure::new(ExitKind::Refused, why))
}

fn confirm_dismissal(
    args: &DismissRunArgs,
    id: &str,
    finish: OperatorHint,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let risk = format!("run {id} has started its steps, and their changes are not rolled back");
    if args.yes || context.interactive && prompt::confirm(&format!("The {risk}. Dismiss it?")) {
        return Ok(());
    }
    let dismiss = suggest_command("or dismiss it anyway", "kopsrun runs dismiss");
    Err(CliFailure::new(ExitKind::Refused, format!("the {risk}"))
        .hint(finish)
        .hint(dismiss.value(id).words("--yes")))
}

/// Tells the other controllers, through the stores of the run's own inventory.
fn share_dismissal(args: &DismissRunArgs, run: &RecordedRun, context: &CommandContext) {
    let mut operation = args.operation.clone();
    if !run.meta().inventory.is_empty() {
        operation.hosts.inventory.clone_from(&run.meta().inventory);
    }
    match operation.site(context) {
        Ok(site) => run_record::share_finished(&site, run, context),
        Err(why) => run_record::warn_of_unshared(&why),
    }
}

/// Adds an end to the entry of another controller's run.
fn dismiss_remote(
    args: &DismissRunArgs,
    site: &ClusterSite,
    mut entry: RunEntry,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let id = &entry.meta.id.clone();
    require_unfinished(&entry.to_summary())?;
    // This controller's signature would make all of the entry trusted.
    if entry.is_untrusted {
        let why = format!("the run {id} can't be dismissed: no trusted key has signed its entry");
        return Err(CliFailure::new(ExitKind::Refused, why));
    }
    let finish = "to finish it, run the same command".into();
    confirm_dismissal(args, id, finish, context)?;

    let own = run_record::describe_run("runs dismiss", &[], &[], context);
    entry.dismiss(format!("{}@{}", own.user, own.host), own.started);
    block_on(context, async {
        shared_history::send_entry(site, &entry, &StderrProgress).await;
        Ok(())
    })?;

    match context.format {
        OutputFormat::Text => context.print(&format!(
            "dismissed the run {id}: kopsrun {}\n",
            entry.meta.line()
        ))?,
        OutputFormat::Json => {
            context.print_json(&serde_json::json!({ "dismissed": id, "intents": [] }))?;
        }
    }
    Ok(0)
}
