//! Reads the selected objects through the temporary API server, each at its revision.

use super::select::{
    CLAIMS, DEFINITIONS, HistorySelector, KeyRevisions, NAMESPACES, VOLUMES, is_recreated,
    list_containers,
};
use super::{ObjectRole, ObjectSelection, SelectedObjects, SnapshotObject};
use crate::backup::drill_api_server::read_objects::visit_pages;
use futures::{StreamExt, stream};
use http::Method;
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::snapshot::history::ObjectKey;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_facts::api_resources::{ServedResource, is_plain, list_resources};
use kopsrun_facts::settings::{items, to_text};
use kopsrun_step_engine::{OperationError, WaitControl};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const AT_ONCE: usize = 8;
/// The longest pause between two deletions that count as one accident.
const DELETION_GAP: SignedDuration = SignedDuration::from_secs(60);

pub(super) struct SnapshotObjectReader<'a> {
    kube: KubeClient,
    selector: &'a HistorySelector<'a>,
    resources: Vec<ServedResource>,
    /// The CustomResourceDefinitions that the temporary API server lacks, by name.
    deleted_definitions: BTreeMap<String, SnapshotObject>,
    found: SelectedObjects,
}

impl<'a> SnapshotObjectReader<'a> {
    pub(super) async fn open(
        kube: KubeClient,
        selector: &'a HistorySelector<'a>,
        wait: WaitControl<'_>,
    ) -> Result<Self, OperationError> {
        // The API server answers before it knows all of its API groups.
        let probe = async || {
            let all = list_resources(&kube).await?;
            let is_whole = [DEFINITIONS, "deployments", "storageclasses"]
                .iter()
                .all(|name| all.iter().any(|resource| resource.is_stored_as(name)));
            Ok(is_whole.then_some(all).ok_or_else(String::new))
        };
        let on_timeout =
            |_| OperationError::new("the temporary API server doesn't list its resources");
        let resources = wait
            .until(
                "the temporary API server",
                Duration::from_millis(300),
                Duration::from_secs(180),
                probe,
                on_timeout,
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
                .retain(|resource| !resource.is_stored_as(&definition.key.name));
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
    ) -> Result<SelectedObjects, OperationError> {
        let selector = self.selector;
        let roots = selector.select_roots(selection, &self.resources)?;
        if selection.is_exact {
            self.found.objects = self.read_keys(&roots, ObjectRole::Named).await?;
            return Ok(self.found);
        }

        let mut keys = selector.select_contents(&roots);
        if selection.is_deleted && !selection.names.is_empty() {
            let earlier = self.select_earlier_deletions(&roots).await;
            self.found.deleted_earlier = earlier.keys().cloned().collect();
            keys.extend(earlier);
        }
        keys.extend(roots.clone());

        let recreated = keys.extract_if(.., |key, at| {
            selector
                .find_lifetime(key, *at)
                .is_some_and(|lifetime| is_recreated(key, lifetime))
        });
        self.found.recreated = recreated.map(|(key, _)| key).collect();
        let mut objects = self.read_keys(&keys, ObjectRole::Content).await?;

        if !selection.names.is_empty() {
            objects
                .iter_mut()
                .filter(|object| roots.contains_key(&object.key))
                .for_each(|object| object.role = ObjectRole::Named);
            let unread = self.found.unreadable.len();
            add_children(
                &mut objects,
                self.read_keys(
                    &selector.select_possible_children(&keys),
                    ObjectRole::Content,
                )
                .await?,
            );
            // Don't report unreadable candidates: most of them belong to other owners.
            self.found.unreadable.truncate(unread);
        }

        let known: BTreeSet<_> = objects.iter().map(|object| &object.key).collect();
        let required = objects.iter().flat_map(|object| {
            let volume = if object.key.resource == CLAIMS {
                object.body["spec"]["volumeName"].as_str()
            } else {
                None
            };
            let keys = list_containers(&object.key)
                .chain(volume.map(|name| ObjectKey::new(None, VOLUMES, name)));
            keys.filter(|key| !known.contains(key)).filter_map(|key| {
                selector
                    .find_last_revision(&key, object.revision)
                    .map(|at| (key, at))
            })
        });
        let required = self
            .read_keys(&required.collect(), ObjectRole::Required)
            .await?;
        objects.extend(required);

        if selection.is_deleted {
            for object in &mut objects {
                self.rewind_helm_release(object).await;
            }

            let twice = objects.iter().filter(|object| {
                object.role != ObjectRole::Required
                    && !selector.history[&object.key][0].includes_revision(object.revision)
            });
            self.found.deleted_twice = twice.map(|object| object.key.clone()).collect();

            let mut others = selector.list_deleted();
            others.retain(|key, _| selector.find_lifetime(key, selector.end).is_none());
            for object in &objects {
                others.remove(&object.key);
            }
            self.found.other_deletions = others.into_keys().collect();
        }

        Ok(SelectedObjects {
            objects,
            ..self.found
        })
    }

    /// Returns the objects that were deleted right before one of the namespaces among `roots`.
    /// `kubectl delete -f` does that if the Namespace is last in the file.
    async fn select_earlier_deletions(&self, roots: &KeyRevisions) -> KeyRevisions {
        let deleted = roots
            .iter()
            .filter(|(key, at)| key.resource == NAMESPACES && **at < self.selector.end);
        let mut selected = KeyRevisions::new();
        for (namespace, moment) in deleted {
            let mut later = self.read_time(*moment).await;
            for (key, revision) in self.selector.list_earlier_deletions(namespace, *moment) {
                // Without a time the object is selected, and the plan names it.
                let time = self.read_time(revision).await;
                if let Some((time, later)) = time.zip(later)
                    && later.duration_since(time) > DELETION_GAP
                {
                    break;
                }
                later = time.or(later);
                selected.insert(key, revision);
            }
        }
        selected
    }

    /// Returns the time of a revision, or `None` if it is unknown. etcd records no times, but the
    /// controller manager renews its Lease every two seconds.
    async fn read_time(&self, revision: i64) -> Option<Timestamp> {
        let key = ObjectKey::new(Some("kube-system"), "leases", "kube-controller-manager");
        self.selector.find_lifetime(&key, revision)?;
        let keys = [&key];
        let leases = self.read_list(&keys, revision, ObjectRole::Required).await;
        let lease = leases.ok()?.pop()?;
        to_text(&lease.body["spec"]["renewTime"]).parse().ok()
    }

    /// Replaces the record of a Helm release with its state before `helm uninstall`. That command
    /// marks the record twice before it deletes it, and `helm upgrade` refuses such a release.
    async fn rewind_helm_release(&self, record: &mut SnapshotObject) {
        // If the record was not deleted in the next revision, the release was uninstalled earlier,
        // and only its record was deleted with the namespace.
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

    /// Reads each key at its revision. Keys that can't be read are added to `found.unreadable`.
    async fn read_keys(
        &mut self,
        keys: &KeyRevisions,
        role: ObjectRole,
    ) -> Result<Vec<SnapshotObject>, OperationError> {
        let mut lists = BTreeMap::<_, Vec<&ObjectKey>>::new();
        for (key, revision) in keys {
            lists
                .entry((&key.resource, &key.namespace, *revision))
                .or_default()
                .push(key);
            // The objects of a deleted definition are still in etcd's history. They can be read as
            // soon as the API server serves the definition again.
            if let Some(definition) = self.deleted_definitions.remove(&key.resource) {
                let what = format!("create {} in the temporary API server", definition.key);
                match self
                    .kube
                    .send(
                        &what,
                        Method::POST,
                        &definition.resource.path(None),
                        &definition.to_manifest(),
                    )
                    .await
                {
                    Err(why) if why.code() != 409 => return Err(why.into()),
                    _ => {}
                }
            }
        }

        let reads: Vec<_> = lists
            .iter()
            .map(|((.., revision), keys)| self.read_list(keys, *revision, role))
            .collect();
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

    /// Reads `keys` at `revision`. They must be sorted, and of one resource in one namespace.
    async fn read_list(
        &self,
        keys: &[&ObjectKey],
        revision: i64,
        role: ObjectRole,
    ) -> Result<Vec<SnapshotObject>, String> {
        let resource = self
            .resources
            .iter()
            .find(|resource| resource.is_stored_as(&keys[0].resource))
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
                // The items of a list have no `apiVersion` and `kind`.
                body["apiVersion"] = json!(resource.api_version);
                body["kind"] = json!(resource.kind);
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
            &resource.path(keys[0].namespace.as_deref()),
            &query,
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

/// Adds the `candidates` that one of `objects` owns, directly or through other candidates.
fn add_children(objects: &mut Vec<SnapshotObject>, mut candidates: Vec<SnapshotObject>) {
    let mut done = 0;
    while done < objects.len() {
        let uids: BTreeSet<_> = objects[done..]
            .iter()
            .map(|object| to_text(&object.body["metadata"]["uid"]))
            .collect();
        done = objects.len();
        objects.extend(candidates.extract_if(.., |candidate| {
            items(&candidate.body["metadata"]["ownerReferences"])
                .any(|owner| uids.contains(&to_text(&owner["uid"])))
        }));
    }
}
