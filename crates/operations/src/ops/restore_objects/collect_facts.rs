//! The objects of the set, and what the live cluster has under their names. Changes nothing.

use super::decide::{ObjectAction, ObjectDecisions, PlannedObject, matches_pattern};
use super::owners::OwnerResolver;
use super::{ObjectRestore, RestoreObjectsOptions, notes, services, steps};
use crate::engine::fan_out::try_join_hosts;
use crate::engine::{RunContext, StepFailure};
use crate::facts::api_resources::{ServedResource, encode_segment, list_resources};
use crate::facts::settings::{items, to_text};
use crate::facts::{cluster_identity, node};
use crate::tools::backup::backup_locations;
use crate::tools::backup::drill::DrillPrograms;
use crate::tools::backup::stored_objects::select::{DEFINITIONS, NAMESPACES};
use crate::tools::backup::stored_objects::{SelectedObjects, SetObjectSource, SnapshotObject};
use crate::wording::list_some;
use kopsrun_cluster::kube::{KubeClient, KubeError};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
/// The API paths and resources by which somebody gets at a namespace's Secrets. Owners come before what they own.
const WAYS_IN: [(&str, &str); 9] = [
    (RBAC, "rolebindings"),
    ("/apis/batch/v1", "cronjobs"),
    ("/apis/apps/v1", "deployments"),
    ("/apis/apps/v1", "statefulsets"),
    ("/apis/apps/v1", "daemonsets"),
    ("/apis/batch/v1", "jobs"),
    ("/apis/apps/v1", "replicasets"),
    ("/api/v1", "replicationcontrollers"),
    ("/api/v1", "pods"),
];

/// Twice the usual grace period of a pod.
const DELETION_LIMIT: Duration = Duration::from_secs(60);

pub(super) async fn observe(
    cx: &RunContext,
    options: &RestoreObjectsOptions,
) -> Result<ObjectRestore, StepFailure> {
    let site = &cx.site;
    let kube = node::open(site).await?;
    let set = backup_locations::require_set(&site.places(), &options.set, cx).await?;
    if let Some(live) = cluster_identity::expected_cluster(site).await? {
        cluster_identity::check_same_cluster(&set, &live).map_err(|why| {
            StepFailure::new(format!("{} is from another cluster: {why}", options.set)).hint(
                "to copy objects between clusters, use that cluster's inventory, and add: --print",
            )
        })?;
    }
    let programs = DrillPrograms {
        configured: options.programs.clone(),
        path: options.path.clone(),
        ..DrillPrograms::default()
    };
    let source = SetObjectSource {
        site,
        set: &set,
        programs: &programs,
        sink: cx,
        stop: &cx.stop,
    };
    let mut found = Box::pin(source.read_objects(&options.selection)).await?;
    check_readable(&found, &options.skip)?;
    let stored = std::mem::take(&mut found.objects);
    let live = wait_for_deletions(cx, &kube, &stored, &options.skip).await?;
    let served = list_resources(&kube).await?;
    let own = BTreeMap::from_iter(stored.iter().map(|one| (&one.key.resource, &one.resource)));
    let owners = OwnerResolver(own.into_values().chain(&served).cloned().collect());
    let mut decisions = ObjectDecisions::new(stored.into_iter().zip(live).collect(), options);
    if !options.trusts_namespace {
        check_namespaces(&kube, &decisions).await?;
    }
    let uids = owners.read_uids(&kube, &decisions.objects).await?;
    owners.decide_children(&mut decisions, &uids);
    decisions.decide_volumes(options.empty_volumes);
    if decisions
        .list_changes()
        .any(|one| one.stored.key.resource == "services")
    {
        decisions.decide_addresses(read_allocations(&kube).await?);
    }
    let more = [
        try_changes(&kube, &decisions, &served).await?,
        find_stale_tokens(&kube, &decisions).await?,
    ];
    decisions.warnings.extend(more.concat());
    let notes = notes::list_notes(&set, &decisions, &found);
    Ok(ObjectRestore {
        cx: cx.clone(),
        kube,
        decisions,
        owners,
        notes,
    })
}

/// Whoever may create namespaces can take the name of a deleted one, and wait for its Secrets.
async fn check_namespaces(
    kube: &KubeClient,
    decisions: &ObjectDecisions,
) -> Result<(), StepFailure> {
    for namespace in decisions.list_replaced_namespaces() {
        let lists = WAYS_IN
            .iter()
            .map(|(api, resource)| list_in_namespace(kube, api, resource, namespace));
        let lists = try_join_hosts(lists.collect()).await?;
        let live = WAYS_IN
            .iter()
            .zip(&lists)
            .flat_map(|((_, resource), objects)| objects.iter().map(|one| (*resource, one)));
        let foreign = decisions.list_foreign_objects(live);
        if !foreign.is_empty() {
            return Err(StepFailure::new(format!(
                "the namespace {namespace} was made again after the backup, and these objects in it could read what is restored: {}",
                list_some(foreign)
            ))
            .hint("if a restore or an administrator has made it, add: --trust-namespace")
            .hint(format!(
                "otherwise find out whose it is, and delete it: kubectl get rolebindings,pods -o wide -n {namespace}"
            )));
        }
    }
    Ok(())
}

pub(super) async fn list_in_namespace(
    kube: &KubeClient,
    api: &str,
    resource: &str,
    namespace: &str,
) -> Result<Vec<Json>, KubeError> {
    let path = format!("{api}/namespaces/{}/{resource}", encode_segment(namespace));
    Ok(kube
        .objects(&path)
        .await?
        .take_to_hold_up()
        .unwrap_or_default())
}

fn check_readable(found: &SelectedObjects, skip: &[String]) -> Result<(), StepFailure> {
    let unread = found
        .unreadable
        .iter()
        .map(|(key, _)| key)
        .chain(&found.recreated)
        .map(|key| (key, None));
    let all = unread.chain(found.objects.iter().map(|one| (&one.key, Some(one))));
    if let Some(pattern) = skip.iter().find(|pattern| {
        !all.clone()
            .any(|(key, stored)| matches_pattern(pattern, key, stored))
    }) {
        return Err(StepFailure::new(format!(
            "--skip {pattern} matches none of the selected objects"
        ))
        .hint("write it as TYPE/NAME or TYPE, as the plan shows it"));
    }
    match found.unreadable.iter().find(|(key, _)| {
        !skip
            .iter()
            .any(|pattern| matches_pattern(pattern, key, None))
    }) {
        Some((key, why)) => Err(StepFailure::new(format!(
            "{key} can't be read from the backup set: {why}"
        ))
        .hint(format!("to restore the rest, add: --skip {}", key.resource))),
        None => Ok(()),
    }
}

/// Returns the live objects. A deletion can't be cancelled (<https://github.com/kubernetes/kubernetes/issues/69980>), and nothing can
/// be created in a namespace until it is gone.
async fn wait_for_deletions(
    cx: &RunContext,
    kube: &KubeClient,
    stored: &[SnapshotObject],
    skip: &[String],
) -> Result<Vec<Option<Json>>, StepFailure> {
    let read = async |one: &SnapshotObject| {
        if one.find_skip_reason().is_some()
            || skip
                .iter()
                .any(|pattern| matches_pattern(pattern, &one.key, Some(one)))
        {
            return Ok(None);
        }
        let path = one
            .resource
            .object_path(one.key.namespace.as_deref(), &one.key.name);
        let look = async || {
            let live = kube.object(&path).await?;
            Ok(live
                .as_ref()
                .and_then(describe_deletion)
                .map_or(Ok(live), Err))
        };
        let late = |why| {
            StepFailure::new(format!("{} is still being deleted: {why}", one.key))
                .hint("kopsrun removes no finalizer: make its controller finish, or remove it yourself if that controller is gone")
                .hint(format!("to restore the rest without it, add: --skip {}/{}", one.key.resource, one.key.name))
                .hint(format!("the backup set keeps the objects; when the deletion has ended: kopsrun resume {}", cx.run.id()))
        };
        cx.wait()
            .until(
                &format!("the deletion of {} to end", one.key),
                (Duration::from_millis(500), DELETION_LIMIT),
                look,
                late,
            )
            .await
    };
    // Until these are gone, their contents may look alive.
    let (containers, contents) = stored.split_at(
        stored
            .partition_point(|one| [DEFINITIONS, NAMESPACES].contains(&one.key.resource.as_str())),
    );
    let mut all = try_join_hosts(containers.iter().map(&read).collect()).await?;
    all.extend(try_join_hosts(contents.iter().map(&read).collect()).await?);
    Ok(all)
}

/// What its deletion waits for. None: it isn't being deleted.
fn describe_deletion(live: &Json) -> Option<String> {
    live["metadata"].get("deletionTimestamp")?;
    let finalizers =
        items(&live["metadata"]["finalizers"]).map(|one| format!("finalizer {}", to_text(one)));
    let conditions = items(&live["status"]["conditions"])
        .filter(|one| live["kind"] == "Namespace" && one["status"] == "True");
    Some(list_some(
        finalizers.chain(conditions.map(|one| to_text(&one["message"]))),
    ))
}

async fn read_allocations(kube: &KubeClient) -> Result<BTreeMap<String, String>, StepFailure> {
    let mut taken = BTreeMap::new();
    let mut note = |service: Json| {
        let name = ["namespace", "name"]
            .map(|field| to_text(&service["metadata"][field]))
            .join("/");
        taken.extend(
            services::list_allocations(&service)
                .into_iter()
                .map(|(allocation, ..)| (allocation, name.clone())),
        );
    };
    kube.for_each_object("/api/v1/services", |one| note(one.take_to_hold_up()))
        .await?;
    Ok(taken)
}

/// A server-side dry run of each object whose namespace and definition exist. Returns warnings.
async fn try_changes(
    kube: &KubeClient,
    decisions: &ObjectDecisions,
    served: &[ServedResource],
) -> Result<Vec<String>, StepFailure> {
    let list_names = |resource| {
        BTreeSet::from_iter(
            decisions
                .list_changes()
                .filter(|one| one.stored.key.resource == resource)
                .map(|one| &one.stored.key.name),
        )
    };
    let (definitions, namespaces) = (list_names(DEFINITIONS), list_names(NAMESPACES));
    let try_one = async |one: &PlannedObject| {
        let (key, resource) = (&one.stored.key, &one.stored.resource);
        if !served
            .iter()
            .any(|live| live.api_version == resource.api_version && live.plural == resource.plural)
        {
            return Err(StepFailure::new(format!(
                "the cluster doesn't serve {} {}, which {key} needs",
                resource.api_version, resource.kind
            ))
            .hint("to convert it by hand, get its YAML with: --print")
            .hint(format!("to restore the rest, add: --skip {}", key.resource)));
        }
        if key
            .namespace
            .as_ref()
            .is_some_and(|name| namespaces.contains(name))
        {
            return Ok(None);
        }
        match steps::send_manifest(kube, one, one.live.as_ref(), "&dryRun=All").await {
            Err(why) if why.code() == 422 || why.to_string().contains("strict decoding") => {
                Err(steps::describe_rejection(one, &why))
            }
            // It may only lack another object of this restore, such as its account or the pods of its webhook.
            Err(why) if why.code() != 409 => Ok(Some(format!("a dry run {why}"))),
            _ => Ok(None),
        }
    };
    let sent = decisions.objects.iter().filter(|one| {
        one.action <= ObjectAction::Overwrite && !definitions.contains(&one.stored.key.resource)
    });
    Ok(try_join_hosts(sent.map(&try_one).collect())
        .await?
        .into_iter()
        .flatten()
        .collect())
}

/// A token names the UID of its account.
async fn find_stale_tokens(
    kube: &KubeClient,
    decisions: &ObjectDecisions,
) -> Result<Vec<String>, StepFailure> {
    let mut warnings = Vec::new();
    for one in decisions
        .objects
        .iter()
        .filter(|one| one.action == ObjectAction::Create)
    {
        let key = &one.stored.key;
        if key.resource == "serviceaccounts" {
            let [namespace, name] =
                [key.namespace.as_deref().unwrap_or_default(), &key.name].map(encode_segment);
            let pods = kube.objects(&format!("/api/v1/namespaces/{namespace}/pods?fieldSelector=spec.serviceAccountName={name},status.phase=Running")).await?.take_to_hold_up();
            let pods = list_some(
                pods.iter()
                    .flatten()
                    .map(|pod| to_text(&pod["metadata"]["name"])),
            );
            warnings.extend((!pods.is_empty()).then(|| {
                format!(
                    "the old tokens of {key} stay invalid; restart these pods afterwards: {pods}"
                )
            }));
        } else if one.manifest["type"] == "kubernetes.io/service-account-token" {
            warnings.push(format!(
                "{key} gets a new token: give it to whoever used the old one"
            ));
        }
    }
    Ok(warnings)
}
