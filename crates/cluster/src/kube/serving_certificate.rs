//! Approves the serving certificates of kubelets. Kubernetes never approves them by itself, because
//! it can't know a node's addresses.
//! <https://kubernetes.io/docs/reference/access-authn-authz/kubelet-tls-bootstrapping/#client-and-serving-certificates>

use super::{KubeClient, KubeError};
use crate::pki::reissue::encode_pem;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::api::{Api, ListParams, Patch, PatchParams};
use serde_json::json;
use std::net::IpAddr;
use x509_parser::prelude::{
    FromDer, GeneralName, ParsedExtension, X509CertificationRequest, parse_x509_pem,
};

impl KubeClient {
    /// Approves the pending requests of this node's kubelet that name only `known` names and addresses.
    ///
    /// # Errors
    /// An API request fails, or a certificate request asks for more ([`KubeError::Refused`]). In that case the others are still approved.
    pub async fn approve_serving_certificate(
        &self,
        node: &str,
        known: &[String],
    ) -> Result<(), KubeError> {
        let api: Api<CertificateSigningRequest> = Api::all(self.client.clone());
        let serving = ListParams::default().fields("spec.signerName=kubernetes.io/kubelet-serving");
        let what = format!("approve the serving certificate of {node}");
        let user = format!("system:node:{node}");

        let mut result = Ok(());
        for request in self.call(&what, || api.list(&serving)).await? {
            if request.spec.username.as_ref() != Some(&user)
                || request
                    .status
                    .is_some_and(|status| status.conditions.is_some())
            {
                continue;
            }

            let name = request.metadata.name.unwrap_or_default();
            if let Some(why) = why_refused(&request.spec.request.0, node, &user, known) {
                let why = format!("the certificate request {name} {why}");
                result = Err(KubeError::Refused(why));
                continue;
            }

            let approved = Patch::Merge(json!({
                "metadata": { "resourceVersion": request.metadata.resource_version },
                "status": { "conditions": [{ "type": "Approved", "status": "True", "reason": "kopsrun" }] },
            }));
            let params = PatchParams::default();
            self.call(&what, || api.patch_approval(&name, &params, &approved))
                .await?;
        }
        result
    }
}

/// Returns why the request must not be approved, or `None` if it asks only for `known` names.
fn why_refused(request: &[u8], node: &str, user: &str, known: &[String]) -> Option<String> {
    let Some(asked) = names(request, user) else {
        return Some("is not a standard serving certificate request for this kubelet".to_owned());
    };
    let other = asked.iter().find(|name| !known.contains(name))?;
    Some(format!(
        "asks for {other}, which is not a name or address of {node} in the inventory"
    ))
}

/// Returns the names and addresses that a request of this user asks for. Returns `None` if it is no
/// standard serving request of that user, or if the cluster might parse it differently.
fn names(text: &[u8], user: &str) -> Option<Vec<String>> {
    let (_, pem) = parse_x509_pem(text).ok()?;
    let (_, request) = X509CertificationRequest::from_der(&pem.contents).ok()?;
    let info = &request.certification_request_info;
    let is_plain = encode_pem("CERTIFICATE REQUEST", &pem.contents).as_bytes() == text
        && info.attributes().len() == 1
        && info
            .subject
            .iter_common_name()
            .map(|name| name.as_str().ok())
            .eq([Some(user)]);
    if !is_plain {
        return None;
    }

    let extensions: Vec<_> = request.requested_extensions()?.collect();
    let [ParsedExtension::SubjectAlternativeName(asked)] = extensions[..] else {
        return None;
    };
    let name = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(bytes)
            .map(IpAddr::from)
            .or(<[u8; 16]>::try_from(bytes).map(IpAddr::from))
            .ok()
            .map(|address| address.to_string()),
        _ => None,
    };
    asked.general_names.iter().map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serving_request_with_unknown_or_hidden_names_is_refused() {
        let asked = ["node7", "10.0.0.7", "kubernetes"]
            .map(str::to_owned)
            .to_vec();
        let mut params = rcgen::CertificateParams::new(asked.clone()).expect("names");
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "system:node:node7");
        let request = params
            .serialize_request(&rcgen::KeyPair::generate().expect("a key"))
            .expect("a request");
        let text = encode_pem("CERTIFICATE REQUEST", request.der());

        let why = |known| why_refused(text.as_bytes(), "node7", "system:node:node7", known);
        assert_eq!(why(&asked), None);
        assert!(why(&asked[..2]).is_some_and(|why| why.starts_with("asks for kubernetes")));
        assert_eq!(names(text.as_bytes(), "system:node:node7"), Some(asked));
        assert_eq!(names(text.as_bytes(), "system:node:node8"), None);
        assert_eq!(names(text.repeat(2).as_bytes(), "system:node:node7"), None);
    }
}
