//! `kopsrun resume`: continues an interrupted run.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::hint_options::HintOptions;
use crate::cli::operation_args::{OperationArgs, run_request};
use crate::cli::shared_args::OutputFormat;
use crate::cli::stderr_progress::StderrProgress;
use crate::cli::{block_on, prompt, run_record};
use crate::facts::cluster_identity::inventory_key;
use crate::journal::{self, RecordedRun, RunEnd, RunMeta, RunState, RunSummary};
use crate::operations::OperationRequest;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::suggest_command;
use crate::step_engine::{overtaken, shared_history};
use clap::Args;
use std::path::{Path, PathBuf};

/// Resume an interrupted run
///
/// An operation such as replace-node continues with the first step that is not done yet. A play is run again with
/// the same command line, in the same directory. Tasks that are already done change nothing.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun resume\n  kopsrun resume 4f2a\n  kopsrun resume last --yes"
)]
pub(crate) struct ResumeArgs {
    /// Run id, the last characters of it, or `last`
    ///
    /// Without it, the only unfinished run of this inventory is resumed. If there are several, they are listed.
    #[arg(value_name = "RUN")]
    id: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &ResumeArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let root = run_record::root(&args.operation.records, context);
    let id = match &args.id {
        Some(id) => journal::find(&root, id).map_err(|why| {
            CliFailure::from(why)
                .hint("to finish a run of another controller, run its command again")
        })?,
        None => match select_run(args, &root, context)? {
            Some(id) => id,
            None => return Ok(0),
        },
    };
    let id = journal::find_outermost(&root, id);
    let meta = journal::visit_events(&root, &id, drop)?;

    if meta.is_repeated() {
        return repeat(&root, &meta, context);
    }
    if meta.only_plans() {
        let why = format!("the run {id} only showed its plan: nothing to resume");
        return Err(CliFailure::new(ExitKind::Refused, why)
            .hint("to apply the plan, run the command again without --plan"));
    }
    let ended = journal::summary(&root, &id).map(|run| run.state);
    if ended == Some(RunState::Ended(RunEnd::Done)) {
        if context.format == OutputFormat::Text {
            context.print(&format!(
                "the run {id} has already completed: nothing to resume\n"
            ))?;
        }
        return Ok(0);
    }

    let mut operation = args.operation.clone();
    require_same_inventory(&operation.hosts.inventory, &meta, context)?;
    if !meta.inventory.is_empty() {
        operation.hosts.inventory.clone_from(&meta.inventory);
    }
    let mut site = operation.site(context)?;
    if close_finished_runs(&site, &id, context)? {
        return Ok(0);
    }

    site.steps = site.steps.for_resume(&meta)?;
    // Without the inventory, a pasted hint would act on the default cluster.
    let recorded = HintOptions::from_inventory(&meta.inventory, operation.records.clone());
    site.hint_completer = site
        .hint_completer
        .followed_by(recorded.into_completer(context));

    let (request, mut mode) = OperationRequest::from_record(&meta)?;
    // A confirmation that is stored in the run record stays valid.
    mode.yes |= args.yes;
    let observer = Some(run_record::observer(&meta, context)?);
    let run = RecordedRun::reopen(&root, &id, &run_record::user(context), observer)?;
    run_request(&request, mode, &site, run, context)
}

/// Closes the runs that other controllers have finished. Returns true if the run `id` is one of them.
fn close_finished_runs(
    site: &ClusterSite,
    id: &str,
    context: &CommandContext,
) -> Result<bool, CliFailure> {
    let is_over =
        || journal::summary(&site.runs, id).is_some_and(|run| overtaken::is_over(site, &run));
    let was_over = is_over();
    block_on(context, async {
        shared_history::close_finished_runs(site, &StderrProgress).await;
        Ok(())
    })?;
    let is_closed = !was_over && is_over();
    if is_closed && context.format == OutputFormat::Text {
        context.print("nothing to resume\n")?;
    }
    Ok(is_closed)
}

/// Like [`close_finished_runs`], before the question. An inventory that can't be read is reported after it.
fn close_if_finished(
    args: &ResumeArgs,
    meta: &RunMeta,
    context: &CommandContext,
) -> Result<bool, CliFailure> {
    if meta.is_repeated() || meta.inventory.is_empty() {
        return Ok(false);
    }
    let mut operation = args.operation.clone();
    operation.hosts.inventory.clone_from(&meta.inventory);
    let site = operation.site(context);
    site.map_or(Ok(false), |site| {
        close_finished_runs(&site, &meta.id, context)
    })
}

/// Selects the run to resume if none is named: the only unfinished one, after a confirmation.
/// Returns `None` if no run is unfinished.
fn select_run(
    args: &ResumeArgs,
    root: &Path,
    context: &CommandContext,
) -> Result<Option<String>, CliFailure> {
    let inventory = inventory_key(&context.named_sources(&args.operation.hosts));
    let mut all = journal::list(root)?;
    all.retain(|run| {
        // A run that was started on another controller has no inventory.
        let recorded = inventory_key(&run.meta.inventory);
        !run.meta.only_plans()
            && (inventory.is_empty() || recorded.is_empty() || recorded == inventory)
    });

    let runs = list_unfinished(&all);
    let describe = |meta: &RunMeta| format!("{} (kopsrun {})", meta.id, meta.line());
    let why = match runs.as_slice() {
        [] => {
            if context.format == OutputFormat::Text {
                let lines = super::runs::list_unfinished_elsewhere(&args.operation, context)?;
                if lines.is_empty() {
                    context.print("there is no unfinished run: nothing to resume\n")?;
                }
                context.print(&lines.concat())?;
                if let Some(meta) = find_undone(&all) {
                    let line = meta.line();
                    let purpose = format!("the last run failed (kopsrun {line}); to try it again");
                    let hint = suggest_command(purpose, "kopsrun resume").value(&meta.id);
                    let hint = context.hint_completer.complete_hint(&hint);
                    context.print(&format!("{hint}\n"))?;
                }
            }
            return Ok(None);
        }
        // The user must see which run is resumed: an operation may have been confirmed long ago,
        // and a play never asks.
        [meta] => {
            if !args.yes && close_if_finished(args, meta, context)? {
                return Ok(None);
            }
            let question = format!("Resume the run {}?", describe(meta));
            if args.yes || context.interactive && prompt::confirm(&question) {
                return Ok(Some(meta.id.clone()));
            }
            "not confirmed; nothing was resumed (--yes skips the confirmation)".to_owned()
        }
        several => format!("{} runs are unfinished: choose one", several.len()),
    };

    let hints = runs
        .iter()
        .map(|meta| suggest_command(meta.line(), "kopsrun resume").value(&meta.id));
    let failure = hints.fold(CliFailure::new(ExitKind::Refused, why), CliFailure::hint);
    Err(failure.hint(suggest_command(
        "to dismiss a run instead",
        "kopsrun runs dismiss RUN",
    )))
}

/// Returns the last top-level run that was not refused, if it failed and was rolled back. Such a
/// run is worth repeating: an upgrade keeps the nodes that it had completed.
fn find_undone(runs: &[RunSummary]) -> Option<&RunMeta> {
    let last = runs
        .iter()
        .rfind(|run| run.meta.parent.is_none() && run.state != RunState::Ended(RunEnd::Refused))?;
    (last.state == RunState::Ended(RunEnd::Unwound)).then_some(&last.meta)
}

/// Returns the runs that can be resumed, and whose work no other run has taken over.
fn list_unfinished(runs: &[RunSummary]) -> Vec<RunMeta> {
    let is_replaced = |run: &RunSummary| {
        runs.iter()
            .any(|other| other.meta.inventory == run.meta.inventory && run.is_replaced_by(other))
    };

    let unfinished = runs.iter().filter(|run| {
        let is_resumable =
            run.meta.is_repeated() || OperationRequest::from_record(&run.meta).is_ok();
        run.is_unfinished()
            && is_resumable
            && !is_replaced(run)
            // A child run is resumed with its parent.
            && run.meta.parent.is_none()
    });
    unfinished.map(|run| run.meta.clone()).collect()
}

/// Refuses an inventory on the command line that differs from the one in the run record.
/// `KOPSRUN_INVENTORY` applies only to new runs, so it is not refused.
fn require_same_inventory(
    named: &[PathBuf],
    meta: &RunMeta,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let from_environment = context.variable("KOPSRUN_INVENTORY").map(PathBuf::from);
    if !is_other_inventory(named, from_environment.as_slice(), &meta.inventory) {
        return Ok(());
    }

    let recorded: Vec<String> = meta
        .inventory
        .iter()
        .map(|path| path.display().to_string())
        .collect();
    Err(CliFailure::new(
        ExitKind::Refused,
        format!(
            "the run {} used another inventory: {}",
            meta.id,
            recorded.join(", ")
        ),
    )
    .hint(suggest_command("resume it without -i", "kopsrun resume").value(&meta.id)))
}

/// Returns true if the user has named another inventory than the recorded one. A run that was
/// started on another controller has no recorded inventory, because each controller has its own.
fn is_other_inventory(
    named: &[PathBuf],
    from_environment: &[PathBuf],
    recorded: &[PathBuf],
) -> bool {
    let is_explicit = !named.is_empty() && named != from_environment;
    is_explicit && !recorded.is_empty() && run_record::absolute(named) != recorded
}

/// Runs the recorded command line again. Refuses if the run is still running, has completed, or had
/// secrets in its command line.
fn repeat(root: &Path, meta: &RunMeta, context: &CommandContext) -> Result<u8, CliFailure> {
    let typed = format!("kopsrun {} {}", meta.command, meta.arguments.join(" "));
    let runs = journal::list(root)?;
    let state = runs.iter().find(|run| run.meta.id == meta.id);
    match state.map(|run| run.state) {
        Some(RunState::Running) => {
            return Err(CliFailure::new(
                ExitKind::Locked,
                format!(
                    "the run {} is still running (process {})",
                    meta.id, meta.pid
                ),
            )
            .hint(suggest_command("show its progress", "kopsrun runs show").value(&meta.id)));
        }
        Some(RunState::Ended(RunEnd::Done)) => {
            return Err(CliFailure::new(
                ExitKind::Refused,
                format!(
                    "the run {} has already completed: nothing to resume",
                    meta.id
                ),
            )
            .hint(format!("to run it again: {typed}")));
        }
        _ => {}
    }

    if meta
        .arguments
        .iter()
        .any(|argument| argument.contains("***"))
    {
        return Err(CliFailure::new(
            ExitKind::Refused,
            "the run can't be resumed: its command line contained secrets, which are not recorded",
        )
        .hint(format!(
            "run it again with the secrets in place of ***: {typed}"
        )));
    }

    let directory = meta.options.get("directory").and_then(|dir| dir.as_str());
    let directory = directory.map_or_else(|| context.directory.clone(), PathBuf::from);
    if context.format == OutputFormat::Text {
        context.print(&format!(
            "running again in {}: {typed}\n",
            directory.display()
        ))?;
    }

    let words: Vec<String> = std::iter::once(meta.command.clone())
        .chain(meta.arguments.iter().cloned())
        .collect();
    crate::cli::run_command_line(&words, &directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undone_run_is_offered_until_another_changes_something() {
        let [undone, refused, done] =
            [RunEnd::Unwound, RunEnd::Refused, RunEnd::Done].map(|end| RunSummary {
                meta: RunMeta::new("upgrade", &[], Vec::new()),
                state: RunState::Ended(end),
                last: jiff::Timestamp::UNIX_EPOCH,
            });
        assert!(find_undone(&[undone.clone(), refused]).is_some());
        assert!(find_undone(&[undone, done]).is_none());
    }

    #[test]
    fn an_operation_stays_with_its_inventory() {
        let [a, b] = ["/a.yml", "/b.yml"].map(|path| vec![PathBuf::from(path)]);
        assert!(is_other_inventory(&b, &[], &a));
        assert!(!is_other_inventory(&a, &[], &a));
        assert!(!is_other_inventory(&[], &[], &a));
        assert!(
            !is_other_inventory(&b, &b, &a),
            "the environment is for new runs"
        );
        assert!(!is_other_inventory(&b, &[], &[]), "taken over");
    }
}
