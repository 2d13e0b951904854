//! Restores owner references. Every created object gets a new UID, and the garbage collector
//! deletes a child whose owner's UID is unknown. So children are created without owners, and are
//! linked by name at the end.

use super::decide::{ObjectAction, ObjectDecisions, PlannedObject};
use kopsrun_facts::api_resources::ServedResource;
use kopsrun_facts::live_objects::ObjectUids;
use kopsrun_facts::settings::items;
use kopsrun_tools::backup::stored_objects::ObjectRole;
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// Finds the API paths of owners. It searches the resources of the restored objects first, then
/// those that the cluster serves.
pub(super) struct OwnerResolver(pub(super) Vec<ServedResource>);

fn list_references(object: &Json) -> impl Iterator<Item = &Json> {
    items(&object["metadata"]["ownerReferences"])
}

impl OwnerResolver {
    /// Returns the API path of an owner, or `None` if its kind is unknown.
    fn find_path(&self, child: &PlannedObject, owner: &Json) -> Option<String> {
        let group = owner["apiVersion"]
            .as_str()?
            .rsplit_once('/')
            .map_or("", |parts| parts.0);
        let resource = self
            .0
            .iter()
            .find(|resource| resource.group() == group && owner["kind"] == resource.kind)?;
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

    /// Returns the API paths of the owners of all `children`.
    pub(super) fn list_owner_paths(&self, children: &[PlannedObject]) -> BTreeSet<String> {
        let paths = children.iter().flat_map(|child| self.list_paths(child));
        paths.collect()
    }

    /// Returns the owner references for `child`: those from the backup set with the current UIDs,
    /// and those that `live` has to other owners.
    pub(super) fn merge_references(
        &self,
        child: &PlannedObject,
        live: &Json,
        uids: &ObjectUids,
    ) -> Vec<Json> {
        let mut all: Vec<_> = list_references(live).cloned().collect();
        for old in list_references(&child.stored.body) {
            let Some(uid) = self.find_path(child, old).and_then(|path| uids.get(&path)) else {
                continue;
            };
            all.retain(|reference| {
                (&reference["kind"], &reference["name"]) != (&old["kind"], &old["name"])
            });
            // An object has at most one controller, and another one may have adopted this object.
            if old["controller"] != true
                || all.iter().all(|reference| reference["controller"] != true)
            {
                let mut new = old.clone();
                new["uid"] = uid.clone();
                all.push(new);
            }
        }
        all
    }

    /// Skips the children whose owners are not restored, and marks existing children for linking to
    /// their restored owners. Repeats after each skip, because a skipped child may be an owner too.
    pub(super) fn decide_children(&self, decisions: &mut ObjectDecisions, uids: &ObjectUids) {
        loop {
            let new: BTreeSet<_> = decisions
                .objects
                .iter()
                .filter(|object| object.is_new())
                .map(PlannedObject::object_path)
                .collect();
            let is_orphan = |object: &PlannedObject| {
                list_references(&object.stored.body).next().is_some()
                    && !self
                        .list_paths(object)
                        .any(|path| new.contains(&path) || uids.contains_key(&path))
            };

            let orphans = decisions.objects.iter_mut().filter(|object| {
                object.action == ObjectAction::Create
                    && object.stored.role == ObjectRole::Content
                    && is_orphan(object)
            });
            let orphans: Vec<_> = orphans.collect();
            if !orphans.is_empty() {
                for object in orphans {
                    object.action = ObjectAction::Skip(
                        "their owners don't come back (name them to get them without owners)",
                    );
                }
                continue;
            }

            for object in &mut decisions.objects {
                // An object of the same name that somebody else has created must not be linked: it
                // would be deleted together with the restored owner.
                let is_survivor = object.live.as_ref().is_some_and(|live| {
                    live["metadata"]["uid"] == object.stored.body["metadata"]["uid"]
                });
                let is_child = object.action == ObjectAction::Exists
                    || matches!(object.action, ObjectAction::Differs(_)) && is_survivor;
                // An object without content has no field manager that would show an interrupted restore.
                let is_bare = !is_survivor
                    && object.live.as_ref().is_some_and(|live| {
                        live["metadata"]["managedFields"].is_null()
                            && list_references(live).next().is_none()
                    });
                if is_child
                    && self
                        .list_paths(object)
                        .any(|path| new.contains(&path) || is_bare && uids.contains_key(&path))
                {
                    object.action = ObjectAction::Relink;
                } else if object.action == ObjectAction::Create && is_orphan(object) {
                    decisions.warnings.push(format!(
                        "{} comes back without its owner, which is gone",
                        object.stored.key
                    ));
                }
            }
            return;
        }
    }
}
