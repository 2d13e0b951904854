//! Tests of the decisions, with invented objects.

use super::RestoreObjectsOptions;
use super::decide::ObjectAction::{self, Create, Differs, Exists, Overwrite, Rebind, Relink, Skip};
use super::decide::ObjectDecisions;
use super::owners::OwnerResolver;
use kopsrun_backup::snapshot::history::ObjectKey;
use kopsrun_facts::api_resources::ServedResource;
use kopsrun_facts::live_objects::ObjectUids;
use kopsrun_facts::settings::merge_over;
use kopsrun_tools::backup::stored_objects::{ObjectRole, SnapshotObject};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

type StoredAndLive = (SnapshotObject, Option<Json>);

/// Returns a stored object and its live version. `live` holds the fields in which the live object
/// differs, or is `None` if there is no live object.
pub(super) fn make_object(
    kind: &str,
    name: &str,
    mut body: Json,
    live: Option<Json>,
) -> StoredAndLive {
    let plural = format!("{}s", kind.to_lowercase());
    let is_namespaced = kind != "PersistentVolume";
    merge_over(
        &mut body,
        &json!({ "metadata": { "name": name, "uid": name } }),
    );
    let live = live.map(|change| {
        let mut live = body.clone();
        merge_over(&mut live, &change);
        live
    });

    let key = ObjectKey::new(is_namespaced.then_some("shop"), &plural, name);
    let resource = ServedResource {
        api_version: "v1".to_owned(),
        plural,
        kind: kind.to_owned(),
        is_namespaced,
        short_names: Vec::new(),
    };
    (
        SnapshotObject {
            key,
            resource,
            revision: 1,
            role: ObjectRole::Content,
            body,
        },
        live,
    )
}

fn decide_all(
    all: Vec<StoredAndLive>,
    options: &RestoreObjectsOptions,
) -> (Vec<ObjectAction>, ObjectDecisions) {
    let owners = OwnerResolver(
        all.iter()
            .map(|(object, _)| object.resource.clone())
            .collect(),
    );
    let mut decisions = ObjectDecisions::new(all, options, &BTreeSet::new());
    owners.decide_children(&mut decisions, &ObjectUids::new());
    decisions.decide_volumes(options.empty_volumes);
    decisions.decide_addresses([("node port 30080".to_owned(), "other/web".to_owned())].into());
    (
        decisions
            .objects
            .iter()
            .map(|object| object.action)
            .collect(),
        decisions,
    )
}

/// Decides on a claim and its volume. Returns the action for the volume, the number of losses, and
/// the `volumeName` in the manifest of the claim.
fn decide_claim(
    phase: &str,
    policy: &str,
    live: Option<Json>,
    empty_volumes: bool,
) -> (ObjectAction, usize, Json) {
    let volume = json!({ "spec": { "persistentVolumeReclaimPolicy": policy, "claimRef": { "namespace": "shop", "name": "data", "uid": "data" } } });
    let claim = json!({ "spec": { "volumeName": "disk" }, "status": { "phase": phase } });
    let all = vec![
        make_object("PersistentVolume", "disk", volume, live),
        make_object("PersistentVolumeClaim", "data", claim, None),
    ];

    let (actions, decisions) = decide_all(
        all,
        &RestoreObjectsOptions {
            empty_volumes,
            ..Default::default()
        },
    );
    (
        actions[0],
        decisions.losses.len(),
        decisions.objects[1].manifest["spec"]["volumeName"].clone(),
    )
}

#[test]
fn limits_are_created_before_workloads() {
    let stage_of = |kind: &str| make_object(kind, "a", json!({}), None).0.creation_stage();
    for kind in ["ResourceQuota", "LimitRange", "CiliumNetworkPolicy"] {
        assert!(stage_of(kind) < stage_of("Deployment"), "{kind}");
    }
}

#[test]
fn only_a_retained_volume_of_this_claim_is_bound_again() {
    let same = || Some(json!({}));
    let taken = json!({ "spec": { "claimRef": { "namespace": "other" } } });

    assert!(matches!(
        decide_claim("Bound", "Retain", same(), false),
        (Rebind, 0, _)
    ));
    assert!(matches!(
        decide_claim("Bound", "Retain", None, false),
        (Create, 0, _)
    ));
    assert!(matches!(
        decide_claim("Bound", "Retain", Some(taken), false),
        (Differs(_), 1, _)
    ));
    assert!(matches!(
        decide_claim("Bound", "Delete", same(), false),
        (Exists, 1, _)
    ));
    assert!(matches!(
        decide_claim("Pending", "Retain", same(), false),
        (Rebind, 0, _)
    ));

    let of_earlier_tenant = json!({ "spec": { "claimRef": { "uid": "other" } } });
    assert!(matches!(
        decide_claim("Pending", "Retain", Some(of_earlier_tenant), false),
        (Exists, 0, _)
    ));
}

#[test]
fn empty_volume_needs_the_option() {
    assert!(matches!(
        decide_claim("Bound", "Delete", None, false),
        (Skip(_), 1, Json::String(_))
    ));
    assert!(matches!(
        decide_claim("Bound", "Delete", None, true),
        (Skip(_), 0, Json::Null)
    ));
}

#[test]
fn children_follow_their_owners_but_a_strangers_object_is_not_adopted() {
    let child = |name, owner, live| {
        make_object(
            "Secret",
            name,
            json!({ "metadata": { "ownerReferences": [{ "apiVersion": "v1", "kind": "Secret", "name": owner }] } }),
            live,
        )
    };
    let all = vec![
        make_object("Secret", "owner", json!({}), None),
        child("deleted", "owner", None),
        child("survivor", "owner", Some(json!({ "data": 1 }))),
        child(
            "stranger",
            "owner",
            Some(json!({ "data": 1, "metadata": { "uid": "new" } })),
        ),
        child("grandchild", "orphan", None),
        child("orphan", "gone", None),
    ];
    let (actions, _) = decide_all(all, &RestoreObjectsOptions::default());
    assert!(
        matches!(
            actions[..],
            [Create, Create, Relink, Differs(_), Skip(_), Skip(_)]
        ),
        "{actions:?}"
    );
}

#[test]
fn service_loses_only_what_is_taken() {
    let service = json!({ "spec": { "clusterIPs": ["10.0.0.1"], "ports": [{ "nodePort": 30080 }, { "nodePort": 30443 }] } });
    let (_, decisions) = decide_all(
        vec![make_object("Service", "web", service, None)],
        &RestoreObjectsOptions::default(),
    );
    assert_eq!(
        decisions.objects[0].manifest["spec"],
        json!({ "clusterIPs": ["10.0.0.1"], "ports": [{}, { "nodePort": 30443 }] })
    );
    assert!(decisions.warnings[0].contains("other/web has it now"));
}

#[test]
fn overwrite_leaves_volumes_and_equal_objects_alone() {
    let all = [
        ("Secret", "data"),
        ("Secret", "status"),
        ("PersistentVolume", "spec"),
    ]
    .map(|(kind, field)| make_object(kind, field, json!({}), Some(json!({ field: {"a": 1} }))));
    let (actions, _) = decide_all(
        all.into(),
        &RestoreObjectsOptions {
            overwrite: true,
            ..Default::default()
        },
    );
    assert!(
        matches!(actions[..], [Overwrite, Exists, Differs(_)]),
        "{actions:?}"
    );
}
