//! The writes: stage after stage, then the owners. A stage that fails holds up the later ones, so no workload starts without its data.

use super::collect_facts::{RBAC, list_in_namespace};
use super::decide::{ObjectAction, PlannedObject, is_unfinished};
use super::owners::OwnerUids;
use super::{ObjectRestore, UNFINISHED};
use crate::engine::fan_out::{join_hosts, try_join_hosts};
use crate::engine::step::StepDefinition;
use crate::engine::{SharedStep, StepFailure};
use crate::facts::settings::{items, to_text};
use crate::tools::backup::stored_objects::manifest::CreationStage;
use crate::tools::backup::stored_objects::select::NAMESPACES;
use crate::wording::{count_of, list_some};
use http::Method;
use kopsrun_cluster::kube::{KubeClient, KubeError};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// For a definition to be served, for the pods of a webhook to start, and for a claim to be bound.
const PATIENCE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(120));

type RestoreStage = (Arc<ObjectRestore>, CreationStage);

pub(super) fn list_steps(restore: &Arc<ObjectRestore>) -> Vec<SharedStep> {
    let changes = Vec::from_iter(restore.decisions.list_changes());
    let stages =
        changes.chunk_by(|one, next| one.stored.creation_stage() == next.stored.creation_stage());
    let mut steps = Vec::from_iter(stages.map(|objects| {
        let stage = objects[0].stored.creation_stage();
        let (id, what) = name_stage(stage);
        let resources = BTreeSet::from_iter(objects.iter().map(|one| &one.stored.key.resource));
        StepDefinition::once(id, write_stage)
            .title(format!("Restore {what}"))
            .sentence(format!(
                "{}: {}",
                count_of(objects.len(), "object"),
                list_some(resources)
            ))
            .bind_context(&Arc::new((Arc::clone(restore), stage)))
    }));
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
    }
    steps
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

/// Creates it, or replaces `live`. `query` begins with `&`.
pub(super) async fn send_manifest(
    kube: &KubeClient,
    one: &PlannedObject,
    live: Option<&Json>,
    query: &str,
) -> Result<Json, KubeError> {
    let (key, mut body) = (&one.stored.key, one.manifest.clone());
    // A definition without the subresource takes the status with the object.
    if let Some(status) = live.map_or_else(|| find_status(one), |live| live.get("status").cloned())
    {
        body["status"] = status;
    }
    let (verb, method, path) = match live {
        None => (
            "create",
            Method::POST,
            one.stored.resource.path(key.namespace.as_deref()),
        ),
        Some(live) => {
            for field in ["resourceVersion", "ownerReferences", "finalizers"] {
                body["metadata"][field] = live["metadata"][field].clone();
            }
            ("overwrite", Method::PUT, one.object_path())
        }
    };
    kube.send(
        &format!("{verb} {key}"),
        (
            method,
            &format!("{path}?fieldManager={UNFINISHED}&fieldValidation=Strict{query}"),
        ),
        &body,
    )
    .await
}

pub(super) fn describe_rejection(one: &PlannedObject, why: &KubeError) -> StepFailure {
    let key = &one.stored.key;
    let other_way = if one.action == ObjectAction::Overwrite {
        "if a field is immutable, delete the object, and restore it from the same set"
    } else {
        "to edit it and create it by hand, get its YAML with: --print"
    };
    StepFailure::new(format!("{:.600}", why.to_string()))
        .hint(other_way)
        .hint(format!(
            "to restore the rest without it, add: --skip {}/{}",
            key.resource, key.name
        ))
}

/// Some operators keep the ID of a real thing only there.
fn find_status(one: &PlannedObject) -> Option<Json> {
    let mut status = one
        .stored
        .body
        .get("status")
        .filter(|_| one.stored.creation_stage() == CreationStage::CustomResources)?
        .clone();
    // The new object begins at generation 1, and its operator must not take that for done.
    if let Some(generation) = status
        .get_mut("observedGeneration")
        .filter(|one| one.is_number())
    {
        *generation = json!(0);
    }
    Some(status)
}

async fn write_stage((restore, stage): &RestoreStage) -> Result<String, StepFailure> {
    let objects = restore
        .decisions
        .list_changes()
        .filter(|one| one.stored.creation_stage() == *stage);
    let objects: Vec<&PlannedObject> = objects.collect();
    let written = restore
        .write_all(objects.clone(), |one| restore.write_object(one))
        .await?;

    for one in objects {
        if one.stored.key.resource == "resourcequotas" {
            wait_for_quota(restore, one).await?;
        }
    }
    Ok(written)
}

/// Until its controller has counted, a new quota limits nothing.
async fn wait_for_quota(restore: &ObjectRestore, quota: &PlannedObject) -> Result<(), StepFailure> {
    let key = &quota.stored.key;
    let look = async || {
        let live = restore.read_live(quota).await?;
        let is_counted = live["status"]["hard"] == live["spec"]["hard"];
        Ok(is_counted.then_some(()).ok_or_else(String::new))
    };
    let late = |_| {
        StepFailure::new(format!("Kubernetes has not counted the usage of {key}"))
            .hint("check kube-controller-manager: kopsrun status")
    };
    restore
        .cx
        .wait()
        .until(&format!("{key} to be counted"), PATIENCE, look, late)
        .await
}

async fn link_owners(restore: &ObjectRestore) -> Result<String, StepFailure> {
    let uids = restore
        .owners
        .read_uids(&restore.kube, &restore.decisions.objects)
        .await?;
    // A later run finds the surviving children only by an unfinished owner, so they come first.
    let objects = restore
        .decisions
        .list_changes()
        .filter(|one| one.action != ObjectAction::Rebind);
    let (children, others) =
        objects.partition(|one| one.stored.body["metadata"].get("ownerReferences").is_some());
    let linked = restore
        .write_all(children, |one| restore.finish_object(one, &uids))
        .await?;
    restore
        .write_all(others, |one| restore.finish_object(one, &uids))
        .await?;
    Ok(linked)
}

impl ObjectRestore {
    /// Tries again what may only be too early.
    async fn write_all<'a, F: Future<Output = Result<(), KubeError>>>(
        &self,
        mut left: Vec<&'a PlannedObject>,
        write: impl Fn(&'a PlannedObject) -> F,
    ) -> Result<String, StepFailure> {
        let (count, mut wait) = (
            left.len(),
            self.cx.wait().begin("the API server to take the objects"),
        );
        loop {
            let results = join_hosts(left.iter().copied().map(&write).collect()).await;
            let failed = Vec::from_iter(
                left.into_iter()
                    .zip(results)
                    .filter_map(|(one, result)| Some((one, result.err()?))),
            );
            let is_final = |why: &KubeError| {
                // A quota learns of a restored CRD only after half a minute.
                let is_uncounted = why.to_string().contains("status unknown for quota");
                matches!(why, KubeError::Refused(_))
                    || [400, 401, 403, 413, 422].contains(&why.code()) && !is_uncounted
            };
            let Some((one, why)) = failed.iter().min_by_key(|(_, why)| !is_final(why)) else {
                return Ok(count_of(count, "object"));
            };
            // A webhook may refuse an object until another one of this stage exists.
            if is_final(why) && wait.duration() > PATIENCE.0 * 4 || wait.duration() > PATIENCE.1 {
                let mut failure = describe_rejection(one, why);
                failure.hints.extend((failed.len() > 1).then(|| {
                    format!(
                        "all that failed: {}",
                        list_some(failed.iter().map(|(one, _)| one.stored.key.to_string()))
                    )
                }));
                return Err(failure);
            }
            wait.pause(PATIENCE.0, &format!("{:.200}", why.to_string()))
                .await?;
            left = failed.into_iter().map(|(one, _)| one).collect();
        }
    }

    async fn read_live(&self, one: &PlannedObject) -> Result<Json, KubeError> {
        let live = self
            .kube
            .object(&one.object_path())
            .await?
            .filter(|live| live["metadata"]["deletionTimestamp"].is_null());
        live.ok_or_else(|| {
            KubeError::Refused(format!("{} was deleted during the restore", one.stored.key))
        })
    }

    async fn patch_object(
        &self,
        one: &PlannedObject,
        subresource: &str,
        patch: Json,
    ) -> Result<(), KubeError> {
        let path = format!("{}{subresource}?fieldManager=kopsrun", one.object_path());
        self.kube
            .send(
                &format!("update {}", one.stored.key),
                (Method::PATCH, &path),
                &patch,
            )
            .await
            .map(drop)
    }

    async fn write_object(&self, one: &PlannedObject) -> Result<(), KubeError> {
        let overwrite =
            async || send_manifest(&self.kube, one, Some(&self.read_live(one).await?), "").await;
        let live = match one.action {
            ObjectAction::Overwrite => return overwrite().await.map(drop),
            ObjectAction::Rebind => return self.release_volume(one).await,
            ObjectAction::Finish => self.read_live(one).await?,
            ObjectAction::Create => match send_manifest(&self.kube, one, None, "").await {
                Err(why) if why.code() == 409 && one.is_default_account() => overwrite().await?,
                // It was missing at the time of the plan. One that we have just made has no RoleBinding yet.
                Err(why) if why.code() == 409 && self.has_role_bindings(one).await? => {
                    return Err(KubeError::Refused(format!("somebody else has just created {}", one.stored.key)));
                }
                // Our answer was lost, or somebody else was quicker.
                Err(why) if why.code() == 409 => Some(self.read_live(one).await?)
                    .filter(|live| is_unfinished(live) || one.has_same_content(live))
                    .ok_or_else(|| KubeError::Refused(format!("somebody else has just created {} with other content; --overwrite replaces it", one.stored.key)))?,
                created => created?,
            },
            _ => return Ok(()),
        };
        let has_status =
            items(&live["metadata"]["managedFields"]).any(|entry| entry["subresource"] == "status");
        match find_status(one).filter(|status| !has_status && live["status"] != *status) {
            Some(status) => self
                .patch_object(one, "/status", json!({ "status": status }))
                .await
                .or_else(|why| if why.code() == 404 { Ok(()) } else { Err(why) }),
            None => Ok(()),
        }
    }

    /// False for an object that is no namespace.
    async fn has_role_bindings(&self, one: &PlannedObject) -> Result<bool, KubeError> {
        let key = &one.stored.key;
        Ok(key.resource == NAMESPACES
            && !list_in_namespace(&self.kube, RBAC, "rolebindings", &key.name)
                .await?
                .is_empty())
    }

    async fn release_volume(&self, volume: &PlannedObject) -> Result<(), KubeError> {
        let live = self.read_live(volume).await?;
        // Otherwise it is released already, or another claim has taken it since the plan.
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

    /// With our name on its fields, the next server-side apply of Helm or Argo CD would end in a conflict.
    async fn finish_object(&self, one: &PlannedObject, uids: &OwnerUids) -> Result<(), KubeError> {
        let old = &one.stored.body["metadata"];
        if old.get("ownerReferences").is_some() {
            let live = self.read_live(one).await?;
            let references = self.owners.merge_references(one, &live, uids);
            self.patch_object(one, "", json!({ "metadata": { "resourceVersion": live["metadata"]["resourceVersion"], "ownerReferences": references } })).await?;
        }
        if one.action == ObjectAction::Relink {
            return Ok(());
        }
        let managers = Vec::from_iter(
            items(&old["managedFields"]).filter(|entry| entry["manager"] != UNFINISHED),
        );
        // An empty list would change nothing.
        let managers = if managers.is_empty() {
            json!([{}])
        } else {
            json!(managers)
        };
        match self
            .patch_object(
                one,
                "",
                json!({ "metadata": { "managedFields": managers } }),
            )
            .await
        {
            Err(why) if why.code() == 404 => self.read_live(one).await.and(Err(why)),
            result => result,
        }
    }
}

async fn verify_objects(restore: &ObjectRestore) -> Result<String, StepFailure> {
    let decisions = &restore.decisions;
    for claim in decisions
        .objects
        .iter()
        .filter(|one| decisions.bound_claims.contains(&one.stored.key))
    {
        let key = &claim.stored.key;
        let look = async || {
            let phase = to_text(&restore.read_live(claim).await?["status"]["phase"]);
            Ok((phase == "Bound").then_some(()).ok_or(phase))
        };
        let late = |phase| {
            StepFailure::new(format!("{key} is {phase}, and not bound to its volume"))
                .hint(format!("see why: kubectl describe {key}"))
        };
        restore
            .cx
            .wait()
            .until(&format!("{key} to be bound"), PATIENCE, look, late)
            .await?;
    }
    let all = try_join_hosts(
        decisions
            .list_changes()
            .map(|one| restore.read_live(one))
            .collect(),
    )
    .await?;
    Ok(format!(
        "{} found, {} bound",
        count_of(all.len(), "object"),
        count_of(decisions.bound_claims.len(), "claim")
    ))
}
