//! The notes of the plan. They name objects, but never show their content.

use super::decide::{ObjectAction, ObjectDecisions};
use jiff::Timestamp;
use kopsrun_backup::BackupSet;
use kopsrun_backup::snapshot::history::ObjectKey;
use kopsrun_facts::settings::items;
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::wording::{count_of, format_duration, list_some};
use kopsrun_tools::backup::stored_objects::{ObjectRole, RECREATED, SelectedObjects};

use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn list_notes(
    set: &BackupSet,
    decisions: &ObjectDecisions,
    selected: &SelectedObjects,
    now: Timestamp,
) -> Vec<String> {
    let age = format_duration(now.duration_since(set.manifest.taken).as_secs_f64());
    let end = set.manifest.revision();
    let source = if decisions
        .objects
        .iter()
        .any(|object| object.stored.revision < end)
    {
        format!(
            "the backup set is {age} old, and has these objects as they were right before a deletion"
        )
    } else {
        format!("the backup set is {age} old: later changes to these objects don't come back")
    };

    let losses = decisions.losses.iter().map(|loss| {
        PlanImpact::Lost.describe(format!("the data of a volume is not restored: {loss}"))
    });
    let mut notes = [
        losses.collect(),
        advise_empty_volumes(decisions).into_iter().collect(),
        vec![source],
        describe_actions(decisions, selected),
        decisions.warnings.clone(),
    ]
    .concat();

    let gitops_tools: BTreeSet<_> = decisions
        .list_changes()
        .filter_map(|object| find_gitops_tool(&object.stored.body))
        .collect();
    for tool in gitops_tools {
        notes.push(format!("{tool} manages some of these objects, and may delete them again: correct the repository, or pause the sync first"));
    }
    if !selected.deleted_earlier.is_empty() {
        let names = list_some(selected.deleted_earlier.iter().map(ToString::to_string));
        notes.push(format!(
            "deleted right before their namespace, and selected with it: {names}"
        ));
    }
    if !selected.deleted_twice.is_empty() {
        notes.push(format!("deleted more than once, so the LAST version comes back (an earlier set may have the first): {}", list_some(selected.deleted_twice.iter().map(ToString::to_string))));
    }
    if !selected.other_deletions.is_empty() {
        notes.push(format!(
            "this set's history has more deletions (--all selects them too): {}",
            list_some(selected.other_deletions.iter().map(ToString::to_string))
        ));
    }
    notes
}

/// Returns the advice to ask for empty volumes before the Pending claims exist. Returns `None` if
/// this run creates no such claim.
fn advise_empty_volumes(decisions: &ObjectDecisions) -> Option<String> {
    let creates_claim = decisions.objects.iter().any(|object| {
        object.action == ObjectAction::Create
            && decisions.pending_claims.contains(&object.stored.key)
    });
    let advice = "for new, empty volumes, don't confirm this plan, and add: --empty-volumes";
    creates_claim.then(|| advice.to_owned())
}

/// Returns a line for each combination of action and resource.
pub(super) fn describe_actions(
    decisions: &ObjectDecisions,
    selected: &SelectedObjects,
) -> Vec<String> {
    let shown = decisions.objects.iter().filter(|object| {
        object.action != ObjectAction::Exists || object.stored.role != ObjectRole::Required
    });
    let all = shown
        .map(|object| (object.action, &object.stored.key))
        .chain(
            selected
                .recreated
                .iter()
                .map(|key| (ObjectAction::Skip(RECREATED), key)),
        )
        .chain(
            selected
                .unreadable
                .iter()
                .map(|(key, _)| (ObjectAction::Skip("they can't be read"), key)),
        );

    let mut groups = BTreeMap::<_, BTreeMap<&str, Vec<&ObjectKey>>>::new();
    for (action, key) in all {
        groups
            .entry(action)
            .or_default()
            .entry(&key.resource)
            .or_default()
            .push(key);
    }

    let mut lines = Vec::new();
    for (action, resources) in groups {
        let (verb, why) = match action {
            ObjectAction::Create => ("create", String::new()),
            ObjectAction::Overwrite => ("OVERWRITE", String::new()),
            ObjectAction::Finish => ("finish", " of an interrupted restore".to_owned()),
            ObjectAction::Relink => (
                "link",
                " to their restored owners, and keep their content".to_owned(),
            ),
            ObjectAction::Rebind => ("bind", " to their claims again".to_owned()),
            ObjectAction::Differs(why) => {
                ("keep", format!(" that exist with OTHER content ({why})"))
            }
            ObjectAction::Exists => {
                lines.push(format!(
                    "unchanged: {}",
                    count_of(resources.values().flatten().count(), "object")
                ));
                continue;
            }
            ObjectAction::Skip(RECREATED) => {
                lines.push(format!(
                    "skip, because {RECREATED}: {}",
                    list_some(
                        resources
                            .iter()
                            .map(|(resource, keys)| format!("{resource} ({})", keys.len()))
                    )
                ));
                continue;
            }
            ObjectAction::Skip(why) => ("skip", format!(", because {why}")),
        };

        let name = |key: &&ObjectKey| {
            key.namespace.as_ref().map_or_else(
                || key.name.clone(),
                |namespace| format!("{namespace}/{}", key.name),
            )
        };
        lines.extend(resources.iter().map(|(resource, keys)| {
            let names: Vec<String> = keys.iter().map(name).collect();
            // Name every binding: one that was revoked on purpose must not be restored unnoticed,
            // hidden in "and 3 more".
            let grants_rights =
                resource.ends_with("rolebindings") && action <= ObjectAction::Finish;
            let names = if grants_rights {
                names.join(", ")
            } else {
                list_some(names)
            };
            format!("{verb} {resource}{why}: {names}")
        }));
    }
    lines
}

fn find_gitops_tool(object: &Json) -> Option<&'static str> {
    let metadata = &object["metadata"];
    let keys = ["labels", "annotations"]
        .into_iter()
        .filter_map(|field| metadata[field].as_object())
        .flatten()
        .map(|(key, _)| key.as_str());
    let mut marks =
        keys.chain(items(&metadata["managedFields"]).filter_map(|entry| entry["manager"].as_str()));
    marks.find_map(|mark| {
        mark.starts_with("argocd")
            .then_some("Argo CD")
            .or(mark.contains("toolkit.fluxcd.io/").then_some("Flux"))
    })
}
