//! The encryption configuration of a drill's API server. It is written anew from the parts that are known, because a host wrote the
//! original and the API server may run on the controller.
//!
//! The format: <https://kubernetes.io/docs/reference/config-api/apiserver-config.v1/#apiserver-config-k8s-io-v1-EncryptionConfiguration>.

use crate::facts::settings::parse_document;
use kopsrun_safe_types::secret::Secret;
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Deserialize)]
struct EncryptionConfiguration {
    resources: Vec<EncryptedResources>,
}

#[derive(Serialize, Deserialize)]
struct EncryptedResources {
    resources: Vec<String>,
    providers: Vec<EncryptionProvider>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum EncryptionProvider {
    Identity(Option<NoSettings>),
    Aescbc { keys: Vec<ProviderSecret> },
    Aesgcm { keys: Vec<ProviderSecret> },
    Secretbox { keys: Vec<ProviderSecret> },
    Kms(NoSettings),
}

#[derive(Serialize, Deserialize)]
struct NoSettings {}

#[derive(Serialize, Deserialize)]
struct ProviderSecret {
    name: String,
    secret: String,
}

/// From YAML or JSON to JSON. The error says why the drill can't use it, and quotes nothing of it.
pub(super) fn rewrite(original: &[u8]) -> Result<Secret<Vec<u8>>, String> {
    let EncryptionConfiguration { resources } = parse_document(original)
        .and_then(|document| serde_json::from_value(document).ok())
        .ok_or("the encryption configuration can't be parsed, or names an unknown provider")?;
    let mut providers = resources.iter().flat_map(|one| &one.providers);
    if providers.any(|provider| matches!(provider, EncryptionProvider::Kms(_))) {
        let why = "the encryption configuration names a KMS plugin, and a drill never calls the cluster's KMS";
        return Err(why.to_owned());
    }
    let config = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": resources,
    });
    Ok(Secret::new(config.to_string().into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::rewrite;

    fn with_providers(providers: &str) -> Result<String, String> {
        let text = format!(
            "kind: EncryptionConfig\nresources:\n- resources: [secrets]\n  providers: {providers}\n"
        );
        rewrite(text.as_bytes()).map(|json| String::from_utf8_lossy(json.expose()).into_owned())
    }

    #[test]
    fn a_kms_provider_is_recognised() {
        for providers in ["\n  - kms:\n      name: vault", r#"[{"kms" : {}}]"#] {
            let why = with_providers(providers).expect_err("refused");
            assert!(why.contains("names a KMS plugin"), "{why}");
        }
        assert!(
            with_providers("\n  # - kms:\n  - aescbc:\n      keys: [{name: k, secret: akms}]")
                .is_ok()
        );
    }

    #[test]
    fn no_spelling_brings_a_socket_to_the_api_server() {
        for providers in [
            "[{kms: {endpoint: 'unix:///x'}}]",
            r#"[{"\u006bms": {endpoint: "unix:///x"}}]"#,
            "[{KMS: {endpoint: 'unix:///x'}}]",
            "[{? kms\n    : {endpoint: 'unix:///x'}}]",
            "[{identity: {}, kms: {endpoint: 'unix:///x'}}]",
        ] {
            assert!(with_providers(providers).is_err(), "{providers}");
        }
        let kept = with_providers(
            "[{aescbc: {keys: [{name: k, secret: akms}], kms: x}}, {identity: {x: y}}]",
        );
        let providers = r#"[{"aescbc":{"keys":[{"name":"k","secret":"akms"}]}},{"identity":{}}]"#;
        assert!(kept.expect("known").contains(providers));
    }
}
