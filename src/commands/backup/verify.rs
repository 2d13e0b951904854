//! `kopsrun backup drill --depth=checksums`: compares the files of backup sets with their recorded checksums, on the
//! controller and in the stores.

use super::{fail_if_unlisted, report_damaged, set_not_found};
use crate::backup::store::ListingDepth;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::facts::backup_catalog;
use crate::step_engine::hint::suggest_command;
use crate::tools::backup::backup_locations::{self, CopyVerdict};
use std::collections::BTreeSet;

/// Checks the sets with these names, or all of the cluster if there is no name.
pub(super) fn run(
    sets: &[String],
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let keys = operation.backup_keys(context)?;
    let places = operation.places(context)?;
    let sets = operation.resolve_sets(sets, context)?;
    let wanted = |name: &str| sets.is_empty() || sets.iter().any(|set| set == name);

    let is_ours = sets
        .is_empty()
        .then(|| super::match_cluster(operation, context));
    let is_ours = is_ours.transpose()?;

    let (lines, mut damaged, listing_errors) = block_on(context, async {
        let depth = match sets.as_slice() {
            [name] => ListingDepth::Named(name),
            _ => ListingDepth::All,
        };
        let (listings, mut listing_errors) = backup_catalog::list_locations(&places, depth).await?;
        let copies = listings.iter().flat_map(|listing| &listing.found.sets);
        let names: BTreeSet<_> = copies
            .filter(|set| is_ours.as_ref().is_none_or(|is_ours| is_ours(set)))
            .map(|set| (set.manifest.taken, &set.manifest.set))
            .collect();

        let mut lines = Vec::new();
        for (_, name) in names.into_iter().filter(|(_, name)| wanted(name)) {
            for result in backup_locations::verify_copies(&listings, name, &keys).await {
                match result {
                    Ok(line) => lines.push(line),
                    Err(why) => listing_errors.push(why),
                }
            }
        }

        let damaged = listings
            .into_iter()
            .flat_map(|listing| listing.found.damaged);
        let damaged: Vec<_> = damaged.filter(|(name, _)| wanted(name)).collect();
        Ok((lines, damaged, listing_errors))
    })?;

    let known = |name: &String| {
        lines.iter().any(|line| line.set == *name) || damaged.iter().any(|(set, _)| set == name)
    };
    if let Some(name) = sets.iter().find(|name| !known(name)) {
        fail_if_unlisted(listing_errors)?;
        return Err(set_not_found(name));
    }

    show(&lines, context)?;
    let bad = lines.iter().any(|line| !line.verdict.wrong.is_empty());
    if sets.is_empty() {
        super::warn_of_other_signers(&mut damaged, context);
    }
    report_damaged(damaged)?;
    fail_if_unlisted(listing_errors)?;
    Ok(if bad { ExitKind::Failed.code() } else { 0 })
}

fn show(lines: &[CopyVerdict], context: &CommandContext) -> Result<(), CliFailure> {
    if context.format == OutputFormat::Json {
        let document: Vec<_> = lines
            .iter()
            .map(|CopyVerdict { set, store, verdict, .. }| {
                let wrong = &verdict.wrong;
                serde_json::json!({ "set": set, "store": store, "sound": wrong.is_empty(), "wrong": wrong })
            })
            .collect();
        return context.print_json(&document.into());
    }

    for CopyVerdict {
        set,
        store,
        verdict,
        is_repairable,
    } in lines
    {
        let name = match store {
            None => set.clone(),
            Some(store) => format!("{set} in {store}"),
        };
        context.print(&match verdict.wrong.as_slice() {
            [] => format!("{name}: intact\n"),
            wrong => {
                let what = if verdict.locked {
                    "NOT READ"
                } else {
                    "DAMAGED"
                };
                format!("{name}: {what}\n  {}\n", wrong.join("\n  "))
            }
        })?;

        if *is_repairable {
            let hint = suggest_command("repair it from the other copies", "kopsrun backup copy");
            let hint = context.hint_completer.complete_hint(&hint.value(set));
            context.print(&format!("  {hint}\n"))?;
        }
    }
    Ok(())
}
