//! Decides what to do with each object, by comparing its version in the backup set with the live
//! one. Does no I/O.

use super::{RestoreObjectsOptions, UNFINISHED};
use kopsrun_backup::snapshot::history::ObjectKey;
use kopsrun_facts::settings::items;
use kopsrun_tools::backup::stored_objects::manifest::{remove_fields, strip_identity};
use kopsrun_tools::backup::stored_objects::select::{CLAIMS, NAMESPACES, VOLUMES};
use kopsrun_tools::backup::stored_objects::{ObjectRole, SnapshotObject};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// The action for one object. The order of the variants matters: `Create` to `Rebind` write to the
/// cluster, and the others don't.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ObjectAction {
    Create,
    Overwrite,
    /// Completes an object that an interrupted run has created.
    Finish,
    /// Links an object that still exists to its owner, which is being restored.
    Relink,
    /// Removes the UID of the deleted claim from a retained volume, so that it can be bound again.
    Rebind,
    /// The live object has other content, and is kept for this reason.
    Differs(&'static str),
    Exists,
    Skip(&'static str),
}

pub(super) struct PlannedObject {
    pub(super) stored: SnapshotObject,
    pub(super) live: Option<Json>,
    /// The manifest that is sent to the API server.
    pub(super) manifest: Json,
    pub(super) action: ObjectAction,
}

#[derive(Default)]
pub(super) struct ObjectDecisions {
    /// The objects in the order in which they are created.
    pub(super) objects: Vec<PlannedObject>,
    /// A sentence for each claim that doesn't get its data back.
    pub(super) losses: Vec<String>,
    /// The claims that stay Pending, because their volumes are lost.
    pub(super) pending_claims: Vec<ObjectKey>,
    pub(super) warnings: Vec<String>,
    /// The claims that must be bound in the end.
    pub(super) bound_claims: BTreeSet<ObjectKey>,
}

/// Returns true if a restore has written this object, but has not applied its last patch yet.
pub(super) fn is_unfinished(live: &Json) -> bool {
    items(&live["metadata"]["managedFields"]).any(|entry| entry["manager"] == UNFINISHED)
}

impl PlannedObject {
    fn new(
        stored: SnapshotObject,
        live: Option<Json>,
        options: &RestoreObjectsOptions,
        skipped: &BTreeSet<ObjectKey>,
    ) -> Self {
        let mut manifest = stored.to_manifest();
        if stored.key.resource == "services"
            && let Some(live) = &live
        {
            super::services::keep_addresses(&mut manifest, live);
        }
        let mut planned = Self {
            stored,
            live,
            manifest,
            action: ObjectAction::Create,
        };
        planned.action = if skipped.contains(&planned.stored.key) {
            ObjectAction::Skip("of --skip")
        } else {
            planned.choose_action(options)
        };
        planned
    }

    fn choose_action(&self, options: &RestoreObjectsOptions) -> ObjectAction {
        let stored = &self.stored;
        let can_overwrite = stored.role != ObjectRole::Required
            && ![CLAIMS, VOLUMES, "pods", "jobs"].contains(&stored.key.resource.as_str());
        match (stored.find_skip_reason(), &self.live) {
            (Some(why), _) => ObjectAction::Skip(why),
            (_, None) => ObjectAction::Create,
            // Admission may have changed the object, so other content alone doesn't mean that
            // somebody else created it.
            (_, Some(live))
                if is_unfinished(live)
                    && !(options.overwrite && can_overwrite && !self.has_same_content(live)) =>
            {
                ObjectAction::Finish
            }
            (_, Some(live))
                if stored.role == ObjectRole::Required || self.has_same_content(live) =>
            {
                ObjectAction::Exists
            }
            _ if !can_overwrite => ObjectAction::Differs("their kind is never overwritten"),
            _ if options.overwrite => ObjectAction::Overwrite,
            _ => ObjectAction::Differs("--overwrite replaces them"),
        }
    }

    pub(super) fn has_same_content(&self, live: &Json) -> bool {
        let [wanted, actual] = [&self.manifest, live].map(|object| {
            let mut content = strip_identity(&self.stored.key.resource, object);
            remove_fields(&mut content, "/metadata", &["finalizers"]);
            if content["metadata"]["annotations"] == json!({}) {
                remove_fields(&mut content, "/metadata", &["annotations"]);
            }
            content
        });
        wanted == actual
    }

    /// Returns true for the `default` service account. Kubernetes creates an empty one in each new
    /// namespace, before the restore can.
    pub(super) fn is_default_account(&self) -> bool {
        self.stored.key.resource == "serviceaccounts" && self.stored.key.name == "default"
    }

    /// Returns true if this run creates the object, or an interrupted run has created it.
    pub(super) fn is_new(&self) -> bool {
        matches!(self.action, ObjectAction::Create | ObjectAction::Finish)
    }

    pub(super) fn object_path(&self) -> String {
        self.stored
            .resource
            .object_path(self.stored.key.namespace.as_deref(), &self.stored.key.name)
    }
}

impl ObjectDecisions {
    /// Chooses an action for each pair in `all`: an object of the backup set, and the live object
    /// with the same name.
    pub(super) fn new(
        all: Vec<(SnapshotObject, Option<Json>)>,
        options: &RestoreObjectsOptions,
        skipped: &BTreeSet<ObjectKey>,
    ) -> Self {
        let mut objects: Vec<_> = all
            .into_iter()
            .map(|(stored, live)| PlannedObject::new(stored, live, options, skipped))
            .collect();

        let namespaces: BTreeSet<_> = objects
            .iter()
            .filter(|object| object.is_new() && object.stored.key.resource == NAMESPACES)
            .map(|object| Some(object.stored.key.name.clone()))
            .collect();
        for object in objects.iter_mut().filter(|object| {
            object.is_default_account() && matches!(object.action, ObjectAction::Differs(_))
        }) {
            if namespaces.contains(&object.stored.key.namespace) {
                object.action = ObjectAction::Overwrite;
            }
        }

        let changed = objects.iter().filter(|object| {
            object.action == ObjectAction::Finish
                && object
                    .live
                    .as_ref()
                    .is_some_and(|live| !object.has_same_content(live))
        });
        let warnings = changed.map(|object| format!("{} has changed since an interrupted restore created it, and keeps that content", object.stored.key)).collect();
        Self {
            objects,
            warnings,
            ..Self::default()
        }
    }

    /// Returns the namespaces that the restore writes into, and whose live UID differs from the one
    /// in the backup set.
    /// Each comes with its present UID.
    pub(super) fn list_replaced_namespaces(&self) -> Vec<(&str, &Json)> {
        let targets: BTreeSet<&str> = self
            .list_changes()
            .filter_map(|object| object.stored.key.namespace.as_deref())
            .collect();
        let replaced = self.objects.iter().filter_map(|object| {
            let key = &object.stored.key;
            let uid = &object.live.as_ref()?["metadata"]["uid"];
            let is_target = key.resource == NAMESPACES && targets.contains(key.name.as_str());
            (is_target && *uid != object.stored.body["metadata"]["uid"])
                .then_some((key.name.as_str(), uid))
        });
        replaced.collect()
    }

    /// Returns the objects that the restore writes, in the order of creation.
    pub(super) fn list_changes(&self) -> impl Iterator<Item = &PlannedObject> {
        self.objects
            .iter()
            .filter(|object| object.action <= ObjectAction::Rebind)
    }
}
