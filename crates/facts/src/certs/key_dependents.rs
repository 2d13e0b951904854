//! Finds the texts and the Kubernetes objects that depend on a key of the cluster.

use super::credential_file::{PemBlock, parse_sections};
use super::pod_tokens::has_token_of;
use crate::settings::{items, to_text};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::OperationError;
use serde_json::Value as Json;

/// The kinds of objects that may contain certificates, keys or tokens, each with its API path.
const WITH_CREDENTIALS: [(&str, &str); 6] = [
    (
        "Secret",
        "/api/v1/secrets?fieldSelector=type%21%3Dhelm.sh%2Frelease.v1",
    ),
    (
        "ConfigMap",
        "/api/v1/configmaps?fieldSelector=metadata.name%21%3Dkube-root-ca.crt",
    ),
    (
        "ValidatingWebhookConfiguration",
        "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
    ),
    (
        "MutatingWebhookConfiguration",
        "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
    ),
    ("APIService", "/apis/apiregistration.k8s.io/v1/apiservices"),
    (
        "CustomResourceDefinition",
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
    ),
];
const SIGNING_REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

pub const ACCOUNT_TOKEN: &str = "kubernetes.io/service-account-token";

/// A CA or a public service account key, and the one that takes its place.
#[derive(Clone)]
pub struct RetiringKey {
    pub retiring: PemBlock,
    pub successor: PemBlock,
    /// The name in messages, such as `the old Kubernetes CA`.
    pub name: String,
}

/// An object that depends on a retiring key, or a Secret with a token. Its content is not kept.
pub struct CredentialObject {
    pub kind: &'static str,
    /// The name, as `namespace/name` if the object has a namespace.
    pub name: String,
    /// The way in which the object depends on a key, such as `trusts only the old etcd CA`.
    pub dependency: Option<String>,
    /// The type of a Secret. It is empty for other kinds.
    pub secret_type: String,
    pub created: Option<Timestamp>,
}

/// A CertificateSigningRequest that has got its certificate.
pub struct SignedRequest {
    pub name: String,
    /// The user who has made the request, in quotes.
    pub user: String,
    pub created: Option<Timestamp>,
}

/// Describes how a file or a value depends on a retiring key, or returns `None` if it doesn't. The
/// flag is true if it contains a certificate or token that will be rejected.
pub fn find_dependency(content: &[u8], keys: &[RetiringKey]) -> Option<(bool, String)> {
    let mut sections = parse_sections(content);
    let text = String::from_utf8_lossy(content);

    // Also search PEM text that is nested in base64, as in Argo CD's JSON. The prefix below is
    // `-----BEGIN` in base64.
    let words =
        text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"+/=".contains(letter));
    let nested = words
        .filter(|word| word.starts_with("LS0tLS1CRUdJT"))
        .filter_map(|word| STANDARD.decode(word).ok());
    sections.extend(nested.flat_map(|pem| parse_sections(Secret::new(pem).expose())));

    let dependencies = keys.iter().filter_map(|key| {
        let retiring = &key.retiring;
        let (is_credential, what) = if sections.iter().any(|section| {
            section
                .leaf()
                .is_some_and(|leaf| leaf.is_signed_by(retiring))
        }) {
            (true, "has a certificate from")
        } else if retiring.certificate.is_none() && has_token_of(&text, retiring) {
            (true, "has a token from")
        } else if sections
            .iter()
            .any(|section| section.trusts(retiring) && !section.trusts(&key.successor))
        {
            (false, "trusts only")
        } else if sections
            .iter()
            .flat_map(|section| &section.blocks)
            .any(|block| block.is_private_key_of(retiring))
        {
            (false, "has the private key of")
        } else {
            return None;
        };
        Some((is_credential, format!("{what} {}", key.name)))
    });
    dependencies.max()
}

/// Returns the values of an object that may contain credentials: its `caBundle` fields and `data`.
fn list_values(object: &Json) -> impl Iterator<Item = &str> {
    let spec = &object["spec"];
    let clients = items(&object["webhooks"])
        .chain([&spec["conversion"]["webhook"]])
        .map(|webhook| &webhook["clientConfig"]);
    let data = object["data"]
        .as_object()
        .into_iter()
        .flat_map(|data| data.values());
    clients
        .chain([spec])
        .map(|config| &config["caBundle"])
        .chain(data)
        .filter_map(Json::as_str)
}

fn name_object(object: &Json) -> String {
    let parts = ["namespace", "name"]
        .into_iter()
        .filter_map(|key| object["metadata"][key].as_str());
    parts.collect::<Vec<_>>().join("/")
}

fn parse_creation(object: &Json) -> Option<Timestamp> {
    to_text(&object["metadata"]["creationTimestamp"])
        .parse()
        .ok()
}

/// Returns the objects that depend on one of `keys`, and the Secrets with tokens.
pub async fn list_credential_objects(
    kube: &KubeClient,
    keys: &[RetiringKey],
) -> Result<Vec<CredentialObject>, OperationError> {
    let decode = |value: &str| Secret::new(STANDARD.decode(value).unwrap_or_else(|_| value.into()));

    let mut found = Vec::new();
    for (kind, path) in WITH_CREDENTIALS {
        let mut visit = |object: Json| {
            let dependency = list_values(&object)
                .filter_map(|value| find_dependency(decode(value).expose(), keys))
                .max();
            let secret_type = object["type"].as_str().unwrap_or_default();
            if dependency.is_some() || secret_type == ACCOUNT_TOKEN {
                found.push(CredentialObject {
                    kind,
                    name: name_object(&object),
                    dependency: dependency.map(|(_, text)| text),
                    secret_type: secret_type.to_owned(),
                    created: parse_creation(&object),
                });
            }
        };
        kube.for_each_object(path, |object| visit(object.use_for_display()))
            .await?;
    }
    Ok(found)
}

pub async fn list_signed_requests(kube: &KubeClient) -> Result<Vec<SignedRequest>, OperationError> {
    let mut found = Vec::new();
    let mut visit = |request: Json| {
        if !request["status"]["certificate"].is_null() {
            found.push(SignedRequest {
                name: name_object(&request),
                user: request["spec"]["username"].to_string(),
                created: parse_creation(&request),
            });
        }
    };
    kube.for_each_object(SIGNING_REQUESTS, |request| visit(request.use_for_display()))
        .await?;
    Ok(found)
}
