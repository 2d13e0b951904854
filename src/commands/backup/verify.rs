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
use crate::tools::backup::backup_locations;
use crate::tools::backup::snapshot::{self, SnapshotVerdict};

/// The result of checking one backup set in one location.
struct VerifiedSet {
    set: String,
    /// The name of the store, or `None` for the controller.
    store: Option<String>,
    verdict: SnapshotVerdict,
}

/// Checks the sets with these names, or all sets if there is no name.
pub(super) fn run(
    sets: &[String],
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let keys = operation.backup_keys(context)?;
    let places = operation.places(context)?;
    let sets = operation.resolve_sets(sets, context)?;
    let wanted = |name: &str| sets.is_empty() || sets.iter().any(|set| set == name);

    let (lines, damaged, listing_errors) = block_on(context, async {
        let depth = match sets.as_slice() {
            [name] => ListingDepth::Named(name),
            _ => ListingDepth::All,
        };
        let (listings, mut listing_errors) = backup_catalog::list_locations(&places, depth).await?;
        let mut lines = Vec::new();
        let mut damaged = Vec::new();
        for location_listing in listings {
            for set in &location_listing.found.sets {
                if !wanted(&set.manifest.set) {
                    continue;
                }
                let verdict = match &location_listing.store {
                    None => snapshot::verify(set, &keys),
                    Some(store) => match backup_locations::verify(store.as_ref(), set).await {
                        Ok(verdict) => verdict,
                        Err(why) => {
                            listing_errors.push(why);
                            continue;
                        }
                    },
                };
                lines.push(VerifiedSet {
                    set: set.manifest.set.clone(),
                    store: location_listing
                        .store
                        .as_ref()
                        .map(|store| store.name().to_owned()),
                    verdict,
                });
            }
            damaged.extend(
                location_listing
                    .found
                    .damaged
                    .into_iter()
                    .filter(|(name, _)| wanted(name)),
            );
        }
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
    report_damaged(damaged)?;
    fail_if_unlisted(listing_errors)?;
    Ok(if bad { ExitKind::Failed.code() } else { 0 })
}

fn show(lines: &[VerifiedSet], context: &CommandContext) -> Result<(), CliFailure> {
    if context.format == OutputFormat::Json {
        let document: Vec<_> = lines
            .iter()
            .map(|VerifiedSet { set, store, verdict }| {
                let wrong = &verdict.wrong;
                serde_json::json!({ "set": set, "store": store, "sound": wrong.is_empty(), "wrong": wrong })
            })
            .collect();
        return context.print_json(&document.into());
    }

    for VerifiedSet {
        set,
        store,
        verdict,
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
    }
    Ok(())
}
