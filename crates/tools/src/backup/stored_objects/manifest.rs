//! Turns a stored object into a manifest that an API server accepts. Does no I/O.

use super::SnapshotObject;
use super::select::{CLAIMS, DEFINITIONS, NAMESPACES, VOLUMES};
use kopsrun_facts::settings::items;
use serde_json::Value as Json;

/// Metadata fields that belong to the old object, or that contain the old UIDs of other objects.
const OLD_METADATA: [&str; 9] = [
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "selfLink",
    "managedFields",
    "ownerReferences",
];
const JOB_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];
/// Annotations that record the binding of a claim. With `bind-completed`, a claim becomes `Lost` if
/// its volume doesn't name the claim's new UID.
const BINDING_NOTES: [&str; 3] = [
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "volume.kubernetes.io/selected-node",
];

/// The order in which objects are created. Custom resources come late: a Kubernetes operator acts
/// as soon as its object exists, and would create a new password or an empty volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CreationStage {
    Definitions,
    Namespaces,
    Accounts,
    Settings,
    Volumes,
    Claims,
    Network,
    /// Quotas and policies. They check a pod only when it is created, so they must exist first.
    Limits,
    Workloads,
    CustomResources,
    /// Objects that could block the others: a webhook refuses requests until its pods run, and a
    /// policy until its parameters exist.
    Admission,
}

/// Removes the fields `names` from the mapping at `pointer`, a JSON Pointer (RFC 6901).
pub fn remove_fields(object: &mut Json, pointer: &str, names: &[&str]) {
    if let Some(Json::Object(fields)) = object.pointer_mut(pointer) {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

/// Returns a copy of `object` without its status and the fields that are tied to the old object.
/// `resource` is the name of its resource in etcd's keys.
pub fn strip_identity(resource: &str, object: &Json) -> Json {
    let mut manifest = object.clone();
    let mut remove = |pointer, names: &[&str]| remove_fields(&mut manifest, pointer, names);
    remove("", &["status"]);
    remove("/metadata", &OLD_METADATA);

    match resource {
        "jobs" if object["spec"]["manualSelector"] != true => {
            remove("/spec", &["selector"]);
            remove("/metadata/labels", &JOB_LABELS);
            remove("/spec/template/metadata/labels", &JOB_LABELS);
        }
        "deployments" => remove(
            "/metadata/annotations",
            &["deployment.kubernetes.io/revision"],
        ),
        "daemonsets" => remove(
            "/metadata/annotations",
            &["deprecated.daemonset.template.generation"],
        ),
        "pods" => remove("/spec", &["ephemeralContainers"]),
        "secrets" if object["type"] == "kubernetes.io/service-account-token" => {
            remove("", &["data"]);
            remove(
                "/metadata/annotations",
                &["kubernetes.io/service-account.uid"],
            );
        }
        CLAIMS => remove("/metadata/annotations", &BINDING_NOTES),
        // The claim's name stays, so that no other claim can bind the volume.
        VOLUMES => remove("/spec/claimRef", &["uid", "resourceVersion"]),
        _ => {}
    }

    if let Some(Json::Array(finalizers)) = manifest.pointer_mut("/metadata/finalizers") {
        finalizers.retain(|name| name != "foregroundDeletion" && name != "orphan");
    }
    manifest
}

impl SnapshotObject {
    /// Returns the manifest for `kubectl apply`: without status, owners and anything else that is
    /// tied to a UID.
    pub fn to_manifest(&self) -> Json {
        strip_identity(&self.key.resource, &self.body)
    }

    pub fn creation_stage(&self) -> CreationStage {
        match self.key.resource.as_str() {
            DEFINITIONS => CreationStage::Definitions,
            NAMESPACES => CreationStage::Namespaces,
            "serviceaccounts" | "roles" | "clusterroles" => CreationStage::Accounts,
            VOLUMES => CreationStage::Volumes,
            CLAIMS => CreationStage::Claims,
            "services" | "endpoints" | "endpointslices" | "networkpolicies" => {
                CreationStage::Network
            }
            "pods" | "controllers" | "replicasets" | "deployments" | "statefulsets"
            | "daemonsets" | "jobs" | "cronjobs" => CreationStage::Workloads,
            "resourcequotas" => CreationStage::Limits,
            _ if self.is_policy() => CreationStage::Limits,
            // An Ingress waits for the webhook of its controller.
            "ingress" | "apiservices.apiregistration.k8s.io" => CreationStage::Admission,
            _ if self.resource.group() == "admissionregistration.k8s.io" => {
                CreationStage::Admission
            }
            custom if custom.contains('.') => CreationStage::CustomResources,
            _ => CreationStage::Settings,
        }
    }

    /// Returns true for an admission policy that needs no other restored object, and for a policy
    /// of Kyverno, Gatekeeper or a network add-on.
    fn is_policy(&self) -> bool {
        let kind = &self.resource.kind;
        match self.resource.group() {
            "admissionregistration.k8s.io" => {
                kind.contains("AdmissionPolicy") && self.body["spec"]["paramRef"].is_null()
            }
            "constraints.gatekeeper.sh" => true,
            "kyverno.io" => kind.ends_with("Policy"),
            _ => kind.ends_with("NetworkPolicy"),
        }
    }

    pub(super) fn is_uninstalled_release(&self) -> bool {
        let labels = &self.body["metadata"]["labels"];
        labels["owner"] == "helm"
            && (labels["status"] == "uninstalling" || labels["status"] == "uninstalled")
    }

    /// Returns the reason why this object must not be created, whatever the cluster has now.
    /// Returns `None` if it may be created.
    pub fn find_skip_reason(&self) -> Option<&'static str> {
        let status = &self.body["status"];
        let metadata = &self.body["metadata"];

        let is_end = |condition: &Json| {
            condition["status"] == "True"
                && ["Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"]
                    .iter()
                    .any(|end| condition["type"] == *end)
        };
        let is_finished = match self.key.resource.as_str() {
            "jobs" => items(&status["conditions"]).any(is_end),
            "pods" => status["phase"] == "Succeeded" || status["phase"] == "Failed",
            _ => false,
        };

        let is_generated = match self.key.resource.as_str() {
            "endpoints" => items(&metadata["managedFields"])
                .any(|entry| entry["manager"] == "kube-controller-manager"),
            "apiservices.apiregistration.k8s.io" => metadata["labels"]
                .get("kube-aggregator.kubernetes.io/automanaged")
                .is_some(),
            // If these are encrypted, the snapshot's history could not show their owners.
            "pods" | "replicasets" => items(&metadata["ownerReferences"]).next().is_some(),
            _ => false,
        };

        is_finished
            .then_some("they had finished, and would run again")
            .or(is_generated.then_some(super::RECREATED))
    }
}
