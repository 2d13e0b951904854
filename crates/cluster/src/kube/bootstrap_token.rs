//! Credentials for a joining node: a kubelet certificate, or a short-lived token with which kubeadm requests one.

use super::{KubeClient, KubeError, PAUSE, ignore_missing, made_once};
use crate::pki::reissue::encode_pem;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestSpec,
};
use k8s_openapi::api::core::v1::Secret as Object;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kopsrun_safe_types::secret::Secret;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::time::{Duration, Instant};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::FromDer;

/// The signer of kubelet client certificates.
/// <https://kubernetes.io/docs/reference/access-authn-authz/certificate-signing-requests/#kubernetes-signers>
const SIGNER: &str = "kubernetes.io/kube-apiserver-client-kubelet";
/// The time that the controller manager may take to sign.
const SIGNING_LIMIT: Duration = Duration::from_secs(60);
/// The name of a token's Secret is this prefix and the token's id.
/// <https://kubernetes.io/docs/reference/access-authn-authz/bootstrap-tokens/>
const TOKEN: &str = "bootstrap-token-";
const SYSTEM: &str = "kube-system";
/// The group that kubeadm allows to join.
const JOINERS: &str = "system:bootstrappers:kubeadm:default-node-token";

/// The Secret of a bootstrap token, without the token itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BootstrapToken {
    pub name: String,
    /// It tells apart two tokens that had the same name, one after the other.
    pub uid: Option<String>,
    /// The etcd revision of the last write.
    pub revision: Option<i64>,
    /// `None` in the record of a run of an earlier release.
    pub created: Option<Timestamp>,
}

impl BootstrapToken {
    /// The type of the Secret.
    pub const TYPE: &str = "bootstrap.kubernetes.io/token";
    /// The beginning of the Secret's name.
    pub const NAME_PREFIX: &str = TOKEN;

    fn from_secret(object: Object) -> Self {
        let version = object.metadata.resource_version;
        Self {
            name: object.metadata.name.unwrap_or_default(),
            uid: object.metadata.uid,
            revision: version.and_then(|version| version.parse().ok()),
            created: object.metadata.creation_timestamp.map(|time| time.0),
        }
    }
}

impl KubeClient {
    /// Has the cluster sign a kubelet's certificate request, and returns the certificate. Both are
    /// PEM. The machine is not trusted yet, so it may ask only for its own name.
    ///
    /// # Errors
    /// The request asks for more or is invalid, an API request fails, or it is not signed within a minute.
    pub async fn sign_kubelet(&self, node: &str, request: &str) -> Result<String, KubeError> {
        let request = asks_only_for(node, request).map_err(KubeError::Refused)?;

        let api: Api<CertificateSigningRequest> = Api::all(self.client.clone());
        let name = format!("kopsrun-{node}-{}", letters(6));
        let object = CertificateSigningRequest {
            metadata: object_meta(&name),
            spec: CertificateSigningRequestSpec {
                request: ByteString(request.into_bytes()),
                signer_name: SIGNER.to_owned(),
                usages: Some(
                    ["digital signature", "key encipherment", "client auth"]
                        .map(str::to_owned)
                        .to_vec(),
                ),
                ..CertificateSigningRequestSpec::default()
            },
            status: None,
        };
        let what = format!("request a certificate for {node}");
        let params = PostParams::default();
        made_once(self.call(&what, || api.create(&params, &object)).await)?;

        let approved = Patch::Merge(json!({ "status": { "conditions": [{
            "type": "Approved", "status": "True", "reason": "kopsrun",
            "message": "approved by kopsrun, which provisions this node",
        }] } }));
        let what = format!("approve the certificate for {node}");
        let params = PatchParams::default();
        self.call(&what, || api.patch_approval(&name, &params, &approved))
            .await?;

        let begin = Instant::now();
        loop {
            let request = self.call(&what, || api.get(&name)).await?;
            let signed = request.status.and_then(|status| status.certificate);
            if let Some(certificate) = signed {
                return Ok(String::from_utf8_lossy(&certificate.0).into_owned());
            }
            if begin.elapsed() > SIGNING_LIMIT {
                return Err(KubeError::Timeout {
                    what: format!(
                        "get the certificate for {node} (the controller manager signs it)"
                    ),
                    limit: SIGNING_LIMIT,
                });
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Creates a token with which kubeadm joins this node, valid for `time`. It replaces the token
    /// of an earlier attempt.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn create_bootstrap_token(
        &self,
        node: &str,
        time: SignedDuration,
    ) -> Result<Secret<String>, KubeError> {
        self.revoke_bootstrap_token(node).await?;

        let id = token_id(node);
        let secret = letters(16);
        let api: Api<Object> = Api::namespaced(self.client.clone(), SYSTEM);
        let until = (Timestamp::now() + time).strftime("%FT%TZ").to_string();
        let texts = [
            ("token-id", id.as_str()),
            ("token-secret", secret.as_str()),
            ("expiration", until.as_str()),
            ("description", "created by kopsrun to join a node"),
            ("usage-bootstrap-authentication", "true"),
            ("auth-extra-groups", JOINERS),
        ];
        let object = Object {
            metadata: object_meta(&format!("{TOKEN}{id}")),
            type_: Some(BootstrapToken::TYPE.to_owned()),
            string_data: Some(texts.map(|(k, v)| (k.to_owned(), v.to_owned())).into()),
            ..Object::default()
        };

        let params = PostParams::default();
        let creation = self.call("create a bootstrap token", || api.create(&params, &object));
        made_once(creation.await)?;
        Ok(Secret::new(format!("{id}.{secret}")))
    }

    /// Deletes the bootstrap token of this node.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. A missing token is no error.
    pub async fn revoke_bootstrap_token(&self, node: &str) -> Result<(), KubeError> {
        let api: Api<Object> = Api::namespaced(self.client.clone(), SYSTEM);
        let name = format!("{TOKEN}{}", token_id(node));
        let params = DeleteParams::default();
        let deleted = self.call("delete the bootstrap token", || api.delete(&name, &params));
        ignore_missing(deleted.await)
    }

    /// Lists the bootstrap tokens. Only those in `kube-system` are valid.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn list_bootstrap_tokens(&self) -> Result<Vec<BootstrapToken>, KubeError> {
        let api: Api<Object> = Api::namespaced(self.client.clone(), SYSTEM);
        let params = ListParams::default().fields(&format!("type={}", BootstrapToken::TYPE));
        let listed = self.call("list the bootstrap tokens", || api.list(&params));
        let secrets = listed.await?.items.into_iter();
        Ok(secrets.map(BootstrapToken::from_secret).collect())
    }

    /// Deletes this token, but never a later one with its name.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request. A missing token is no error.
    pub async fn delete_bootstrap_token(&self, token: &BootstrapToken) -> Result<(), KubeError> {
        let api: Api<Object> = Api::namespaced(self.client.clone(), SYSTEM);
        let params = DeleteParams::default().preconditions(Preconditions {
            uid: token.uid.clone(),
            resource_version: None,
        });
        let name = &token.name;
        let deleted = self.call("delete the bootstrap token", || api.delete(name, &params));
        ignore_missing(deleted.await)
    }
}

/// Checks that a request (PEM) is for this node's kubelet, and is signed with its key. Returns the checked block, encoded again: in a text
/// with several blocks, the cluster might read another one.
fn asks_only_for(node: &str, request: &str) -> Result<String, String> {
    let wrong = |why: &str| format!("refusing to sign the certificate request of {node}: {why}");
    let (_, pem) = parse_x509_pem(request.as_bytes()).map_err(|_| wrong("it isn't PEM"))?;
    let (rest, request) = X509CertificationRequest::from_der(&pem.contents)
        .map_err(|_| wrong("it can't be parsed"))?;

    let info = &request.certification_request_info;
    let subject: Vec<(String, &str)> = info
        .subject
        .iter_attributes()
        .map(|part| {
            (
                part.attr_type().to_id_string(),
                part.as_str().unwrap_or_default(),
            )
        })
        .collect();

    let name = format!("system:node:{node}");
    let expected = [
        ("2.5.4.10".to_owned(), "system:nodes"),
        ("2.5.4.3".to_owned(), name.as_str()),
    ];
    if !rest.is_empty() || subject != expected {
        return Err(wrong(&format!(
            "it has the unexpected subject '{}'",
            info.subject
        )));
    }

    if request
        .requested_extensions()
        .is_some_and(|mut all| all.next().is_some())
    {
        return Err(wrong("it requests X.509 extensions"));
    }
    request
        .verify_signature()
        .map_err(|_| wrong("its signature is invalid"))?;

    Ok(encode_pem("CERTIFICATE REQUEST", &pem.contents))
}

/// Returns the public half of a token. It is derived from the node's name, so that a run finds the
/// token of an earlier run that was killed.
fn token_id(node: &str) -> String {
    hex::encode(&Sha256::digest(node)[..3])
}

fn object_meta(name: &str) -> ObjectMeta {
    ObjectMeta {
        name: Some(name.to_owned()),
        ..ObjectMeta::default()
    }
}

/// Returns `count` random lowercase letters and digits.
fn letters(count: usize) -> String {
    const ALL: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";
    let mut random = rand::rng();
    let letters = (0..count).map(|_| char::from(ALL[random.random_range(0..ALL.len())]));
    letters.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair};

    fn request(organisation: &str, name: &str, names: &[&str]) -> String {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("names");
        params.distinguished_name = rcgen::DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::OrganizationName, organisation);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let request = params.serialize_request(&key).expect("a request");
        request.pem().expect("PEM")
    }

    /// Proves docs/security.md: "A host gets a certificate only for its own name".
    #[test]
    fn request_for_another_subject_is_refused() {
        let own = request("system:nodes", "system:node:node4", &[]);
        assert_eq!(asks_only_for("node4", &own).expect("its own"), own);

        // Go's PEM decoder skips a block whose END line has another label.
        let two = own.replace("END CERTIFICATE REQUEST", "END X")
            + &request("system:nodes", "system:node:node1", &[]);
        assert_eq!(asks_only_for("node4", &two).expect("the first"), own);

        for (bad, why) in [
            (request("system:nodes", "system:node:node1", &[]), "node1"),
            (
                request("system:masters", "system:node:node4", &[]),
                "system:masters",
            ),
            (
                request("system:nodes", "system:node:node4", &["kubernetes"]),
                "X.509 extensions",
            ),
            ("nonsense".to_owned(), "PEM"),
        ] {
            let error = asks_only_for("node4", &bad).expect_err("refused");
            assert!(error.contains(why), "{error}");
        }
    }
}
