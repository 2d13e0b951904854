//! Selects keys from a snapshot's history, and the revision at which each is read. Does no I/O.

use kopsrun_backup::snapshot::history::{ObjectHistory, ObjectKey, ObjectLifetime};
use kopsrun_facts::api_resources::ServedResource;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_options;
use kopsrun_step_engine::wording::list_some;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

pub const NAMESPACES: &str = "namespaces";
pub const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";
pub const VOLUMES: &str = "persistentvolumes";
pub const CLAIMS: &str = "persistentvolumeclaims";

/// Resources that only describe the running cluster. Their writers create them again.
const TRANSIENT: [&str; 13] = [
    "events",
    "leases",
    "masterleases",
    "peerserverleases",
    "ranges",
    "ipaddresses",
    "nodes",
    "csinodes",
    "csistoragecapacities",
    "volumeattachments",
    "certificatesigningrequests",
    "leasecandidates",
    "podcertificaterequests",
];
/// Resources whose objects are created again by their owner, if they have one.
const GENERATED: [&str; 4] = [
    "pods",
    "replicasets",
    "controllerrevisions",
    "endpointslices",
];

/// Says what the `TYPE` of a `TYPE/NAME` matches if the cluster serves no such resource.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TypeMatching {
    /// It matches only keys that are stored under exactly this name.
    Strict,
    /// It matches any custom resource too, because its definition may have been deleted.
    AnyCustom,
}

/// The objects that the operator asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectSelection {
    /// Names of the form `TYPE/NAME`. Empty selects all objects.
    pub names: Vec<String>,
    /// The namespace. `None` means `default` if there are `names`, and otherwise the whole cluster.
    pub namespace: Option<String>,
    /// Read the objects as they were before their last deletion, not at the end of the snapshot.
    pub is_deleted: bool,
    /// Leave out the contents of a namespace, the children of an owner, and required objects.
    pub is_exact: bool,
}

pub(super) type KeyRevisions = BTreeMap<ObjectKey, i64>;

/// A snapshot's history, and its last revision.
pub(super) struct HistorySelector<'a> {
    pub(super) history: &'a ObjectHistory,
    pub(super) end: i64,
}

/// Returns true if a restore leaves the object out because the cluster creates it again. Decides
/// without reading the object's body.
pub(super) fn is_recreated(key: &ObjectKey, lifetime: &ObjectLifetime) -> bool {
    let resource = key.resource.as_str();
    TRANSIENT.contains(&resource)
        || GENERATED.contains(&resource) && lifetime.has_owner == Some(true)
        || resource == "configmaps" && key.name == "kube-root-ca.crt"
        // Each join creates a bootstrap token and revokes it.
        || resource == "secrets"
            && key.namespace.as_deref() == Some("kube-system")
            && key.name.starts_with("bootstrap-token-")
        // These are kopsrun's own test workloads. Some of them fit no node on purpose.
        || ["pods", "deployments"].contains(&resource)
            && key.namespace.as_deref() == Some("kube-system")
            && key.name.starts_with("kopsrun-")
            && key.name.contains("-probe")
}

/// Returns true for an object of the kind that Kubernetes controllers delete all the time.
fn is_routine(key: &ObjectKey, lifetime: &ObjectLifetime) -> bool {
    is_recreated(key, lifetime) || lifetime.has_owner == Some(true) || key.resource == "endpoints"
}

/// Returns the keys of the object's namespace and CustomResourceDefinition, if it has them.
pub(super) fn list_containers(key: &ObjectKey) -> impl Iterator<Item = ObjectKey> + use<> {
    let namespace = key
        .namespace
        .as_deref()
        .map(|name| ObjectKey::new(None, NAMESPACES, name));
    namespace.into_iter().chain(
        key.resource
            .contains('.')
            .then(|| ObjectKey::new(None, DEFINITIONS, &key.resource)),
    )
}

impl HistorySelector<'_> {
    /// Returns the keys that `argument`, a `TYPE/NAME`, may mean.
    pub(super) fn find_keys(
        &self,
        argument: &str,
        namespace: Option<&str>,
        resources: &[ServedResource],
        matching: TypeMatching,
    ) -> Vec<&ObjectKey> {
        let (kind, name) = argument.split_once('/').unwrap_or_default();
        let meant: Vec<_> = resources
            .iter()
            .filter(|resource| resource.is_called(kind))
            .collect();
        let is_any_custom = matching == TypeMatching::AnyCustom && meant.is_empty();
        let fits = |key: &&ObjectKey| {
            key.name == name
                && key
                    .namespace
                    .as_deref()
                    .is_none_or(|actual| actual == namespace.unwrap_or("default"))
                && (key.resource == kind
                    || meant
                        .iter()
                        .any(|resource| resource.is_stored_as(&key.resource))
                    || is_any_custom && key.resource.contains('.'))
        };
        let mut keys: Vec<_> = self.history.keys().filter(fits).collect();

        // As in kubectl, a built-in resource takes precedence over a custom one of the same name.
        if keys.iter().any(|key| !key.resource.contains('.')) {
            keys.retain(|key| !key.resource.contains('.'));
        }
        keys
    }

    pub(super) fn find_lifetime(&self, key: &ObjectKey, revision: i64) -> Option<&ObjectLifetime> {
        self.history
            .get(key)?
            .iter()
            .find(|lifetime| lifetime.includes_revision(revision))
    }

    /// Returns the revision before the object's last deletion began, or `None` if there was none.
    ///
    /// If the object was deleted with its namespace or definition, returns the revision before that
    /// deletion began: Kubernetes operators change and recreate objects while it is in progress.
    pub(super) fn find_deletion(&self, key: &ObjectKey) -> Option<i64> {
        let last = |key: &ObjectKey| {
            self.history
                .get(key)?
                .iter()
                .rev()
                .find_map(|lifetime| Some(lifetime.deleted? - 1))
        };
        let own = last(key)?;
        let with_container = list_containers(key).filter_map(|container| {
            let moment = last(&container)?;
            (self.find_lifetime(&container, own).is_none()
                && self.find_lifetime(key, moment).is_some())
            .then_some(moment)
        });
        with_container.chain([own]).min()
    }

    /// Returns the last revision up to `latest` at which the object existed, or `None` if it never
    /// did.
    pub(super) fn find_last_revision(&self, key: &ObjectKey, latest: i64) -> Option<i64> {
        let lifetime = self
            .history
            .get(key)?
            .iter()
            .rfind(|lifetime| lifetime.created <= latest)?;
        Some(lifetime.deleted.map_or(latest, |end| latest.min(end - 1)))
    }

    fn choose_revision(&self, key: &ObjectKey, is_deleted: bool) -> Option<i64> {
        if is_deleted {
            self.find_deletion(key)
        } else {
            self.find_lifetime(key, self.end).map(|_| self.end)
        }
    }

    /// Returns the keys that `selection` selects directly, each with the revision to read.
    ///
    /// # Errors
    /// The snapshot lacks a named object, or its name has several meanings.
    pub(super) fn select_roots(
        &self,
        selection: &ObjectSelection,
        resources: &[ServedResource],
    ) -> Result<KeyRevisions, OperationError> {
        if selection.names.is_empty() {
            let keys = self.history.keys().filter(|key| {
                selection.namespace.is_none() || key.namespace == selection.namespace
            });
            return Ok(keys
                .filter_map(|key| {
                    Some((
                        key.clone(),
                        self.choose_revision(key, selection.is_deleted)?,
                    ))
                })
                .collect());
        }

        let namespace = selection.namespace.as_deref();
        let find_keys =
            |argument: &str| self.find_keys(argument, namespace, resources, TypeMatching::Strict);
        let select = |argument: &String| match find_keys(argument)[..] {
            [key] => {
                // A set from before the deletion has the object at its end.
                let revision = self
                    .choose_revision(key, selection.is_deleted)
                    .or_else(|| self.choose_revision(key, false));
                let too_late = || {
                    OperationError::new(format!(
                        "{key} was deleted shortly before this backup set was taken"
                    ))
                    .hint(suggest_options(
                        "to restore it as it was before that, add",
                        "--deleted",
                    ))
                };
                Ok((key.clone(), revision.ok_or_else(too_late)?))
            }
            [] => Err(self.describe_missing("the backup set has no", argument)),
            ref keys => Err(OperationError::new(format!(
                "{argument} has several meanings: {}",
                list_some(keys.iter().map(ToString::to_string))
            ))),
        };
        selection.names.iter().map(select).collect()
    }

    pub(super) fn describe_missing(&self, opening: &str, argument: &str) -> OperationError {
        let namesakes = self.history.keys().filter(|key| {
            argument
                .split_once('/')
                .is_some_and(|(_, name)| key.name == name)
        });
        namesakes.take(5).fold(
            OperationError::new(format!("{opening} {argument}")),
            |failure, key| failure.hint(format!("did you mean: {key}")),
        )
    }

    /// Returns the objects that belonged to the namespaces and definitions among `roots`.
    pub(super) fn select_contents(&self, roots: &KeyRevisions) -> KeyRevisions {
        let select = |key: &ObjectKey| {
            let moments =
                list_containers(key).filter_map(|container| roots.get(&container).copied());
            Some((
                key.clone(),
                moments
                    .filter(|at| self.find_lifetime(key, *at).is_some())
                    .min()?,
            ))
        };
        self.history.keys().filter_map(select).collect()
    }

    /// Lists the objects of a namespace that were already deleted at `moment`, the last deletion
    /// first. Each comes with the revision before its deletion.
    pub(super) fn list_earlier_deletions(
        &self,
        namespace: &ObjectKey,
        moment: i64,
    ) -> Vec<(ObjectKey, i64)> {
        let Some(container) = self.find_lifetime(namespace, moment) else {
            return Vec::new();
        };

        let select = |key: &ObjectKey| {
            let revision = self.find_last_revision(key, moment)?;
            let lifetime = self.find_lifetime(key, revision)?;
            let is_earlier = (container.created..moment).contains(&revision);
            (is_earlier && !is_routine(key, lifetime)).then(|| (key.clone(), revision))
        };
        let mut deletions: Vec<_> = self
            .history
            .keys()
            .filter(|key| key.namespace.as_ref() == Some(&namespace.name))
            .filter_map(select)
            .collect();
        deletions.sort_by_key(|(_, revision)| Reverse(*revision));
        deletions
    }

    /// Returns the objects that one of `owners` may own. Only the API server can read the actual
    /// owners, because some objects are encrypted.
    pub(super) fn select_possible_children(&self, owners: &KeyRevisions) -> KeyRevisions {
        let owning = owners
            .iter()
            .filter(|(key, _)| key.resource != NAMESPACES && key.resource != DEFINITIONS);
        let places: BTreeSet<_> = owning.map(|(key, at)| (*at, &key.namespace)).collect();

        let select = |key: &ObjectKey| {
            let near = places
                .iter()
                .filter(|(_, namespace)| namespace.is_none() || **namespace == key.namespace);
            let may_be_owned = |at: &i64| {
                self.find_lifetime(key, *at).is_some_and(|lifetime| {
                    lifetime.has_owner != Some(false) && !is_recreated(key, lifetime)
                })
            };
            Some((key.clone(), near.map(|(at, _)| *at).find(may_be_owned)?))
        };

        self.history
            .keys()
            .filter(|key| !owners.contains_key(key))
            .filter_map(select)
            .collect()
    }

    /// Lists the deleted objects, each with the revision before its deletion. Leaves out objects
    /// that Kubernetes controllers create and remove all the time.
    pub(super) fn list_deleted(&self) -> KeyRevisions {
        let select = |key: &ObjectKey| {
            let revision = self.find_deletion(key)?;
            let lifetime = self.find_lifetime(key, revision)?;
            (!is_routine(key, lifetime)).then(|| (key.clone(), revision))
        };
        self.history.keys().filter_map(select).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a history. A lifetime is a key and the revisions of its creation and deletion; 0
    /// means that it was not deleted.
    fn make_history(lifetimes: &[(&str, i64, i64)]) -> ObjectHistory {
        let mut history = ObjectHistory::new();
        for &(key, created, deleted) in lifetimes {
            let key = ObjectKey::parse(format!("/registry/{key}").as_bytes()).expect("a key");
            history.entry(key).or_default().push(ObjectLifetime {
                created,
                deleted: Some(deleted).filter(|at| *at > 0),
                has_owner: None,
            });
        }
        history
    }

    /// Selects `names` as with `--deleted`, and returns `name@revision` for each object.
    fn select_in(lifetimes: &[(&str, i64, i64)], names: &[&str]) -> String {
        let history = make_history(lifetimes);
        let selector = HistorySelector {
            history: &history,
            end: 99,
        };
        let selection = ObjectSelection {
            names: names.iter().map(ToString::to_string).collect(),
            is_deleted: true,
            ..ObjectSelection::default()
        };

        let mut all = selector.select_roots(&selection, &[]).expect("found");
        all.extend(selector.select_contents(&all));
        list_some(all.iter().map(|(key, at)| format!("{}@{at}", key.name)))
    }

    const SHOP: [(&str, i64, i64); 5] = [
        ("namespaces/shop", 1, 20),
        ("secrets/shop/revoked", 2, 10),
        ("secrets/shop/db", 3, 21),
        ("secrets/shop/db", 22, 23),
        ("secrets/other/x", 4, 0),
    ];

    #[test]
    fn namespace_comes_back_as_it_was_when_its_deletion_began() {
        assert_eq!(select_in(&SHOP, &["namespaces/shop"]), "shop@19, db@19");
        assert_eq!(select_in(&SHOP, &[]), "shop@19, db@19, revoked@9");
    }

    #[test]
    fn earlier_deletions_are_those_of_the_same_namespace() {
        let more = [("secrets/shop/last", 5, 19), ("secrets/other/y", 6, 18)];
        let history = make_history(&[&SHOP[..], &more[..]].concat());
        let selector = HistorySelector {
            history: &history,
            end: 99,
        };

        let shop = ObjectKey::new(None, NAMESPACES, "shop");
        let earlier = selector.list_earlier_deletions(&shop, 19);
        let names = earlier.iter().map(|(key, at)| format!("{}@{at}", key.name));
        assert_eq!(list_some(names), "last@18, revoked@9");
    }

    #[test]
    fn half_finished_restore_changes_nothing_of_the_choice() {
        let later = [
            &SHOP[..],
            &[("namespaces/shop", 30, 0), ("secrets/shop/db", 31, 0)],
        ]
        .concat();
        assert_eq!(select_in(&later, &["namespaces/shop"]), "shop@19, db@19");
    }

    #[test]
    fn second_deletion_of_an_object_counts() {
        let lifetimes = [
            ("namespaces/default", 1, 20),
            ("secrets/default/db", 3, 21),
            ("namespaces/default", 30, 0),
            ("secrets/default/db", 31, 40),
        ];
        assert_eq!(select_in(&lifetimes, &["secrets/db"]), "db@39");
    }

    #[test]
    fn a_name_must_mean_one_object_that_the_set_still_has() {
        let history = make_history(&[
            ("secrets/default/db", 3, 21),
            ("a.example/routes/default/web", 4, 0),
            ("b.example/routes/default/web", 5, 0),
        ]);
        let selector = HistorySelector {
            history: &history,
            end: 99,
        };
        let resources = ["a.example", "b.example"].map(|group| ServedResource {
            api_version: format!("{group}/v1"),
            plural: "routes".to_owned(),
            kind: "Route".to_owned(),
            is_namespaced: true,
            short_names: Vec::new(),
        });
        let select = |name: &str| {
            let selection = ObjectSelection {
                names: vec![name.to_owned()],
                ..ObjectSelection::default()
            };
            selector.select_roots(&selection, &resources)
        };

        assert!(select("route.a.example/web").is_ok());
        let text = select("route/web").expect_err("two groups").message;
        assert!(
            text.starts_with("route/web has several meanings: routes.a.example/web"),
            "{text}"
        );

        let text = select("secrets/db").expect_err("deleted").to_line();
        assert!(
            text.contains("was deleted shortly before this backup set was taken"),
            "{text}"
        );
        assert!(text.ends_with("--deleted"), "{text}");
    }
}
