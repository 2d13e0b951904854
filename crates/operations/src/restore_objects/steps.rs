//! The steps that write the objects, stage by stage, and then link them to their owners. A failed
//! stage stops the later ones, so no workload starts without its data.

use super::checks::format_list_path;
use super::decide::{ObjectAction, PlannedObject, is_unfinished};
use super::{ObjectRestore, UNFINISHED, pods, skip};
use http::Method;
use kopsrun_cluster::kube::{KubeClient, KubeError};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::live_objects::{self, ObjectUids, ObjectWrite};
use kopsrun_facts::settings::{items, to_text};
use kopsrun_step_engine::fan_out::{join_hosts, try_join_hosts};
use kopsrun_step_engine::hint::{quote_value, suggest_command, suggest_options};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, SharedStep};
use kopsrun_tools::backup::stored_objects::manifest::CreationStage;
use kopsrun_tools::backup::stored_objects::select::NAMESPACES;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(500);
/// The time limit for a CRD to be served, for the pods of a webhook to start, or for a claim to be
/// bound.
const WAIT_LIMIT: Duration = Duration::from_secs(120);

/// The context of the step that writes the objects of one stage.
struct RestoreStage {
    restore: Arc<ObjectRestore>,
    stage: CreationStage,
}

/// The restore with its connection, for the time of one step.
struct ConnectedRestore<'a> {
    restore: &'a ObjectRestore,
    kube: &'a KubeClient,
}

pub(super) fn list_steps(restore: &Arc<ObjectRestore>) -> Vec<SharedStep> {
    let changes: Vec<_> = restore.decisions.list_changes().collect();
    let stages =
        changes.chunk_by(|one, next| one.stored.creation_stage() == next.stored.creation_stage());
    let stage_steps = stages.map(|objects| {
        let stage = objects[0].stored.creation_stage();
        let (id, what) = name_stage(stage);
        let resources: BTreeSet<_> = objects
            .iter()
            .map(|object| &object.stored.key.resource)
            .collect();
        let restore = Arc::clone(restore);
        StepDefinition::once(id, write_stage)
            .title(format!("Restore {what}"))
            .sentence(format!(
                "{}: {}",
                count_of(objects.len(), "object"),
                list_some(resources)
            ))
            .bind_context(&Arc::new(RestoreStage { restore, stage }))
    });
    let mut steps: Vec<_> = stage_steps.collect();

    if !steps.is_empty() {
        let link = StepDefinition::once("owners", link_owners)
            .title("Link the objects to their owners")
            .sentence("write the owners' new UIDs, and the old field managers");
        let verify = StepDefinition::once("verify", verify_objects)
            .title("Check the restored objects")
            .sentence(
                "each exists and is not being deleted, and each claim is bound to its old volume",
            );
        steps.extend([link, verify].map(|step| step.bind_context(restore)));

        if !pods::list_awaited(&restore.decisions).is_empty() {
            let wait = StepDefinition::once("pods", count_ready_workloads)
                .title("Wait for the pods")
                .sentence("at most three minutes, and less if the missing pods can't start");
            steps.push(wait.bind_context(restore));
        }
    }
    steps
}

/// Waits for the pods. Missing ones don't fail the step, because `resume` could not help them.
async fn count_ready_workloads(restore: &ObjectRestore) -> Result<String, OperationError> {
    let all = pods::list_awaited(&restore.decisions).len();
    let ready = all - pods::wait_for_pods(restore).await?.len();
    Ok(format!(
        "Ready for {ready} of {}",
        count_of(all, "workload")
    ))
}

fn name_stage(stage: CreationStage) -> (&'static str, &'static str) {
    match stage {
        CreationStage::Definitions => ("definitions", "CustomResourceDefinitions"),
        CreationStage::Namespaces => ("namespaces", "namespaces"),
        CreationStage::Accounts => ("accounts", "accounts and roles"),
        CreationStage::Settings => ("settings", "Secrets and other settings"),
        CreationStage::Volumes => ("volumes", "volumes"),
        CreationStage::Claims => ("claims", "volume claims"),
        CreationStage::Network => ("network", "Services and network policies"),
        CreationStage::Limits => ("limits", "quotas and policies"),
        CreationStage::Workloads => ("workloads", "workloads"),
        CreationStage::CustomResources => ("custom", "custom resources"),
        CreationStage::Admission => ("admission", "Ingresses and webhooks"),
    }
}

/// Returns the request that creates the object, or that replaces `live` if it is given.
pub(super) fn build_write(object: &PlannedObject, live: Option<&Json>) -> ObjectWrite {
    let key = &object.stored.key;
    let mut body = object.manifest.clone();
    // If a CRD has no status subresource, the status is written together with the object.
    if let Some(status) =
        live.map_or_else(|| find_status(object), |live| live.get("status").cloned())
    {
        body["status"] = status;
    }

    let (verb, method, path) = match live {
        None => (
            "create",
            Method::POST,
            object.stored.resource.path(key.namespace.as_deref()),
        ),
        Some(live) => {
            for field in ["resourceVersion", "ownerReferences", "finalizers"] {
                body["metadata"][field] = live["metadata"][field].clone();
            }
            ("overwrite", Method::PUT, object.object_path())
        }
    };
    ObjectWrite {
        what: format!("{verb} {key}"),
        method,
        path: format!("{path}?fieldManager={UNFINISHED}&fieldValidation=Strict"),
        body,
    }
}

pub(super) fn describe_rejection(object: &PlannedObject, why: &KubeError) -> OperationError {
    let key = &object.stored.key;
    let other_way = if object.action == ObjectAction::Overwrite {
        "if a field is immutable, delete the object, and restore it from the same set".into()
    } else {
        suggest_options(
            "to edit it and create it by hand, get its YAML with",
            "--print-manifests",
        )
    };
    OperationError::new(format!("{:.600}", why.to_string()))
        .hint(other_way)
        .hint(skip::advise_skip(key))
}

/// Returns the status to restore for a custom resource, or `None` for any other object. Some
/// operators keep the ID of an external resource only in the status.
fn find_status(object: &PlannedObject) -> Option<Json> {
    let status = object.stored.body.get("status")?;
    if object.stored.creation_stage() != CreationStage::CustomResources {
        return None;
    }

    let mut status = status.clone();
    // The new object begins at generation 1, which its operator must not treat as reconciled.
    if let Some(generation) = status
        .get_mut("observedGeneration")
        .filter(|value| value.is_number())
    {
        *generation = json!(0);
    }
    Some(status)
}

async fn write_stage(
    RestoreStage { restore, stage }: &RestoreStage,
) -> Result<String, OperationError> {
    let objects = restore
        .decisions
        .list_changes()
        .filter(|object| object.stored.creation_stage() == *stage);
    let objects: Vec<&PlannedObject> = objects.collect();
    let writer = ConnectedRestore::open(restore).await?;
    let written = writer
        .write_all(objects.clone(), |object| writer.write_object(object))
        .await?;

    for object in objects {
        if object.stored.key.resource == "resourcequotas" {
            wait_for_quota(&writer, object).await?;
        }
    }
    Ok(written)
}

/// Waits until the controller has counted the usage of a new quota. Before that, it limits nothing.
async fn wait_for_quota(
    writer: &ConnectedRestore<'_>,
    quota: &PlannedObject,
) -> Result<(), OperationError> {
    let key = &quota.stored.key;
    let probe = async || {
        let live = writer.read_live(quota).await?;
        let is_counted = live["status"]["hard"] == live["spec"]["hard"];
        Ok(if is_counted {
            Ok(())
        } else {
            Err(String::new())
        })
    };
    let on_timeout = |_| {
        OperationError::new(format!("Kubernetes has not counted the usage of {key}")).hint(
            suggest_command("check kube-controller-manager", "kopsrun status"),
        )
    };
    writer
        .restore
        .cx
        .wait()
        .until(
            &format!("{key} to be counted"),
            PAUSE,
            WAIT_LIMIT,
            probe,
            on_timeout,
        )
        .await
}

async fn link_owners(restore: &ObjectRestore) -> Result<String, OperationError> {
    let writer = ConnectedRestore::open(restore).await?;
    let owners = restore.owners.list_owner_paths(&restore.decisions.objects);
    let uids = live_objects::read_uids(writer.kube, owners).await?;

    // Children come first: a later run finds surviving children only through an owner that is
    // still unfinished.
    let objects = restore
        .decisions
        .list_changes()
        .filter(|object| object.action != ObjectAction::Rebind);
    let (children, others) = objects.partition(|object| {
        object.stored.body["metadata"]
            .get("ownerReferences")
            .is_some()
    });
    let linked = writer
        .write_all(children, |object| writer.finish_object(object, &uids))
        .await?;
    writer
        .write_all(others, |object| writer.finish_object(object, &uids))
        .await?;
    Ok(linked)
}

impl<'r> ConnectedRestore<'r> {
    async fn open(restore: &'r ObjectRestore) -> Result<Self, OperationError> {
        let kube = restore.cx.kube().await?;
        Ok(Self { restore, kube })
    }

    /// Writes all objects in parallel, and retries the writes that may only have come too early.
    /// Returns the number of objects as text.
    async fn write_all<'a, F: Future<Output = Result<(), KubeError>>>(
        &self,
        mut left: Vec<&'a PlannedObject>,
        write: impl Fn(&'a PlannedObject) -> F,
    ) -> Result<String, OperationError> {
        let count = left.len();
        let mut wait = self
            .restore
            .cx
            .wait()
            .begin("the API server to take the objects");
        loop {
            let results = join_hosts(left.iter().copied().map(&write).collect()).await;
            let failed: Vec<_> = left
                .into_iter()
                .zip(results)
                .filter_map(|(object, result)| Some((object, result.err()?)))
                .collect();

            let is_final = |why: &KubeError| {
                // The quota controller notices a restored CRD only after half a minute.
                let is_uncounted = why.to_string().contains("status unknown for quota");
                matches!(why, KubeError::Refused(_))
                    || [400, 401, 403, 413, 422].contains(&why.code()) && !is_uncounted
            };
            let Some((object, why)) = failed.iter().min_by_key(|(_, why)| !is_final(why)) else {
                return Ok(count_of(count, "object"));
            };

            // A webhook may refuse an object until another one of this stage exists.
            if is_final(why) && wait.duration() > PAUSE * 4 || wait.duration() > WAIT_LIMIT {
                let mut failure = describe_rejection(object, why);
                if failed.len() > 1 {
                    failure = failure.hint(format!(
                        "all that failed: {}",
                        list_some(
                            failed
                                .iter()
                                .map(|(object, _)| object.stored.key.to_string())
                        )
                    ));
                }
                return Err(failure);
            }

            wait.pause(PAUSE, &format!("{:.200}", why.to_string()))
                .await?;
            left = failed.into_iter().map(|(object, _)| object).collect();
        }
    }

    async fn read_live(&self, object: &PlannedObject) -> Result<Json, KubeError> {
        let live = self
            .kube
            .object(&object.object_path())
            .await?
            .filter(|live| live["metadata"]["deletionTimestamp"].is_null());
        live.ok_or_else(|| {
            KubeError::Refused(format!(
                "{} was deleted during the restore",
                object.stored.key
            ))
        })
    }

    async fn patch_object(
        &self,
        object: &PlannedObject,
        subresource: &str,
        patch: Json,
    ) -> Result<(), KubeError> {
        let path = format!("{}{subresource}?fieldManager=kopsrun", object.object_path());
        self.kube
            .send(
                &format!("update {}", object.stored.key),
                Method::PATCH,
                &path,
                &patch,
            )
            .await
            .map(drop)
    }

    async fn write_object(&self, object: &PlannedObject) -> Result<(), KubeError> {
        let overwrite = async || {
            let live = self.read_live(object).await?;
            build_write(object, Some(&live)).send(self.kube).await
        };
        let live = match object.action {
            ObjectAction::Overwrite => return overwrite().await.map(drop),
            ObjectAction::Rebind => return self.release_volume(object).await,
            ObjectAction::Finish => self.read_live(object).await?,
            ObjectAction::Create => match build_write(object, None).send(self.kube).await {
                Err(why) if why.code() == 409 && object.is_default_account() => overwrite().await?,
                // The namespace was missing when the plan was made, and one that this run has just
                // created has no RoleBinding yet.
                Err(why) if why.code() == 409 && self.has_role_bindings(object).await? => {
                    return Err(KubeError::Refused(format!("somebody else has just created {}", object.stored.key)));
                }
                // Either the response to an earlier attempt was lost, or somebody else was quicker.
                Err(why) if why.code() == 409 => Some(self.read_live(object).await?)
                    .filter(|live| is_unfinished(live) || object.has_same_content(live))
                    .ok_or_else(|| KubeError::Refused(format!("somebody else has just created {} with other content; --overwrite replaces it", object.stored.key)))?,
                Ok(created) if object.stored.key.resource == NAMESPACES => {
                    super::namespaces::record_creation(&self.restore.cx, &created);
                    created
                }
                created => created?,
            },
            _ => return Ok(()),
        };

        let has_status =
            items(&live["metadata"]["managedFields"]).any(|entry| entry["subresource"] == "status");
        match find_status(object).filter(|status| !has_status && live["status"] != *status) {
            Some(status) => self
                .patch_object(object, "/status", json!({ "status": status }))
                .await
                .or_else(|why| if why.code() == 404 { Ok(()) } else { Err(why) }),
            None => Ok(()),
        }
    }

    /// Returns true if the object is a namespace that contains RoleBindings.
    async fn has_role_bindings(&self, object: &PlannedObject) -> Result<bool, KubeError> {
        let key = &object.stored.key;
        let path = format_list_path(
            "/apis/rbac.authorization.k8s.io/v1",
            "rolebindings",
            &key.name,
        );
        Ok(key.resource == NAMESPACES
            && !live_objects::list_objects(self.kube, &path)
                .await?
                .is_empty())
    }

    async fn release_volume(&self, volume: &PlannedObject) -> Result<(), KubeError> {
        let live = self.read_live(volume).await?;
        // If the claim reference has changed since the plan, the volume is already released, or
        // another claim has taken it.
        if volume
            .live
            .as_ref()
            .is_some_and(|planned| planned["spec"]["claimRef"] == live["spec"]["claimRef"])
        {
            let patch = json!({ "metadata": { "resourceVersion": live["metadata"]["resourceVersion"] }, "spec": { "claimRef": { "uid": null, "resourceVersion": null } } });
            self.patch_object(volume, "", patch).await?;
        }
        Ok(())
    }

    /// Writes the owner references, and restores the old field managers. If kopsrun remained the
    /// manager of the fields, the next server-side apply of Helm or Argo CD would conflict.
    async fn finish_object(
        &self,
        object: &PlannedObject,
        uids: &ObjectUids,
    ) -> Result<(), KubeError> {
        let old = &object.stored.body["metadata"];
        if old.get("ownerReferences").is_some() {
            let live = self.read_live(object).await?;
            let references = self.restore.owners.merge_references(object, &live, uids);
            self.patch_object(object, "", json!({ "metadata": { "resourceVersion": live["metadata"]["resourceVersion"], "ownerReferences": references } })).await?;
        }
        if object.action == ObjectAction::Relink {
            return Ok(());
        }

        let managers: Vec<_> = items(&old["managedFields"])
            .filter(|entry| entry["manager"] != UNFINISHED)
            .collect();
        // An empty list would change nothing, so a list with one empty entry clears the field.
        let managers = if managers.is_empty() {
            json!([{}])
        } else {
            json!(managers)
        };
        match self
            .patch_object(
                object,
                "",
                json!({ "metadata": { "managedFields": managers } }),
            )
            .await
        {
            Err(why) if why.code() == 404 => self.read_live(object).await.and(Err(why)),
            result => result,
        }
    }
}

async fn verify_objects(restore: &ObjectRestore) -> Result<String, OperationError> {
    let writer = ConnectedRestore::open(restore).await?;
    let decisions = &restore.decisions;
    for claim in decisions
        .objects
        .iter()
        .filter(|object| decisions.bound_claims.contains(&object.stored.key))
    {
        let key = &claim.stored.key;
        let probe = async || {
            let phase = to_text(&writer.read_live(claim).await?["status"]["phase"]);
            Ok((phase == "Bound").then_some(()).ok_or(phase))
        };
        let on_timeout = |phase| {
            let object = quote_value(&format!("{}/{}", key.resource, key.name));
            let namespace = quote_value(key.namespace.as_deref().unwrap_or_default());
            OperationError::new(format!("{key} is {phase}, and not bound to its volume"))
                .hint(format!("see why: kubectl describe {object} -n {namespace}"))
        };
        restore
            .cx
            .wait()
            .until(
                &format!("{key} to be bound"),
                PAUSE,
                WAIT_LIMIT,
                probe,
                on_timeout,
            )
            .await?;
    }

    let all = try_join_hosts(
        decisions
            .list_changes()
            .map(|object| writer.read_live(object))
            .collect(),
    )
    .await?;
    Ok(format!(
        "{} found, {} bound",
        count_of(all.len(), "object"),
        count_of(decisions.bound_claims.len(), "claim")
    ))
}
