//! `kopsrun restore objects`.

use crate::backup::BackupSet;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::stderr_progress::StderrProgress;
use crate::cli::{block_on, set_objects, slow_hosts};
use crate::operations::restore_objects::RestoreObjectsOptions;
use crate::output::table::TextTable;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::{suggest_command, suggest_options};
use crate::tools::backup::backup_locations::{self, LatestScope};
use crate::tools::backup::stored_objects::{ObjectSelection, deleted};
use clap::Args;
use serde_json::json;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun restore objects --deleted -i inventory.yml  # save etcd's history, and list deletions
  kopsrun restore objects --deleted namespace/shop -i inventory.yml
  kopsrun restore objects --deleted --all -i inventory.yml --plan  # after a sync that pruned too much
  kopsrun restore objects latest deployment/web secret/tls -n shop -i inventory.yml --overwrite
  kopsrun restore objects cluster-20261121-093000 namespace/shop -i inventory.yml --print-manifests

After an accident, run --deleted AT ONCE: etcd keeps deleted objects for only
five to ten minutes. Later, the newest backup set that has them is used.

A namespace comes with its contents, a CRD with its objects, an owner with its
children, and a claim with its retained volume. The data in volumes is not in a
backup set. If a volume was deleted, or a restored workload gets no Ready pods
within three minutes, the exit code is 2.";

/// Restore a namespace or single objects into the live cluster
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RestoreObjectsArgs {
    /// Backup set or `latest` (optional with --deleted), then objects as kubectl names them
    #[arg(value_name = "SET | TYPE/NAME", required_unless_present = "deleted")]
    words: Vec<String>,
    /// Namespace of the named objects, or the only one for --all
    #[arg(short, long)]
    namespace: Option<String>,
    /// Restore from the moment before the deletion
    ///
    /// Without a backup set, a new one is taken first, also with --plan. Without objects, the recent deletions are listed.
    #[arg(long)]
    deleted: bool,
    /// Restore all missing objects (with --deleted: all recently deleted ones)
    #[arg(long)]
    all: bool,
    /// Leave out this object, or all of this type (can be repeated)
    ///
    /// TYPE/NAME is in the namespace of -n, or in the only one that is restored. For another one, write TYPE/NAMESPACE/NAME.
    #[arg(long, value_name = "TYPE[/NAME]")]
    skip: Vec<String>,
    /// Replace objects that exist with other content
    #[arg(long)]
    overwrite: bool,
    /// Give a new, empty volume to each claim whose volume is lost
    #[arg(long = "empty-volumes")]
    empty_volumes: bool,
    /// Confirm that the users of a namespace that was made again may read what is restored
    #[arg(long = "trust-namespace")]
    trust_namespace: bool,
    /// Print the objects for kubectl apply, with Secrets, and change nothing
    #[arg(long, conflicts_with_all = ["plan", "yes", "overwrite", "empty_volumes", "trust_namespace", "skip"])]
    print_manifests: bool,
    #[command(flatten)]
    planning: PlanArgs,
    /// Directory with etcd, etcdutl and kube-apiserver to read the set
    ///
    /// By default the binaries come from PATH, or else from a node.
    #[arg(long, value_name = "DIR", env = "KOPSRUN_ETCD_PROGRAMS")]
    programs: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

impl RestoreObjectsArgs {
    /// Splits the positional arguments into the backup set and the object names. Refuses names that
    /// are not `TYPE/NAME`, and options that do not fit the arguments.
    fn split_words(&self) -> Result<(Option<&String>, &[String]), CliFailure> {
        let set = self.words.first().filter(|first| !first.contains('/'));
        let names = &self.words[usize::from(set.is_some())..];

        let is_object = |word: &&String| matches!(word.split('/').collect::<Vec<_>>()[..], [kind, name] if !kind.is_empty() && !name.is_empty());
        let only_lists = self.deleted
            && !(self.print_manifests
                || self.planning.yes
                || self.overwrite
                || self.empty_volumes
                || self.trust_namespace)
            && self.skip.is_empty();

        let (message, hint) = match names.iter().find(|word| !is_object(word)) {
            Some(word) => (
                format!("'{word}' is not TYPE/NAME"),
                "write objects like this: namespace/shop, or: deployment/web -n shop".into(),
            ),
            None if set.is_none() && !self.deleted => (
                "no backup set is named".to_owned(),
                suggest_options(
                    "put a set or `latest` before the objects, or add",
                    "--deleted",
                ),
            ),
            None if self.all && !names.is_empty() => (
                "--all can't be used with named objects".to_owned(),
                "for all objects of one namespace: --all -n NAMESPACE".into(),
            ),
            None if !self.all && names.is_empty() && !only_lists => (
                "no object is named".to_owned(),
                suggest_options("name one, such as namespace/shop, or add", "--all"),
            ),
            None => return Ok((set, names)),
        };
        Err(CliFailure::new(ExitKind::Input, message).hint(hint))
    }
}

pub(super) fn run(args: &RestoreObjectsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    args.planning.refuse_report()?;
    let (typed, names) = args.split_words()?;
    let site = args.planning.site(&args.operation, context)?;
    let scope = if args.deleted {
        LatestScope::WithHistory
    } else {
        LatestScope::Backups
    };
    let name = typed
        .map(|typed| args.operation.resolve_set_among(typed, scope, context))
        .transpose()?;
    let mut selection = ObjectSelection {
        names: names.to_vec(),
        namespace: args.namespace.clone(),
        is_deleted: args.deleted,
        is_exact: false,
    };

    let find = async {
        if let Some(name) = &name {
            return backup_locations::require_set(&site.places(), name, &StderrProgress).await;
        }
        let newest = deleted::save_history(&site, &StderrProgress).await?;
        if names.is_empty() {
            Ok(newest)
        } else {
            deleted::choose_set(&site, newest, &mut selection, &StderrProgress).await
        }
    };
    let set = block_on(context, async {
        Ok(slow_hosts::with_notice(&site, context, Box::pin(find)).await??)
    })?;

    if names.is_empty() && !args.all {
        return list_deletions(&site, &set, args.namespace.as_ref(), context);
    }

    let programs = set_objects::locate_programs(args.programs.as_deref(), context);
    if args.print_manifests {
        return set_objects::print_manifests(&site, &set, &selection, &programs, context);
    }

    let options = RestoreObjectsOptions {
        set: set.manifest.set,
        selection,
        skip: args.skip.clone(),
        overwrite: args.overwrite,
        empty_volumes: args.empty_volumes,
        trusts_namespace: args.trust_namespace,
        programs: programs.configured,
        path: programs.path,
    };
    args.operation
        .execute(options, args.planning.mode(), &site, context)
}

/// Prints the deletions in the etcd history of `set`. With `namespace`, prints only that namespace
/// and the objects in it.
fn list_deletions(
    site: &ClusterSite,
    set: &BackupSet,
    namespace: Option<&String>,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let mut deletions = block_on(context, async {
        Ok(deleted::list_deletions(site, set).await?)
    })?;
    deletions.retain(|deletion| {
        namespace.is_none_or(|name| {
            deletion.key.namespace.as_ref() == Some(name)
                || deletion.contents.is_some() && deletion.key.name == *name
        })
    });

    let name = &set.manifest.set;
    if context.format == OutputFormat::Json {
        context.print_json(&json!({ "set": name, "deleted": deletions }))?;
    } else if deletions.is_empty() {
        let hint = suggest_command(
            "to search the backup sets, name it",
            "kopsrun restore objects --deleted TYPE/NAME",
        );
        let hint = context.hint_completer.complete_hint(&hint);
        context.print(&format!(
            "etcd's history has no deleted object, apart from those with an owner\n{hint}\n"
        ))?;
    } else {
        let mut table = TextTable::new(["DELETED (NEWEST FIRST)", "OBJECTS IN IT", "NOW"]);
        for deletion in &deletions {
            table.row([
                deletion.key.to_string().escape_debug().to_string(),
                deletion
                    .contents
                    .map_or_else(String::new, |count| count.to_string()),
                if deletion.exists {
                    "created again"
                } else {
                    "missing"
                }
                .to_owned(),
            ]);
        }
        let table = table.text();
        context.print(&format!("{table}objects with an owner are not listed\n"))?;
        for (purpose, objects) in [("to restore one", "TYPE/NAME"), ("to restore all", "--all")] {
            let mut hint = suggest_command(purpose, "kopsrun restore objects")
                .value(name)
                .words("--deleted")
                .words(objects);
            if let Some(namespace) = namespace {
                hint = hint.words("-n").value(namespace);
            }
            context.print(&format!(
                "{}\n",
                context.hint_completer.complete_hint(&hint)
            ))?;
        }
    }
    Ok(0)
}
