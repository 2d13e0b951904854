//! From an object as it was stored to one that an API server takes. Pure.

use super::SnapshotObject;
use super::select::{CLAIMS, DEFINITIONS, NAMESPACES, VOLUMES};
use crate::facts::settings::items;
use serde_json::Value as Json;

/// They belong to the old object, or name the old UIDs of others.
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
/// With the first, a claim whose volume doesn't name its new UID ends as `Lost`.
const BINDING_NOTES: [&str; 3] = [
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "volume.kubernetes.io/selected-node",
];

/// The order of creation. An operator acts as soon as its object exists, and would make a new password or an empty volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CreationStage {
    Definitions,
    Namespaces,
    Accounts,
    Settings,
    Volumes,
    Claims,
    Network,
    /// They judge a pod only when it is created, so they have to be there first.
    Limits,
    Workloads,
    CustomResources,
    /// They could refuse the others: a webhook does until its pods run, and a policy until its parameters exist.
    Admission,
}

/// `pointer`: to a mapping, as RFC 6901 has it.
pub(crate) fn remove_fields(object: &mut Json, pointer: &str, names: &[&str]) {
    if let Some(Json::Object(fields)) = object.pointer_mut(pointer) {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

/// `resource`: as etcd names it.
pub(crate) fn strip_identity(resource: &str, object: &Json) -> Json {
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
        // With the claim's name kept, no other claim can take it.
        VOLUMES => remove("/spec/claimRef", &["uid", "resourceVersion"]),
        _ => {}
    }
    if let Some(Json::Array(finalizers)) = manifest.pointer_mut("/metadata/finalizers") {
        finalizers.retain(|one| one != "foregroundDeletion" && one != "orphan");
    }
    manifest
}

impl SnapshotObject {
    /// What `kubectl apply` takes: without status, owners and anything else that is tied to a UID.
    pub(crate) fn to_manifest(&self) -> Json {
        strip_identity(&self.key.resource, &self.body)
    }

    pub(crate) fn creation_stage(&self) -> CreationStage {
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

    /// An admission policy that needs no other restored object, or a policy of Kyverno, Gatekeeper or a network add-on.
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

    /// Why it must not be created, whatever the cluster has now.
    pub(crate) fn find_skip_reason(&self) -> Option<&'static str> {
        let (status, metadata) = (&self.body["status"], &self.body["metadata"]);
        let is_end = |one: &Json| {
            one["status"] == "True"
                && ["Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"]
                    .iter()
                    .any(|end| one["type"] == *end)
        };
        let is_finished = match self.key.resource.as_str() {
            "jobs" => items(&status["conditions"]).any(is_end),
            "pods" => status["phase"] == "Succeeded" || status["phase"] == "Failed",
            _ => false,
        };
        let is_generated = match self.key.resource.as_str() {
            "endpoints" => items(&metadata["managedFields"])
                .any(|one| one["manager"] == "kube-controller-manager"),
            "apiservices.apiregistration.k8s.io" => metadata["labels"]
                .get("kube-aggregator.kubernetes.io/automanaged")
                .is_some(),
            // Where they are encrypted, the snapshot's history didn't show their owners.
            "pods" | "replicasets" => items(&metadata["ownerReferences"]).next().is_some(),
            _ => false,
        };
        is_finished
            .then_some("they had finished, and would run again")
            .or(is_generated.then_some(super::RECREATED))
    }
}
