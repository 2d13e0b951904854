//! `kopsrun backup`: creates, stores and verifies backup sets.

mod copy;
mod create;
mod diff;
mod diff_certs;
mod drill;
mod full_drill;
mod import;
mod list;
mod prune;
mod schedule;
mod trust;
mod verify;

use crate::backup::manifest::SetGap;
use crate::backup::store::CopyOutcome;
use crate::backup::{self, BackupError, BackupSet};
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::cli::stderr_progress::StderrProgress;
use crate::facts::{backup_catalog, cluster_identity};
use crate::journal::{EventSink, RecordedRun, RunEnd};
use crate::language::inventory::UnknownNamePolicy;
use crate::step_engine::OperationError;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::{OperatorHint, suggest_command, suggest_options};
use crate::tools::backup::store_copies;
use clap::{Args, Subcommand};

/// Create, verify and manage backup sets
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    verb: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    Create(create::CreateBackupArgs),
    List(list::ListBackupsArgs),
    Show(list::ShowBackupArgs),
    Diff(diff::DiffSetsArgs),
    Copy(copy::CopyBackupArgs),
    #[command(visible_alias = "verify")]
    Drill(drill::DrillArgs),
    Prune(prune::PruneBackupsArgs),
    Fetch(list::FetchBackupArgs),
    Import(import::ImportSnapshotArgs),
    Trust(trust::TrustArgs),
    Schedule(schedule::ScheduleArgs),
}

pub(super) fn run(args: &BackupArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        BackupCommand::Create(args) => create::run(args, context),
        BackupCommand::List(args) => list::list(args, context),
        BackupCommand::Show(args) => list::show(args, context),
        BackupCommand::Diff(args) => diff::diff(args, context),
        BackupCommand::Copy(args) => copy::run(args, context),
        BackupCommand::Drill(args) => drill::run(args, &context.command_line, context),
        BackupCommand::Prune(args) => prune::run(args, &context.command_line, context),
        BackupCommand::Fetch(args) => list::fetch(args, context),
        BackupCommand::Import(args) => import::run(args, context),
        BackupCommand::Schedule(args) => schedule::run(args, context),
        BackupCommand::Trust(args) => trust::run(args, context),
    }
}

/// Returns the hosts of the inventory that `--limit` selects.
fn hosts(site: &ClusterSite, operation: &OperationArgs) -> Result<Vec<String>, CliFailure> {
    let limit = operation.hosts.limit.as_deref();
    let chosen = site
        .inventory
        .select("all", limit, UnknownNamePolicy::Fault)?;
    Ok(chosen.hosts.iter().map(ToString::to_string).collect())
}

/// Returns a predicate that is false for the sets that are known not to be of the inventory's cluster.
/// Without an inventory, it accepts all.
fn match_cluster(
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<impl Fn(&BackupSet) -> bool + use<>, CliFailure> {
    let mut is_ours = None;
    if !context.named_sources(&operation.hosts).is_empty() {
        let site = operation.site(context)?.for_report();
        let read = async { Ok(cluster_identity::sets_of_this_cluster(&site).await?) };
        is_ours = Some(block_on(context, read)?);
    }
    Ok(move |set: &BackupSet| is_ours.as_ref().is_none_or(|is_ours| is_ours(set)))
}

/// Creates the run record for the command `verb`, to which `arguments` were given.
fn begin(
    verb: &str,
    arguments: &[String],
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<RecordedRun, CliFailure> {
    let sources = context.named_sources(&operation.hosts);
    run_record::create(verb, arguments, &sources, &operation.records, context)
}

/// Name of the file in the run record that holds the path of the backup set that the run created.
pub(super) const TAKEN: &str = "set";
/// Name of the file in the run record that names the controller's key, if the set is encrypted for it.
pub(super) const OWN_KEY: &str = "own-key";
/// Name of a marker file in the run record. It exists if a job may pass: all stores have the set, and
/// it can bring the cluster back, even if some hosts are missing.
pub(super) const USABLE: &str = "set-is-usable";

/// Copies the new set to the stores, records the end of the run, and returns the exit code. If the
/// set lacks nodes or keys, or isn't in every store, the run fails but the set is kept.
async fn finish(
    context: &CommandContext,
    record: &RecordedRun,
    site: &ClusterSite,
    taken: &Result<BackupSet, OperationError>,
    may_pass: bool,
    sentence: impl Fn(&BackupSet) -> String,
) -> Result<u8, CliFailure> {
    let places = &site.places();
    let mut next: Vec<OperatorHint> = Vec::new();
    let (end, exit_code, message) = match taken {
        Ok(set) => {
            let place = set.dir.display().to_string();
            let kept = record.write_file(TAKEN, place.as_bytes());
            kept.map_err(run_record::unwritable)?;

            // A new set is plain only with --plain.
            let is_plain = set.manifest.encryption().is_none();
            let (copies, everywhere) = describe_copies(
                &store_copies::copy(places, set, is_plain, record, &context.cancel).await,
            );
            if !everywhere {
                let plain = if is_plain { "--plain" } else { "" };
                let copy = suggest_command("", "kopsrun backup copy");
                next.push(copy.value(&set.manifest.set).words(plain));
            }

            let missing = backup::manifest::describe_missing(&set.manifest.missing);
            let mut message = match missing.as_slice() {
                [] => sentence(set),
                missing => format!(
                    "PARTIAL backup set in {}; missing: {}",
                    set.dir.display(),
                    missing.join("; ")
                ),
            };
            if !copies.is_empty() {
                message = format!("{message}; {copies}");
            }
            if let Some(gap) = set.manifest.gaps.first() {
                message = match set.manifest.gaps.len() - 1 {
                    0 => format!("{message}; INCOMPLETE: {gap}"),
                    more => format!("{message}; INCOMPLETE: {gap} (and {more} more)"),
                };
            }

            if set.manifest.lacks_keys() {
                next.push(suggest_command(
                    "include the control-plane nodes, or name their encryption configuration",
                    "kopsrun backup create --path FILE",
                ));
            }
            if set.manifest.gaps.contains(&SetGap::ControlPlane) {
                next.push("put the control-plane nodes into the group kube_control_plane and into --limit".into());
                next.push(suggest_options("for etcd's data alone, add", "--only etcd"));
            }
            let is_usable = everywhere && !set.manifest.lacks_essentials();
            if is_usable && !missing.is_empty() && set.manifest.snapshot.is_some() {
                next.push("the etcd snapshot is whole, and can be restored; to leave a dead host out: --limit '!HOST'".into());
            }
            if is_usable && may_pass {
                record
                    .write_file(USABLE, b"")
                    .map_err(run_record::unwritable)?;
            }

            if missing.is_empty() && is_usable {
                (RunEnd::Done, 0, message)
            } else if !everywhere && context.cancel.is_cancelled() {
                (RunEnd::Interrupted, ExitKind::Interrupted.code(), message)
            } else {
                (RunEnd::Failed, ExitKind::Failed.code(), message)
            }
        }
        Err(error) => {
            // A backup fails in a disaster, and just then the earlier sets must reach the stores.
            store_copies::catch_up_all(places, record, &context.cancel).await;
            next.clone_from(&error.hints);
            let (end, exit_code) = run_record::classify_failure(error);
            (end, exit_code, error.message.clone())
        }
    };

    let finished = context
        .hint_completer
        .build_end_event(end, exit_code, Some(message), &next);
    run_record::finish(site, record, finished).await?;
    Ok(exit_code)
}

/// Describes the result of the copy to each store. The flag is true if all copies succeeded.
fn describe_copies(copies: &[(String, Result<CopyOutcome, OperationError>)]) -> (String, bool) {
    let is_everywhere = copies.iter().all(|(_, copied)| copied.is_ok());
    let lines: Vec<String> = copies
        .iter()
        .map(|(store, copied)| match copied {
            Ok(CopyOutcome::New) => format!("copied to {store}"),
            Ok(CopyOutcome::There) => format!("already in {store} and intact"),
            Ok(CopyOutcome::Mended) => format!("was damaged in {store}, copied again"),
            Err(why) => format!("NOT COPIED: {}", why.to_line()),
        })
        .collect();
    (lines.join("; "), is_everywhere)
}

/// Finds a backup set by name. A set that is only in a store is first copied to the controller.
fn find_set(
    operation: &OperationArgs,
    name: &str,
    context: &CommandContext,
) -> Result<BackupSet, CliFailure> {
    let name = &operation.resolve_set(name, context)?;
    let places = operation.places(context)?;
    let found = block_on(context, async {
        Ok(backup_catalog::find_set(&places, name, &StderrProgress).await?)
    });
    found?.ok_or_else(|| set_not_found(name))
}

fn set_not_found(name: &str) -> CliFailure {
    CliFailure::new(ExitKind::Input, format!("there is no backup set {name}"))
        .hint(suggest_command("list them", "kopsrun backup list"))
        .hint(suggest_command(
            "to use a snapshot file, import it first",
            "kopsrun backup import FILE",
        ))
}

/// Fails with the errors of the stores that could not be listed, if there are any. Call it after
/// the results of the other stores are printed.
fn fail_if_unlisted(listing_errors: Vec<OperationError>) -> Result<u8, CliFailure> {
    if listing_errors.is_empty() {
        return Ok(0);
    }
    let failures = listing_errors.into_iter().map(CliFailure::from);
    Err(CliFailure::from_failures(ExitKind::Failed, failures))
}

/// Takes the sets of unknown signers out of `damaged`, and warns of them. They may be another team's, so
/// they fail no command that is about all sets.
fn warn_of_other_signers(damaged: &mut Vec<(String, BackupError)>, context: &CommandContext) {
    let is_foreign = |(_, why): &mut (_, _)| matches!(why, BackupError::OtherSigner { .. });
    let mut foreign: Vec<_> = damaged.extract_if(.., is_foreign).collect();
    if let Some((_, why)) = foreign.pop() {
        let mut why = OperationError::from(why);
        if !foreign.is_empty() {
            why.message = format!("{} (and {} more)", why.message, foreign.len());
        }
        let why = why.complete_hints(&context.hint_completer);
        StderrProgress.warn(None, format!("warning: {}", why.message));
        for hint in &why.hints {
            StderrProgress.inform(None, format!("hint: {hint}"));
        }
    }
}

/// Fails with the errors of the sets that can't be read, if there are any. Call it after the
/// readable sets are printed.
fn report_damaged(damaged: Vec<(String, BackupError)>) -> Result<u8, CliFailure> {
    if damaged.is_empty() {
        return Ok(0);
    }

    let failures = damaged.into_iter().map(|(name, error)| match error {
        // The set's author is unknown, which is not the same as damage.
        BackupError::Refused { .. } | BackupError::OtherSigner { .. } => {
            OperationError::from(error).into()
        }
        error => CliFailure::new(
            ExitKind::Failed,
            format!("the backup set {name} is damaged: {error}"),
        )
        .hint(
            suggest_command(
                "if another copy is intact, repair this one from it",
                "kopsrun backup copy",
            )
            .value(&name),
        ),
    });
    Err(CliFailure::from_failures(ExitKind::Failed, failures))
}
