//! Reads the selected objects through the temporary API server, each at its revision.

use super::select::{
    CLAIMS, DEFINITIONS, HistorySelector, KeyRevisions, VOLUMES, is_recreated, list_containers,
};
use super::{ObjectRole, ObjectSelection, SelectedObjects, SnapshotObject};
use crate::engine::{StepFailure, WaitControl};
use crate::facts::api_resources::{ServedResource, is_plain, list_resources};
use crate::facts::settings::{items, to_text};
use crate::tools::backup::drill_api_server::read_objects::visit_pages;
use futures::{StreamExt, stream};
use http::Method;
use kopsrun_backup::snapshot::history::ObjectKey;
use kopsrun_cluster::kube::KubeClient;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const AT_ONCE: usize = 8;

pub(super) struct SnapshotObjectReader<'a> {
    kube: KubeClient,
    selector: &'a HistorySelector<'a>,
    resources: Vec<ServedResource>,
    /// The definitions that the temporary API server lacks, by their names.
    deleted_definitions: BTreeMap<String, SnapshotObject>,
    found: SelectedObjects,
}

impl<'a> SnapshotObjectReader<'a> {
    pub(super) async fn open(
        kube: KubeClient,
        selector: &'a HistorySelector<'a>,
        wait: WaitControl<'_>,
    ) -> Result<Self, StepFailure> {
        // It answers before it knows its groups.
        let look = async || {
            let all = list_resources(&kube).await?;
            let is_whole = [DEFINITIONS, "deployments", "storageclasses"]
                .iter()
                .all(|name| all.iter().any(|one| one.is_stored_as(name)));
            Ok(is_whole.then_some(all).ok_or_else(String::new))
        };
        let late = |_| StepFailure::new("the temporary API server doesn't list its resources");
        let resources = wait
            .until(
                "the temporary API server",
                (Duration::from_millis(300), Duration::from_secs(180)),
                look,
                late,
            )
            .await?;
        let mut reader = Self {
            kube,
            selector,
            resources,
            deleted_definitions: BTreeMap::new(),
            found: SelectedObjects::default(),
        };
        let keys = selector
            .history
            .keys()
            .filter(|key| key.resource == DEFINITIONS);
        let keys = keys
            .filter_map(|key| Some((key.clone(), selector.find_last_revision(key, selector.end)?)));
        for definition in reader
            .read_keys(&keys.collect(), ObjectRole::Required)
            .await?
        {
            reader
                .resources
                .retain(|one| !one.is_stored_as(&definition.key.name));
            reader
                .resources
                .extend(ServedResource::from_definition(&definition.body));
            if definition.revision < selector.end {
                reader
                    .deleted_definitions
                    .insert(definition.key.name.clone(), definition);
            }
        }
        Ok(reader)
    }

    pub(super) async fn read_selection(
        mut self,
        selection: &ObjectSelection,
    ) -> Result<SelectedObjects, StepFailure> {
        let selector = self.selector;
        let roots = selector.select_roots(selection, &self.resources)?;
        if selection.is_exact {
            self.found.objects = self.read_keys(&roots, ObjectRole::Named).await?;
            return Ok(self.found);
        }
        let mut keys = selector.select_contents(&roots);
        keys.extend(roots.clone());
        let recreated = keys.extract_if(.., |key, at| {
            selector
                .find_lifetime(key, *at)
                .is_some_and(|one| is_recreated(key, one))
        });
        self.found.recreated = recreated.map(|(key, _)| key).collect();
        let mut objects = self.read_keys(&keys, ObjectRole::Content).await?;
        if !selection.names.is_empty() {
            objects
                .iter_mut()
                .filter(|one| roots.contains_key(&one.key))
                .for_each(|one| one.role = ObjectRole::Named);
            let unread = self.found.unreadable.len();
            add_children(
                &mut objects,
                self.read_keys(
                    &selector.select_possible_children(&keys),
                    ObjectRole::Content,
                )
                .await?,
            );
            // Most of these belong to others.
            self.found.unreadable.truncate(unread);
        }
        let known = BTreeSet::from_iter(objects.iter().map(|one| &one.key));
        let required = objects.iter().flat_map(|one| {
            let volume = one.body["spec"]["volumeName"]
                .as_str()
                .filter(|_| one.key.resource == CLAIMS);
            let keys = list_containers(&one.key)
                .chain(volume.map(|name| ObjectKey::new(None, VOLUMES, name)));
            keys.filter(|key| !known.contains(key)).filter_map(|key| {
                selector
                    .find_last_revision(&key, one.revision)
                    .map(|at| (key, at))
            })
        });
        let required = self
            .read_keys(&required.collect(), ObjectRole::Required)
            .await?;
        objects.extend(required);
        if selection.is_deleted {
            for one in &mut objects {
                self.rewind_helm_release(one).await;
            }
            let twice = objects.iter().filter(|one| {
                one.role != ObjectRole::Required
                    && !selector.history[&one.key][0].includes_revision(one.revision)
            });
            self.found.deleted_twice = twice.map(|one| one.key.clone()).collect();
            let mut others = selector.list_deleted();
            others.retain(|key, _| selector.find_lifetime(key, selector.end).is_none());
            for one in &objects {
                others.remove(&one.key);
            }
            self.found.other_deletions = others.into_keys().collect();
        }
        Ok(SelectedObjects {
            objects,
            ..self.found
        })
    }

    /// `helm uninstall` marks its record twice before it deletes it, and `helm upgrade` refuses such a release.
    async fn rewind_helm_release(&self, record: &mut SnapshotObject) {
        // Otherwise it was uninstalled earlier, and only its record went with the namespace.
        let is_deleted_next = self
            .selector
            .find_lifetime(&record.key, record.revision + 1)
            .is_none();
        while is_deleted_next
            && record.is_uninstalled_release()
            && let Ok(written) = to_text(&record.body["metadata"]["resourceVersion"]).parse::<i64>()
            && (2..=record.revision).contains(&written)
            && let Ok(mut earlier) = self
                .read_list(&[&record.key], written - 1, record.role)
                .await
        {
            *record = earlier.remove(0);
        }
    }

    async fn read_keys(
        &mut self,
        keys: &KeyRevisions,
        role: ObjectRole,
    ) -> Result<Vec<SnapshotObject>, StepFailure> {
        let mut lists = BTreeMap::<_, Vec<&ObjectKey>>::new();
        for (key, revision) in keys {
            lists
                .entry((&key.resource, &key.namespace, *revision))
                .or_default()
                .push(key);
            // Its objects are in etcd's history, and can be read as soon as it is served again.
            if let Some(definition) = self.deleted_definitions.remove(&key.resource) {
                let what = format!("create {} in the temporary API server", definition.key);
                match self
                    .kube
                    .send(
                        &what,
                        (Method::POST, &definition.resource.path(None)),
                        &definition.to_manifest(),
                    )
                    .await
                {
                    Err(why) if why.code() != 409 => return Err(why.into()),
                    _ => {}
                }
            }
        }
        let reads = Vec::from_iter(
            lists
                .iter()
                .map(|((.., revision), keys)| self.read_list(keys, *revision, role)),
        );
        let results: Vec<_> = stream::iter(reads).buffered(AT_ONCE).collect().await;
        let mut all = Vec::new();
        for (keys, result) in lists.into_values().zip(results) {
            match result {
                Ok(objects) => all.extend(objects),
                Err(why) => self
                    .found
                    .unreadable
                    .extend(keys.into_iter().map(|key| (key.clone(), why.clone()))),
            }
        }
        Ok(all)
    }

    /// `keys`: of one resource in one namespace, in their order.
    async fn read_list(
        &self,
        keys: &[&ObjectKey],
        revision: i64,
        role: ObjectRole,
    ) -> Result<Vec<SnapshotObject>, String> {
        let resource = self
            .resources
            .iter()
            .find(|one| one.is_stored_as(&keys[0].resource))
            .ok_or("the temporary API server doesn't serve this resource")?;
        let only = match keys {
            [key] if is_plain(&key.name) => format!("&fieldSelector=metadata.name={}", key.name),
            _ => String::new(),
        };
        let mut all = Vec::new();
        let visit = |object: &Json| {
            let name = to_text(&object["metadata"]["name"]);
            if let Ok(index) = keys.binary_search_by_key(&&name, |key| &key.name) {
                let mut body = object.clone();
                // The items of a list have no type.
                (body["apiVersion"], body["kind"]) =
                    (json!(resource.api_version), json!(resource.kind));
                all.push(SnapshotObject {
                    key: keys[index].clone(),
                    resource: resource.clone(),
                    revision,
                    role,
                    body,
                });
            }
        };
        let query = format!("resourceVersion={revision}&resourceVersionMatch=Exact{only}");
        visit_pages(
            &self.kube,
            (&resource.path(keys[0].namespace.as_deref()), &query),
            self.selector.history.len() as u64,
            visit,
        )
        .await?;
        if all.len() < keys.len() {
            return Err(format!(
                "the temporary API server lists only {} of {}",
                all.len(),
                keys.len()
            ));
        }
        Ok(all)
    }
}

/// Also the children of children.
fn add_children(objects: &mut Vec<SnapshotObject>, mut candidates: Vec<SnapshotObject>) {
    let mut done = 0;
    while done < objects.len() {
        let uids = BTreeSet::from_iter(
            objects[done..]
                .iter()
                .map(|one| to_text(&one.body["metadata"]["uid"])),
        );
        done = objects.len();
        objects.extend(candidates.extract_if(.., |one| {
            items(&one.body["metadata"]["ownerReferences"])
                .any(|owner| uids.contains(&to_text(&owner["uid"])))
        }));
    }
}
