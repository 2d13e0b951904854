//! Finds files and objects that still depend on the retiring keys, and that kopsrun doesn't change.

use super::RotationGoal;
use super::context::RotateContext;
use super::phase::{KeySuccession, TrustPhase};
use super::tokens::has_token_of;
use crate::engine::{StepFailure, groups};
use crate::facts::certs::credential_file::parse_sections;
use crate::facts::certs::host_credentials::{HostCredentials, NETWORK_DIRECTORIES};
use crate::facts::certs::rotation::KeyPurpose;
use crate::facts::node::api;
use crate::facts::settings::{items, to_text};
use crate::wording::list_some;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_safe_types::secret::Secret;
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

/// Describes how a file or a value depends on a retiring key, or returns `None` if it doesn't. The
/// flag is true if it contains a certificate or token that will be rejected.
fn find_dependency(content: &[u8], changes: &[KeySuccession<'_>]) -> Option<(bool, String)> {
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

    let dependencies = changes.iter().filter_map(|change| {
        let retiring = change.retiring();
        let key = change.key.purposes.first()?.describe();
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
            .any(|section| section.trusts(retiring) && !section.trusts(change.successor()))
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
        Some((
            is_credential,
            format!(
                "{what} {}",
                key.replacen("the", if change.is_back { "the new" } else { "the old" }, 1)
            ),
        ))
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

impl RotateContext {
    /// Returns a sentence for each file of the host that depends on a retiring key or stays valid.
    /// The flag is true if the host's pod network depends on that file.
    pub(super) fn list_host_dependents(&self, host: &HostCredentials) -> Vec<(bool, String)> {
        let state = self.state();
        let changes = self.list_changes(&state);
        let mut dependents = Vec::new();

        for change in &changes {
            for leaf in change.list_outdated(
                TrustPhase::Sign,
                &host.files,
                self.identify_host(&host.remote.name),
            ) {
                dependents.extend(
                    leaf.key
                        .err()
                        .map(|why| (false, format!("{} keeps its certificate, {why}", leaf.path))),
                );
            }
            if let Some((path, _)) = host
                .find_by_flag(ComponentKind::ApiServer, "oidc-ca-file")
                .filter(|(_, file)| file.trusts(change.retiring()))
            {
                dependents.push((false, format!("--oidc-ca-file is {path}, so the identity provider needs a certificate from the CA that stays")));
            }
        }

        if let Some((path, _)) = host.find_by_flag(ComponentKind::ApiServer, "token-auth-file") {
            dependents.push((false, format!("STAYS VALID: every token in {path}")));
        }

        for (path, file) in &host.foreign {
            let dependency = find_dependency(file.found.bytes.expose(), &changes);
            dependents.extend(dependency.map(|(is_credential, text)| {
                (
                    is_credential
                        && NETWORK_DIRECTORIES
                            .iter()
                            .any(|directory| path.starts_with(directory)),
                    format!("{path} {text}"),
                )
            }));
        }
        dependents
    }

    /// Returns a note for each object that depends on a retiring key or may stay valid. The notes
    /// contain only names, never the content of an object.
    pub(super) async fn list_cluster_dependents(
        &self,
        kube: &KubeClient,
    ) -> Result<Vec<String>, StepFailure> {
        let state = self.state();
        let changes = self.list_changes(&state);
        let is_commit = self.options.goal == RotationGoal::Commit;
        let is_recent = |object: &Json| {
            is_commit
                && to_text(&object["metadata"]["creationTimestamp"])
                    .parse()
                    .is_ok_and(|made: Timestamp| made >= state.record.began)
        };

        let mut notes = Vec::new();
        let mut recent = Vec::new();
        for (kind, path) in WITH_CREDENTIALS {
            let mut visit = |object: Json| {
                let decode = |value: &str| {
                    Secret::new(STANDARD.decode(value).unwrap_or_else(|_| value.into()))
                };
                let dependency = list_values(&object)
                    .filter_map(|value| find_dependency(decode(value).expose(), &changes))
                    .max();
                notes.extend(
                    dependency
                        .map(|(_, text)| format!("the {kind} {} {text}", name_object(&object))),
                );
                if is_commit && object["type"] == "bootstrap.kubernetes.io/token" {
                    notes.push(format!("STAYS VALID, and can get a certificate for any node: the Secret {}; delete it if it may have leaked", name_object(&object)));
                }
                if object["type"] == "kubernetes.io/service-account-token" && is_recent(&object) {
                    recent.push(format!("the token Secret {}", name_object(&object)));
                }
            };
            kube.for_each_object(path, |object| visit(object.take_to_show()))
                .await?;
        }

        let mut visit = |request: Json| {
            if is_recent(&request) && !request["status"]["certificate"].is_null() {
                recent.push(format!(
                    "the certificate {} for {}",
                    name_object(&request),
                    request["spec"]["username"]
                ));
            }
        };
        kube.for_each_object(SIGNING_REQUESTS, |request| visit(request.take_to_show()))
            .await?;
        notes.extend(
            recent
                .iter()
                .map(|what| format!("issued during the rotation, so it may stay valid: {what}")),
        );

        if state.record.find_key(KeyPurpose::ServiceAccount).is_some() {
            notes.extend(self.find_stale_token_use().await);
        }
        Ok(notes)
    }

    /// Returns a note if the metrics of an API server show that pods use stale tokens.
    async fn find_stale_token_use(&self) -> Option<String> {
        let mut hosts = Vec::new();
        for host in groups::control_plane_hosts(&self.cx.site) {
            let metrics = async {
                api::connect_control_plane(&self.cx.site, &host)
                    .await
                    .ok()?
                    .metrics()
                    .await
                    .ok()
            }
            .await
            .unwrap_or_default();
            let count = metrics
                .lines()
                .find_map(|line| line.strip_prefix("serviceaccount_stale_tokens_total "));
            if count.is_some_and(|count| count != "0") {
                hosts.push(host);
            }
        }

        (!hosts.is_empty()).then(|| {
            format!(
                "some pods never read their token again, and need a restart: an audit log on {} names them under authentication.k8s.io/stale-token",
                list_some(&hosts)
            )
        })
    }
}
