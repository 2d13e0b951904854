//! Reads the selected objects of the backup set, and the live objects with the same names. Changes
//! nothing.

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
/// The API paths and resources that can give access to the Secrets of a namespace. Owners come
/// before the resources that they own.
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
    let mut selected = Box::pin(source.read_objects(&options.selection)).await?;
    check_readable(&selected, &options.skip)?;
    let stored = std::mem::take(&mut selected.objects);

    let live = wait_for_deletions(cx, &kube, &stored, &options.skip).await?;
    let served = list_resources(&kube).await?;
    let stored_resources: BTreeMap<_, _> = stored
        .iter()
        .map(|object| (&object.key.resource, &object.resource))
        .collect();
    let owners = OwnerResolver(
        stored_resources
            .into_values()
            .chain(&served)
            .cloned()
            .collect(),
    );
    let mut decisions = ObjectDecisions::new(stored.into_iter().zip(live).collect(), options);
    if !options.trusts_namespace {
        check_namespaces(&kube, &decisions).await?;
    }

    let uids = owners.read_uids(&kube, &decisions.objects).await?;
    owners.decide_children(&mut decisions, &uids);
    decisions.decide_volumes(options.empty_volumes);
    if decisions
        .list_changes()
        .any(|object| object.stored.key.resource == "services")
    {
        decisions.decide_addresses(read_allocations(&kube).await?);
    }

    let more = [
        try_changes(&kube, &decisions, &served).await?,
        find_stale_tokens(&kube, &decisions).await?,
    ];
    decisions.warnings.extend(more.concat());
    let notes = notes::list_notes(&set, &decisions, &selected);
    Ok(ObjectRestore {
        cx: cx.clone(),
        kube,
        decisions,
        owners,
        notes,
    })
}

/// Refuses a namespace that was created again and contains objects that could read the restored
/// Secrets. Anyone who may create namespaces could take the name of a deleted one and wait for its
/// Secrets to be restored.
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
            .flat_map(|((_, resource), objects)| objects.iter().map(|object| (*resource, object)));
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

/// Refuses a `--skip` pattern that matches nothing, and an unreadable object that is not skipped.
fn check_readable(selected: &SelectedObjects, skip: &[String]) -> Result<(), StepFailure> {
    let unread = selected
        .unreadable
        .iter()
        .map(|(key, _)| key)
        .chain(&selected.recreated)
        .map(|key| (key, None));
    let all = unread.chain(
        selected
            .objects
            .iter()
            .map(|object| (&object.key, Some(object))),
    );
    if let Some(pattern) = skip.iter().find(|pattern| {
        !all.clone()
            .any(|(key, stored)| matches_pattern(pattern, key, stored))
    }) {
        return Err(StepFailure::new(format!(
            "--skip {pattern} matches none of the selected objects"
        ))
        .hint("write it as TYPE/NAME or TYPE, as the plan shows it"));
    }

    match selected.unreadable.iter().find(|(key, _)| {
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

/// Waits until none of the objects is being deleted, then returns the live object for each one. A
/// deletion can't be cancelled (<https://github.com/kubernetes/kubernetes/issues/69980>), and
/// nothing can be created in a namespace until it is gone.
async fn wait_for_deletions(
    cx: &RunContext,
    kube: &KubeClient,
    stored: &[SnapshotObject],
    skip: &[String],
) -> Result<Vec<Option<Json>>, StepFailure> {
    let read = async |object: &SnapshotObject| {
        if object.find_skip_reason().is_some()
            || skip
                .iter()
                .any(|pattern| matches_pattern(pattern, &object.key, Some(object)))
        {
            return Ok(None);
        }

        let path = object
            .resource
            .object_path(object.key.namespace.as_deref(), &object.key.name);
        let probe = async || {
            let live = kube.object(&path).await?;
            Ok(live
                .as_ref()
                .and_then(describe_deletion)
                .map_or(Ok(live), Err))
        };
        let on_timeout = |why| {
            StepFailure::new(format!("{} is still being deleted: {why}", object.key))
                .hint("kopsrun removes no finalizer: make its controller finish, or remove it yourself if that controller is gone")
                .hint(format!("to restore the rest without it, add: --skip {}/{}", object.key.resource, object.key.name))
                .hint(format!("the backup set keeps the objects; when the deletion has ended: kopsrun resume {}", cx.run.id()))
        };
        cx.wait()
            .until(
                &format!("the deletion of {} to end", object.key),
                Duration::from_millis(500),
                DELETION_LIMIT,
                probe,
                on_timeout,
            )
            .await
    };

    // Wait for CRDs and namespaces first: until they are gone, their contents may show no deletion.
    let (containers, contents) = stored.split_at(stored.partition_point(|object| {
        [DEFINITIONS, NAMESPACES].contains(&object.key.resource.as_str())
    }));
    let mut all = try_join_hosts(containers.iter().map(&read).collect()).await?;
    all.extend(try_join_hosts(contents.iter().map(&read).collect()).await?);
    Ok(all)
}

/// Describes what the deletion of an object waits for. Returns `None` if it is not being deleted.
fn describe_deletion(live: &Json) -> Option<String> {
    live["metadata"].get("deletionTimestamp")?;
    let finalizers =
        items(&live["metadata"]["finalizers"]).map(|name| format!("finalizer {}", to_text(name)));
    let conditions = items(&live["status"]["conditions"])
        .filter(|condition| live["kind"] == "Namespace" && condition["status"] == "True");
    Some(list_some(finalizers.chain(
        conditions.map(|condition| to_text(&condition["message"])),
    )))
}

/// Returns the addresses and node ports in use, each with its Service as `NAMESPACE/NAME`.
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
    kube.for_each_object("/api/v1/services", |item| note(item.take_to_hold_up()))
        .await?;
    Ok(taken)
}

/// Sends each object whose namespace and CRD already exist as a server-side dry run. Returns
/// warnings.
async fn try_changes(
    kube: &KubeClient,
    decisions: &ObjectDecisions,
    served: &[ServedResource],
) -> Result<Vec<String>, StepFailure> {
    let list_names = |resource| {
        decisions
            .list_changes()
            .filter(|object| object.stored.key.resource == resource)
            .map(|object| &object.stored.key.name)
            .collect::<BTreeSet<_>>()
    };
    let definitions = list_names(DEFINITIONS);
    let namespaces = list_names(NAMESPACES);

    let try_one = async |object: &PlannedObject| {
        let key = &object.stored.key;
        let resource = &object.stored.resource;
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

        match steps::send_manifest(kube, object, object.live.as_ref(), "&dryRun=All").await {
            Err(why) if why.code() == 422 || why.to_string().contains("strict decoding") => {
                Err(steps::describe_rejection(object, &why))
            }
            // Only a warning: the object may just lack another object of this restore, such as its
            // service account or the pods of its webhook.
            Err(why) if why.code() != 409 => Ok(Some(format!("a dry run {why}"))),
            _ => Ok(None),
        }
    };

    let sent = decisions.objects.iter().filter(|object| {
        object.action <= ObjectAction::Overwrite
            && !definitions.contains(&object.stored.key.resource)
    });
    Ok(try_join_hosts(sent.map(&try_one).collect())
        .await?
        .into_iter()
        .flatten()
        .collect())
}

/// Returns warnings about service account tokens that the restore doesn't make valid again. A token
/// contains the UID of its account, and a restored account gets a new UID.
async fn find_stale_tokens(
    kube: &KubeClient,
    decisions: &ObjectDecisions,
) -> Result<Vec<String>, StepFailure> {
    let mut warnings = Vec::new();
    for object in decisions
        .objects
        .iter()
        .filter(|object| object.action == ObjectAction::Create)
    {
        let key = &object.stored.key;
        if key.resource == "serviceaccounts" {
            let [namespace, name] =
                [key.namespace.as_deref().unwrap_or_default(), &key.name].map(encode_segment);
            let pods = kube.objects(&format!("/api/v1/namespaces/{namespace}/pods?fieldSelector=spec.serviceAccountName={name},status.phase=Running")).await?.take_to_hold_up();
            let pods = list_some(
                pods.iter()
                    .flatten()
                    .map(|pod| to_text(&pod["metadata"]["name"])),
            );
            if !pods.is_empty() {
                warnings.push(format!(
                    "the old tokens of {key} stay invalid; restart these pods afterwards: {pods}"
                ));
            }
        } else if object.manifest["type"] == "kubernetes.io/service-account-token" {
            warnings.push(format!(
                "{key} gets a new token: give it to whoever used the old one"
            ));
        }
    }
    Ok(warnings)
}
