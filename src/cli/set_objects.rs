//! What the commands share that start a temporary API server from a backup set.

use super::block_on;
use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::shared_args::OutputFormat;
use super::stderr_progress::StderrProgress;
use crate::backup::BackupSet;
use crate::operations::engine::cluster_site::ClusterSite;
use crate::operations::tools::backup::drill::DrillPrograms;
use crate::operations::tools::backup::stored_objects::{ObjectSelection, SetObjectSource};
use crate::output::manifest::format_manifest;
use serde_json::json;
use std::path::Path;

/// `configured`: the value of `--programs`.
pub(crate) fn locate_programs(
    configured: Option<&Path>,
    context: &CommandContext,
) -> DrillPrograms {
    DrillPrograms {
        // The programs run in another directory.
        configured: configured.map(|dir| context.directory.join(context.path(dir))),
        path: context
            .variable("PATH")
            .map_or_else(Vec::new, |path| std::env::split_paths(path).collect()),
        ..DrillPrograms::default()
    }
}

/// As YAML documents, or in JSON as kubectl does it: one object, or a `List`.
pub(crate) fn print_manifests(
    (site, set): (&ClusterSite, &BackupSet),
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
            .hint("to print any single object: kopsrun backup cat SET KEY"));
        }
        (OutputFormat::Json, [only]) if selection.is_exact => context.print_json(only)?,
        (OutputFormat::Json, _) => {
            context.print_json(&json!({ "apiVersion": "v1", "kind": "List", "items": all }))?;
        }
        (OutputFormat::Text, _) => {
            context.print(&Vec::from_iter(all.iter().map(format_manifest)).join("---\n"))?;
        }
    }
    Ok(0)
}
