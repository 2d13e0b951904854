//! Every created object gets a new UID, and the garbage collector deletes a child whose owner's UID is unknown. So children are created
//! without owners, and linked by name at the end.

use super::decide::{ObjectAction, ObjectDecisions, PlannedObject};
use crate::engine::StepFailure;
use crate::engine::fan_out::try_join_hosts;
use crate::facts::api_resources::ServedResource;
use crate::facts::settings::items;
use crate::tools::backup::stored_objects::ObjectRole;
use kopsrun_cluster::kube::KubeClient;
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// From the path of an owner to its live UID.
pub(super) type OwnerUids = BTreeMap<String, Json>;

/// The resources of the restored objects, then those of the cluster.
pub(super) struct OwnerResolver(pub(super) Vec<ServedResource>);

fn list_references(object: &Json) -> impl Iterator<Item = &Json> {
    items(&object["metadata"]["ownerReferences"])
}

impl OwnerResolver {
    /// None: its kind is unknown.
    fn find_path(&self, child: &PlannedObject, owner: &Json) -> Option<String> {
        let group = owner["apiVersion"]
            .as_str()?
            .rsplit_once('/')
            .map_or("", |parts| parts.0);
        let resource = self
            .0
            .iter()
            .find(|one| one.group() == group && owner["kind"] == one.kind)?;
        let namespace = if resource.is_namespaced {
            Some(child.stored.key.namespace.as_deref()?)
        } else {
            None
        };
        Some(resource.object_path(namespace, owner["name"].as_str()?))
    }

    fn list_paths<'a>(&'a self, child: &'a PlannedObject) -> impl Iterator<Item = String> + 'a {
        list_references(&child.stored.body).filter_map(|owner| self.find_path(child, owner))
    }

    /// Without owners that are being deleted: they would take their children along.
    pub(super) async fn read_uids(
        &self,
        kube: &KubeClient,
        children: &[PlannedObject],
    ) -> Result<OwnerUids, StepFailure> {
        let paths = BTreeSet::from_iter(children.iter().flat_map(|child| self.list_paths(child)));
        let each = paths.into_iter().map(async |path| {
            let owner = kube
                .object(&path)
                .await?
                .filter(|owner| owner["metadata"]["deletionTimestamp"].is_null());
            Ok::<_, StepFailure>(owner.map(|owner| (path, owner["metadata"]["uid"].clone())))
        });
        Ok(try_join_hosts(each.collect())
            .await?
            .into_iter()
            .flatten()
            .collect())
    }

    /// The references that `live` has to others, and the set's with the UIDs of now.
    pub(super) fn merge_references(
        &self,
        child: &PlannedObject,
        live: &Json,
        uids: &OwnerUids,
    ) -> Vec<Json> {
        let mut all = Vec::from_iter(list_references(live).cloned());
        for old in list_references(&child.stored.body) {
            let Some(uid) = self.find_path(child, old).and_then(|path| uids.get(&path)) else {
                continue;
            };
            all.retain(|one| (&one["kind"], &one["name"]) != (&old["kind"], &old["name"]));
            // An object has only one controller, and another one has adopted it.
            if old["controller"] != true || all.iter().all(|one| one["controller"] != true) {
                let mut new = old.clone();
                new["uid"] = uid.clone();
                all.push(new);
            }
        }
        all
    }

    pub(super) fn decide_children(&self, decisions: &mut ObjectDecisions, uids: &OwnerUids) {
        loop {
            let new = BTreeSet::from_iter(
                decisions
                    .objects
                    .iter()
                    .filter(|one| one.is_new())
                    .map(PlannedObject::object_path),
            );
            let is_orphan = |one: &PlannedObject| {
                list_references(&one.stored.body).next().is_some()
                    && !self
                        .list_paths(one)
                        .any(|path| new.contains(&path) || uids.contains_key(&path))
            };
            let orphans = decisions.objects.iter_mut().filter(|one| {
                one.action == ObjectAction::Create
                    && one.stored.role == ObjectRole::Content
                    && is_orphan(one)
            });
            let orphans = Vec::from_iter(orphans);
            if !orphans.is_empty() {
                for one in orphans {
                    one.action = ObjectAction::Skip(
                        "their owners don't come back (name them to get them without owners)",
                    );
                }
                continue;
            }
            for one in &mut decisions.objects {
                // An object of the same name that somebody else has made must not go with our owner.
                let is_survivor = one.live.as_ref().is_some_and(|live| {
                    live["metadata"]["uid"] == one.stored.body["metadata"]["uid"]
                });
                let is_child = one.action == ObjectAction::Exists
                    || matches!(one.action, ObjectAction::Differs(_)) && is_survivor;
                // An object without content has no field manager that would show an interrupted restore.
                let is_bare = !is_survivor
                    && one.live.as_ref().is_some_and(|live| {
                        live["metadata"]["managedFields"].is_null()
                            && list_references(live).next().is_none()
                    });
                if is_child
                    && self
                        .list_paths(one)
                        .any(|path| new.contains(&path) || is_bare && uids.contains_key(&path))
                {
                    one.action = ObjectAction::Relink;
                } else if one.action == ObjectAction::Create && is_orphan(one) {
                    decisions.warnings.push(format!(
                        "{} comes back without its owner, which is gone",
                        one.stored.key
                    ));
                }
            }
            return;
        }
    }
}
