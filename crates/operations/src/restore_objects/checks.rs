//! Compares the selected objects of the backup set with the live cluster, and refuses a restore that
//! is not safe or can't succeed. No I/O.

use super::decide::{ObjectAction, ObjectDecisions, PlannedObject};
use super::owners::OwnerResolver;
use super::{ObjectRestore, RestoreObjectsOptions, namespaces, notes, skip, steps, webhooks};
use kopsrun_backup::BackupSet;
use kopsrun_backup::snapshot::history::ObjectKey;
use kopsrun_facts::api_resources::{ServedResource, encode_segment};
use kopsrun_facts::cluster_identity;
use kopsrun_facts::live_objects::{ObjectLocation, describe_deletion};
use kopsrun_facts::settings::to_text;
use kopsrun_state::{ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::hint::{suggest_command, suggest_options};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, RunContext};
use kopsrun_tools::backup::drill::DrillPrograms;
use kopsrun_tools::backup::stored_objects::SnapshotObject;
use kopsrun_tools::backup::stored_objects::select::{DEFINITIONS, NAMESPACES};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

/// Returns the action for each object, or all reasons to refuse the restore.
pub(super) fn decide(
    cx: &RunContext,
    options: &RestoreObjectsOptions,
    state: &ClusterState,
) -> PlanResult<ObjectRestore> {
    // Without the API nothing can be restored, so refuse before the backup set is fetched.
    state.require_kubernetes()?;
    let set = require_own_set(&options.set, state)?;
    let programs = DrillPrograms {
        configured: options.programs.clone(),
        path: options.path.clone(),
        ..DrillPrograms::default()
    };
    let selected = state.objects_in_set(set, &options.selection, programs)?;
    let skipped = skip::find_skipped(selected, options)?;

    // The other facts come after this one, because the end of a deletion changes them.
    let stored = &selected.objects;
    let live = find_live_objects(cx, stored, &skipped, state)?;

    let served = state.served_resources();
    let pairs = stored.iter().cloned().zip(live).collect();
    let mut decisions = ObjectDecisions::new(pairs, options, &skipped);
    // A namespace that is not trusted must not get the Secrets even in a dry run.
    if !options.trusts_namespace {
        let replaced = decisions.list_replaced_namespaces().into_iter();
        collect_all(replaced.map(|(name, uid)| namespaces::require_own(name, uid, state)))?;
    }

    let served = served?;
    let owners = build_resolver(stored, served);
    let uids = state.object_uids(owners.list_owner_paths(&decisions.objects))?;
    owners.decide_children(&mut decisions, uids);
    decisions.decide_volumes(options.empty_volumes);
    if decisions
        .list_changes()
        .any(|object| object.stored.key.resource == "services")
    {
        decisions.decide_addresses(state.service_allocations()?.clone());
    }

    let dry_runs = check_changes(&decisions, served, state);
    let tokens = warn_of_stale_tokens(&decisions, state);
    let deadlocks = webhooks::describe_deadlocks(&decisions, state);
    PlanChecks::default()
        .and(&dry_runs)
        .and(&tokens)
        .and(&deadlocks)
        .finish()?;
    let deadlocks = deadlocks?;
    let warnings = [dry_runs?, tokens?, deadlocks.clone()].concat();
    decisions.warnings.extend(warnings);

    Ok(ObjectRestore {
        cx: cx.clone(),
        notes: notes::list_notes(set, &decisions, selected, state.now()),
        decisions,
        owners,
        deadlocks,
        lacking: OnceLock::new(),
    })
}

/// Returns the backup set of this name. Refuses the set of another cluster.
fn require_own_set<'a>(name: &str, state: &'a ClusterState) -> PlanResult<&'a BackupSet> {
    let cluster = state.expected_cluster();
    let set = state.backup_set(name)?;
    if let Some(cluster) = cluster? {
        cluster_identity::check_same_cluster(set, cluster).map_err(|why| {
            OperationError::new(format!("{name} is from another cluster: {why}")).hint(
                suggest_options(
                    "to copy objects between clusters, use that cluster's inventory, and add",
                    "--print-manifests",
                ),
            )
        })?;
    }
    Ok(set)
}

fn build_resolver(stored: &[SnapshotObject], served: &[ServedResource]) -> OwnerResolver {
    let stored_resources: BTreeMap<_, _> = stored
        .iter()
        .map(|object| (&object.key.resource, &object.resource))
        .collect();
    let all = stored_resources.into_values().chain(served);
    OwnerResolver(all.cloned().collect())
}

pub(super) fn format_list_path(api: &str, resource: &str, namespace: &str) -> String {
    format!("{api}/namespaces/{}/{resource}", encode_segment(namespace))
}

/// Returns the live object for each stored one, or `None` if it is missing or skipped.
fn find_live_objects(
    cx: &RunContext,
    stored: &[SnapshotObject],
    skipped: &BTreeSet<ObjectKey>,
    state: &ClusterState,
) -> PlanResult<Vec<Option<Json>>> {
    let is_skipped = |object: &SnapshotObject| {
        object.find_skip_reason().is_some() || skipped.contains(&object.key)
    };
    let locate = |object: &SnapshotObject| ObjectLocation {
        label: object.key.to_string(),
        path: object
            .resource
            .object_path(object.key.namespace.as_deref(), &object.key.name),
    };

    // CRDs and namespaces come first: until they are gone, their contents may show no deletion.
    let (containers, contents) = stored.split_at(stored.partition_point(|object| {
        [DEFINITIONS, NAMESPACES].contains(&object.key.resource.as_str())
    }));
    let mut all = Vec::new();
    for objects in [containers, contents] {
        let wanted = objects.iter().filter(|object| !is_skipped(object));
        let mut found = state
            .objects_after_deletions(wanted.map(locate).collect())?
            .iter();
        for object in objects {
            let live = if is_skipped(object) {
                None
            } else {
                found.next().and_then(Option::as_ref)
            };
            refuse_deletion(cx, object, live)?;
            all.push(live.cloned());
        }
    }
    Ok(all)
}

/// Refuses an object that is still being deleted. A deletion can't be cancelled
/// (<https://github.com/kubernetes/kubernetes/issues/69980>), and nothing can be created in a
/// namespace until it is gone.
fn refuse_deletion(
    cx: &RunContext,
    object: &SnapshotObject,
    live: Option<&Json>,
) -> Result<(), OperationError> {
    let Some(why) = live.and_then(describe_deletion) else {
        return Ok(());
    };

    let key = &object.key;
    Err(OperationError::new(format!("{key} is still being deleted: {why}"))
        .hint("kopsrun removes no finalizer: make its controller finish, or remove it yourself if that controller is gone")
        .hint(skip::advise_skip(key))
        .hint(suggest_command("the backup set keeps the objects; when the deletion has ended", "kopsrun resume").value(cx.run.id())))
}

/// Checks each object whose namespace and CRD already exist with a server-side dry run. Returns
/// warnings.
fn check_changes(
    decisions: &ObjectDecisions,
    served: &[ServedResource],
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let list_names = |resource| {
        decisions
            .list_changes()
            .filter(|object| object.stored.key.resource == resource)
            .map(|object| &object.stored.key.name)
            .collect::<BTreeSet<_>>()
    };
    let definitions = list_names(DEFINITIONS);
    let namespaces = list_names(NAMESPACES);

    let sent = decisions.objects.iter().filter(|object| {
        object.action <= ObjectAction::Overwrite
            && !definitions.contains(&object.stored.key.resource)
    });
    let sent: Vec<_> = sent.collect();

    // One refusal for each resource is enough, however many objects it has.
    let mut resources = BTreeSet::new();
    let mut firsts: Vec<_> = sent.iter().map(|object| &object.stored).collect();
    firsts.retain(|object| resources.insert(object.resource.path(None)));
    collect_all(
        firsts
            .into_iter()
            .map(|object| Ok(require_served(object, served)?)),
    )?;

    let has_namespace = |object: &&PlannedObject| {
        let namespace = object.stored.key.namespace.as_ref();
        namespace.is_none_or(|name| !namespaces.contains(name))
    };
    let tried = sent.into_iter().filter(has_namespace);
    let warnings = collect_all(tried.map(|object| check_dry_run(object, state)))?;
    Ok(warnings.into_iter().flatten().collect())
}

fn require_served(
    object: &SnapshotObject,
    served: &[ServedResource],
) -> Result<(), OperationError> {
    let SnapshotObject { key, resource, .. } = object;
    if served
        .iter()
        .any(|live| live.api_version == resource.api_version && live.plural == resource.plural)
    {
        return Ok(());
    }

    Err(OperationError::new(format!(
        "the cluster doesn't serve {} {}, which {key} needs",
        resource.api_version, resource.kind
    ))
    .hint(suggest_options(
        "to convert it by hand, get its YAML with",
        "--print-manifests",
    ))
    .hint(suggest_options("to restore the rest, add", "--skip").value(&key.resource)))
}

/// Refuses an object that the API server finds invalid. Returns a warning for any other error.
fn check_dry_run(object: &PlannedObject, state: &ClusterState) -> PlanResult<Option<String>> {
    match state.dry_run_error(steps::build_write(object, object.live.as_ref()))? {
        Some(why) if why.code() == 422 || why.to_string().contains("strict decoding") => {
            Err(steps::describe_rejection(object, why).into())
        }
        // Only a warning: the object may just lack another object of this restore, such as its
        // service account or the pods of its webhook.
        Some(why) if why.code() != 409 => Ok(Some(format!("a dry run {why}"))),
        _ => Ok(None),
    }
}

/// Returns warnings about service account tokens that the restore doesn't make valid again. A token
/// contains the UID of its account, and a restored account gets a new UID.
fn warn_of_stale_tokens(
    decisions: &ObjectDecisions,
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let all = decisions.objects.iter();
    let created = all.filter(|object| object.action == ObjectAction::Create);
    let warnings = collect_all(created.map(|object| describe_stale_token(object, state)))?;
    Ok(warnings.into_iter().flatten().collect())
}

fn describe_stale_token(
    object: &PlannedObject,
    state: &ClusterState,
) -> PlanResult<Option<String>> {
    let key = &object.stored.key;
    if key.resource != "serviceaccounts" {
        let is_token = object.manifest["type"] == "kubernetes.io/service-account-token";
        return Ok(is_token
            .then(|| format!("{key} gets a new token: give it to whoever used the old one")));
    }

    let [namespace, name] =
        [key.namespace.as_deref().unwrap_or_default(), &key.name].map(encode_segment);
    let pods = state.objects_at(&format!(
        "/api/v1/namespaces/{namespace}/pods?fieldSelector=spec.serviceAccountName={name},status.phase=Running"
    ))?;
    let pods = list_some(pods.iter().map(|pod| to_text(&pod["metadata"]["name"])));
    Ok((!pods.is_empty()).then(|| {
        format!("the old tokens of {key} stay invalid; restart these pods afterwards: {pods}")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore_objects::tests::make_object;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    fn make_secret() -> SnapshotObject {
        make_object("Secret", "db", json!({}), None).0
    }

    #[test]
    fn an_object_is_not_restored_while_a_finalizer_holds_it() {
        let cluster = TestCluster::new();
        let secret = make_secret();
        let mut live = json!({ "metadata": { "finalizers": ["example.org/keep"] } });
        assert!(refuse_deletion(&cluster.cx, &secret, Some(&live)).is_ok());

        live["metadata"]["deletionTimestamp"] = json!("2026-12-01T10:00:00Z");
        let why = refuse_deletion(&cluster.cx, &secret, Some(&live)).expect_err("being deleted");
        assert_eq!(
            why.message,
            "secrets/db -n shop is still being deleted: finalizer example.org/keep"
        );
    }

    #[test]
    fn the_cluster_must_serve_the_stored_api_version() {
        let mut secret = make_secret();
        let served = [secret.resource.clone()];
        assert!(require_served(&secret, &served).is_ok());

        secret.resource.api_version = "v1beta1".to_owned();
        let why = require_served(&secret, &served).expect_err("a removed version");
        assert_eq!(
            why.message,
            "the cluster doesn't serve v1beta1 Secret, which secrets/db -n shop needs"
        );
    }
}
