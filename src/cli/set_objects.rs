//! Code shared by the commands that start a temporary API server from a backup set.

use super::block_on;
use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::shared_args::OutputFormat;
use super::stderr_progress::StderrProgress;
use crate::backup::BackupSet;
use crate::output::manifest::format_manifest;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::suggest_command;
use crate::tools::backup::drill::DrillPrograms;
use crate::tools::backup::stored_objects::{ObjectSelection, SetObjectSource};
use serde_json::json;
use std::path::Path;

/// Returns the directories to search for the programs of the temporary API server. `configured` is
/// the value of `--programs`.
pub(crate) fn locate_programs(
    configured: Option<&Path>,
    context: &CommandContext,
) -> DrillPrograms {
    DrillPrograms {
        // Make the path absolute, because the programs run in another directory.
        configured: configured.map(|dir| context.directory.join(context.path(dir))),
        path: context
            .variable("PATH")
            .map_or_else(Vec::new, |path| std::env::split_paths(path).collect()),
        ..DrillPrograms::default()
    }
}

/// Prints the selected objects of `set` as YAML documents, or as JSON in the form that kubectl
/// uses: a single object, or a `List`.
pub(crate) fn print_manifests(
    site: &ClusterSite,
    set: &BackupSet,
    selection: &ObjectSelection,
    programs: &DrillPrograms,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let source = SetObjectSource {
        site,
        set,
        programs,
        sink: &StderrProgress,
        stop: &context.cancel,
    };
    let all = block_on(context, async {
        Ok(Box::pin(source.read_manifests(selection)).await?)
    })?;

    match (context.format, &all[..]) {
        (_, []) => {
            return Err(CliFailure::new(
                ExitKind::Refused,
                "no object that a restore would create is selected",
            )
            .hint(suggest_command(
                "to print any single object",
                "kopsrun backup show SET KEY",
            )));
        }
        (OutputFormat::Json, [only]) if selection.is_exact => context.print_json(only)?,
        (OutputFormat::Json, _) => {
            context.print_json(&json!({ "apiVersion": "v1", "kind": "List", "items": all }))?;
        }
        (OutputFormat::Text, _) => {
            let documents: Vec<_> = all.iter().map(format_manifest).collect();
            context.print(&documents.join("---\n"))?;
        }
    }
    Ok(0)
}
