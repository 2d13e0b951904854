//! Reads the admin kubeconfig of a control-plane host. That file is untrusted: a kubeconfig can make a client run programs, read the
//! controller's files or connect elsewhere. So only keys, certificates and the port are taken, and a new kubeconfig is written.

use super::{NAME, PORT};
use crate::RemoteHostError;
use crate::host_access::HostAccess;
use crate::machine::layout::ADMIN_KUBECONFIG;
use base64::{Engine, engine::general_purpose::STANDARD};
use kopsrun_language::yaml::{self, YamlNode};
use kopsrun_safe_types::secret::Secret;
use std::path::Path;
use std::sync::Arc;

/// The paths of the admin kubeconfig with kubeadm, kubespray, k3s and RKE2.
const PLACES: [&str; 3] = [
    ADMIN_KUBECONFIG,
    "/etc/rancher/k3s/k3s.yaml",
    "/etc/rancher/rke2/rke2.yaml",
];

/// The keys that a cluster entry may have. kopsrun sets the TLS server name itself.
const OF_CLUSTER: [&str; 4] = [
    AUTHORITIES,
    "server",
    "tls-server-name",
    // Extensions are data of other programs, and clients ignore them.
    "extensions",
];
const OF_USER: [&str; 2] = [CERTIFICATE, KEY];
const AUTHORITIES: &str = "certificate-authority-data";
const CERTIFICATE: &str = "client-certificate-data";
const KEY: &str = "client-key-data";

/// The admin credentials for a cluster's API servers. The texts are PEM in base64, as in a kubeconfig.
pub struct AdminCredentials {
    /// The port of the kubeconfig's server, which may be a load balancer.
    pub(super) port: u16,
    authorities: Secret<String>,
    certificate: Secret<String>,
    key: Secret<String>,
}

impl AdminCredentials {
    /// Reads the credentials from the host's admin kubeconfig.
    pub(super) async fn read_from_host(
        host_access: &dyn HostAccess,
    ) -> Result<Self, RemoteHostError> {
        for path in PLACES {
            if let Some(content) = host_access.read(path).await? {
                let text = String::from_utf8_lossy(content.expose());
                return Self::read(&text)
                    .map_err(|why| RemoteHostError::new(format!("{path}: {why}")));
            }
        }
        Err(RemoteHostError::new("no admin kubeconfig found"))
    }

    fn read(text: &str) -> Result<Self, String> {
        let documents = yaml::parse(text, &Arc::from(Path::new("kubeconfig")));
        let documents = documents.map_err(|_| "not valid YAML")?;
        let config = documents.first().ok_or("the file is empty")?;

        let context = entry(config, "contexts", config.get("current-context"), "context")?;
        let cluster = entry(config, "clusters", context.get("cluster"), "cluster")?;
        let user = entry(config, "users", context.get("user"), "user")?;
        refuse_unknown_keys(cluster, &OF_CLUSTER)?;
        refuse_unknown_keys(user, &OF_USER)?;

        let server = cluster.get("server").and_then(YamlNode::as_str);
        let port = server.and_then(|url| url.trim_end_matches('/').rsplit(':').next());
        Ok(Self {
            port: port.and_then(|port| port.parse().ok()).unwrap_or(PORT),
            authorities: pem(cluster, AUTHORITIES)?,
            certificate: pem(user, CERTIFICATE)?,
            key: pem(user, KEY)?,
        })
    }

    /// Returns a kubeconfig for the URL `server`. The server's certificate is checked against a name that all API servers have.
    pub fn kubeconfig(&self, server: &str) -> Secret<String> {
        // A JSON string is valid YAML.
        let server = serde_json::Value::from(server);
        let authorities = self.authorities.expose();
        let certificate = self.certificate.expose();
        let key = self.key.expose();

        Secret::new(format!(
            "apiVersion: v1
kind: Config
clusters:
- name: cluster
  cluster:
    server: {server}
    tls-server-name: {NAME}
    {AUTHORITIES}: {authorities}
users:
- name: administrator
  user:
    {CERTIFICATE}: {certificate}
    {KEY}: {key}
contexts:
- name: administrator@cluster
  context:
    cluster: cluster
    user: administrator
current-context: administrator@cluster
"
        ))
    }
}

/// Finds the entry named `name` in the kubeconfig's list `list`, and returns its field `kind`.
fn entry<'a>(
    config: &'a YamlNode,
    list: &str,
    name: Option<&YamlNode>,
    kind: &str,
) -> Result<&'a YamlNode, String> {
    let name = name.and_then(YamlNode::as_str);
    let mut entries = config
        .get(list)
        .and_then(YamlNode::as_seq)
        .into_iter()
        .flatten();
    entries
        .find(|entry| name.is_some() && entry.get("name").and_then(YamlNode::as_str) == name)
        .and_then(|entry| entry.get(kind))
        .ok_or_else(|| format!("the current {kind} is not defined"))
}

fn refuse_unknown_keys(entry: &YamlNode, known: &[&str]) -> Result<(), String> {
    let mut names = entry.as_map().into_iter().flatten();
    match names.find(|(name, _)| !name.as_str().is_some_and(|name| known.contains(&name))) {
        Some((name, _)) => Err(format!(
            "{:?} is not allowed in a kubeconfig read from a host; pass a kubeconfig on the controller with --kubeconfig",
            name.as_str().unwrap_or("a non-string key")
        )),
        None => Ok(()),
    }
}

/// Returns the value of `key` without whitespace, after checking that it is base64-encoded PEM.
fn pem(entry: &YamlNode, key: &str) -> Result<Secret<String>, String> {
    let text = entry.get(key).and_then(YamlNode::as_str);
    let text = text.ok_or_else(|| format!("{key} is missing"))?;
    let text: String = text.split_whitespace().collect();
    match STANDARD.decode(&text).map(Secret::new) {
        Ok(pem) if pem.expose().starts_with(b"-----BEGIN ") => Ok(Secret::new(text)),
        _ => Err(format!("{key} is not base64-encoded PEM")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a kubeconfig as kubeadm writes it, with extra lines in the cluster and user entries.
    fn written(cluster: &str, user: &str) -> String {
        let pem = STANDARD.encode("-----BEGIN X-----\n");
        format!(
            "apiVersion: v1\nkind: Config\npreferences: {{}}\ncurrent-context: a@b\n\
             clusters:\n- name: b\n  cluster:\n    {AUTHORITIES}: {pem}\n    server: https://10.0.0.1:7443\n{cluster}\
             contexts:\n- name: a@b\n  context: {{cluster: b, user: a}}\n\
             users:\n- name: a\n  user:\n    {CERTIFICATE}: {pem}\n    {KEY}: {pem}\n{user}"
        )
    }

    fn refused(text: &str) -> String {
        AdminCredentials::read(text).err().expect("a refusal")
    }

    #[test]
    fn generated_kubeconfig_keeps_the_credentials() {
        let theirs = AdminCredentials::read(&written("", "")).expect("a kubeconfig");
        assert_eq!(theirs.port, 7443);
        let ours = theirs.kubeconfig("https://127.0.0.1:7000");
        let again = AdminCredentials::read(ours.expose()).expect("ours can be read");
        assert_eq!(again.port, 7000);
        assert_eq!(again.key.expose(), theirs.key.expose());
    }

    #[test]
    fn kubeconfig_with_other_keys_is_refused() {
        for line in [
            "exec: {command: sh}",
            "auth-provider: {name: gcp}",
            "tokenFile: /etc/shadow",
            "client-key: /root/.ssh/id_ed25519",
            "token: abc",
        ] {
            let message = refused(&written("", &format!("    {line}\n")));
            assert!(
                message.contains(line.split(':').next().expect("a key")),
                "{message}"
            );
        }
        for line in [
            "proxy-url: http://elsewhere",
            "insecure-skip-tls-verify: true",
        ] {
            refused(&written(&format!("    {line}\n"), ""));
        }
    }

    #[test]
    fn missing_or_malformed_field_is_named() {
        for text in ["", "a: [", "users: 1", "current-context: none"] {
            refused(text);
        }
        let strange = written("", "").replace(&STANDARD.encode("-----BEGIN X-----\n"), "x\\n- y");
        assert!(refused(&strange).contains(AUTHORITIES));
    }
}
