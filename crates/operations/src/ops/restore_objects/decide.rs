//! What becomes of each object, from the set's version and the live one. Pure.

use super::{RestoreObjectsOptions, UNFINISHED};
use crate::facts::settings::{items, to_text};
use crate::tools::backup::stored_objects::manifest::{
    CreationStage, remove_fields, strip_identity,
};
use crate::tools::backup::stored_objects::select::{CLAIMS, NAMESPACES, VOLUMES};
use crate::tools::backup::stored_objects::{ObjectRole, SnapshotObject};
use kopsrun_backup::snapshot::history::ObjectKey;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ObjectAction {
    Create,
    Overwrite,
    /// An interrupted run has created it.
    Finish,
    /// It has outlived its owner, who comes back.
    Relink,
    /// A retained volume forgets the UID of its deleted claim.
    Rebind,
    /// It exists with other content, and stays for this reason.
    Differs(&'static str),
    Exists,
    Skip(&'static str),
}

pub(super) struct PlannedObject {
    pub(super) stored: SnapshotObject,
    pub(super) live: Option<Json>,
    /// What is sent.
    pub(super) manifest: Json,
    pub(super) action: ObjectAction,
}

#[derive(Default)]
pub(super) struct ObjectDecisions {
    /// In the order of creation.
    pub(super) objects: Vec<PlannedObject>,
    /// A sentence for each claim that doesn't get its data back.
    pub(super) losses: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The claims that must be bound in the end.
    pub(super) bound_claims: BTreeSet<ObjectKey>,
}

pub(super) fn is_unfinished(live: &Json) -> bool {
    items(&live["metadata"]["managedFields"]).any(|one| one["manager"] == UNFINISHED)
}

/// Whether `TYPE/NAME` or `TYPE` means this object.
pub(super) fn matches_pattern(
    pattern: &str,
    key: &ObjectKey,
    stored: Option<&SnapshotObject>,
) -> bool {
    let (kind, name) = pattern.split_once('/').unwrap_or((pattern, &key.name));
    name == key.name
        && (kind == key.resource || stored.is_some_and(|one| one.resource.is_called(kind)))
}

impl PlannedObject {
    fn new(stored: SnapshotObject, live: Option<Json>, options: &RestoreObjectsOptions) -> Self {
        let mut manifest = stored.to_manifest();
        if let Some(live) = live.as_ref().filter(|_| stored.key.resource == "services") {
            super::services::keep_addresses(&mut manifest, live);
        }
        let mut planned = Self {
            stored,
            live,
            manifest,
            action: ObjectAction::Create,
        };
        planned.action = planned.choose_action(options);
        planned
    }

    fn choose_action(&self, options: &RestoreObjectsOptions) -> ObjectAction {
        let stored = &self.stored;
        if options
            .skip
            .iter()
            .any(|pattern| matches_pattern(pattern, &stored.key, Some(stored)))
        {
            return ObjectAction::Skip("of --skip");
        }
        let can_overwrite = stored.role != ObjectRole::Required
            && ![CLAIMS, VOLUMES, "pods", "jobs"].contains(&stored.key.resource.as_str());
        match (stored.find_skip_reason(), &self.live) {
            (Some(why), _) => ObjectAction::Skip(why),
            (_, None) => ObjectAction::Create,
            // Admission may have changed it, so other content alone doesn't make it somebody else's.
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
        let [wanted, found] = [&self.manifest, live].map(|object| {
            let mut content = strip_identity(&self.stored.key.resource, object);
            remove_fields(&mut content, "/metadata", &["finalizers"]);
            if content["metadata"]["annotations"] == json!({}) {
                remove_fields(&mut content, "/metadata", &["annotations"]);
            }
            content
        });
        wanted == found
    }

    /// Kubernetes makes an empty one in each new namespace, before we can.
    pub(super) fn is_default_account(&self) -> bool {
        self.stored.key.resource == "serviceaccounts" && self.stored.key.name == "default"
    }

    /// This run or an interrupted one creates it.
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
    /// `all`: each object of the set, with the live one of its name.
    pub(super) fn new(
        all: Vec<(SnapshotObject, Option<Json>)>,
        options: &RestoreObjectsOptions,
    ) -> Self {
        let mut objects = Vec::from_iter(
            all.into_iter()
                .map(|(stored, live)| PlannedObject::new(stored, live, options)),
        );
        let namespaces = objects
            .iter()
            .filter(|one| one.is_new() && one.stored.key.resource == NAMESPACES);
        let namespaces =
            BTreeSet::from_iter(namespaces.map(|one| Some(one.stored.key.name.clone())));
        for one in objects.iter_mut().filter(|one| {
            one.is_default_account() && matches!(one.action, ObjectAction::Differs(_))
        }) {
            if namespaces.contains(&one.stored.key.namespace) {
                one.action = ObjectAction::Overwrite;
            }
        }
        let changed = objects.iter().filter(|one| {
            one.action == ObjectAction::Finish
                && one
                    .live
                    .as_ref()
                    .is_some_and(|live| !one.has_same_content(live))
        });
        let warnings = changed.map(|one| format!("{} has changed since an interrupted restore created it, and keeps that content", one.stored.key)).collect();
        Self {
            objects,
            warnings,
            ..Self::default()
        }
    }

    /// The namespaces into which objects are written, and that are not those of the backup set any more.
    pub(super) fn list_replaced_namespaces(&self) -> Vec<&str> {
        let targets: BTreeSet<&str> = self
            .list_changes()
            .filter_map(|one| one.stored.key.namespace.as_deref())
            .collect();
        let replaced = self.objects.iter().filter(|one| {
            let old_uid = &one.stored.body["metadata"]["uid"];
            one.stored.key.resource == NAMESPACES
                && one
                    .live
                    .as_ref()
                    .is_some_and(|live| live["metadata"]["uid"] != *old_uid)
        });
        replaced
            .map(|one| one.stored.key.name.as_str())
            .filter(|name| targets.contains(name))
            .collect()
    }

    /// Those `live` objects, as `resource/name`, that are neither as in the backup set nor owned by a workload that is. An owner has to
    /// come before its children, which are not named.
    pub(super) fn list_foreign_objects<'a>(
        &'a self,
        live: impl Iterator<Item = (&'a str, &'a Json)>,
    ) -> Vec<String> {
        let mut restored = BTreeSet::new();
        let mut owners = BTreeSet::new();
        for one in &self.objects {
            if let Some(live) = one.live.as_ref().filter(|live| one.has_same_content(live)) {
                restored.insert(live["metadata"]["uid"].as_str());
                // Anybody can make an account or a ConfigMap that is as it was.
                if one.stored.creation_stage() >= CreationStage::Workloads {
                    owners.insert(live["metadata"]["uid"].as_str());
                }
            }
        }

        let mut foreign = Vec::new();
        for (resource, object) in live {
            let metadata = &object["metadata"];
            let is_owned = items(&metadata["ownerReferences"])
                .any(|owner| owners.contains(&owner["uid"].as_str()));
            if !is_owned && !restored.contains(&metadata["uid"].as_str()) {
                foreign.push(format!("{resource}/{}", to_text(&metadata["name"])));
            }
            if resource != "rolebindings" {
                owners.insert(metadata["uid"].as_str());
            }
        }
        foreign
    }

    pub(super) fn list_changes(&self) -> impl Iterator<Item = &PlannedObject> {
        self.objects
            .iter()
            .filter(|one| one.action <= ObjectAction::Rebind)
    }
}
