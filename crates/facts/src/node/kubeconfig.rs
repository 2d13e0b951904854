//! Reads and builds the files that give a machine access to the cluster: the kubelet's kubeconfig,
//! and the files with which `kubeadm join` starts. Pure.

use crate::urls::host_and_port;
use base64::Engine as _;
use sha2::{Digest, Sha256};

/// The path of the client certificate that a kubelet renews by itself.
pub const CERTIFICATE: &str = "/var/lib/kubelet/pki/kubelet-client-current.pem";

/// The cluster entry of a kubeconfig.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubeconfigCluster {
    pub server: String,
    /// The CA certificate, as base64-encoded PEM.
    pub authority: String,
}

impl KubeconfigCluster {
    /// Reads the first cluster of a kubeconfig, or returns `None` if its server or CA is missing.
    /// `read` returns the content of a file that the kubeconfig names.
    pub fn read(kubeconfig: &str, read: impl Fn(&str) -> Option<Vec<u8>>) -> Option<Self> {
        let value = |key: &str| value(kubeconfig, key);
        let authority = value("certificate-authority-data").or_else(|| {
            let file = read(&value("certificate-authority")?)?;
            Some(base64::engine::general_purpose::STANDARD.encode(file))
        });
        Some(Self {
            server: value("server")?,
            authority: authority?,
        })
    }

    /// Returns a kubeconfig for this cluster and `user`. `credentials` are lines of YAML.
    pub fn kubeconfig(&self, user: &str, credentials: &[String]) -> String {
        let credentials: String = credentials
            .iter()
            .map(|line| format!("    {line}\n"))
            .collect();
        format!(
            "apiVersion: v1\nkind: Config\nclusters:\n- name: kubernetes\n  cluster:\n    certificate-authority-data: {}\n    \
             server: {}\ncontexts:\n- name: {user}@kubernetes\n  context:\n    cluster: kubernetes\n    user: {user}\n\
             current-context: {user}@kubernetes\nusers:\n- name: {user}\n  user:\n{credentials}",
            self.authority, self.server
        )
    }
}

/// Chooses the kubeconfig for a worker that is set up like a peer.
///
/// This is normally `adopted`: the peer's kubeconfig with the worker's names and addresses. But a
/// control-plane peer may name itself as the API server, and `adopted` then points at `own`, the
/// worker's address. A worker has no API server, so it gets `of_peer` in that case.
pub fn of_worker<'a>(of_peer: &'a str, adopted: &'a str, own: &str) -> &'a str {
    let server = value(adopted, "server").and_then(|url| host_and_port(&url));
    if server.is_some_and(|(host, _)| host == own) {
        of_peer
    } else {
        adopted
    }
}

/// Returns whether the text has only characters of a URL, a path or base64, so that it has no
/// special meaning to YAML or sed wherever it is put.
pub fn is_plain(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || "+/=:.-_@%[]".contains(c))
}

/// Returns the first value of `key` in a kubeconfig, or `None` if it is missing or not
/// [`is_plain`].
pub fn value(kubeconfig: &str, key: &str) -> Option<String> {
    let lines = kubeconfig.lines();
    let mut lines = lines.map(|line| line.trim_start_matches([' ', '-']));
    let value = lines.find_map(|line| line.strip_prefix(key)?.strip_prefix(':'))?;
    Some(value.trim().trim_matches(['"', '\'']).to_owned()).filter(|value| is_plain(value))
}

/// Returns the text that stands for a CA in a recording. An empty text stays empty.
pub(crate) fn digest_authority(authority: &str) -> String {
    if authority.is_empty() {
        return String::new();
    }
    hex::encode(Sha256::digest(authority))
}

/// Returns the minor version, such as 34 for `v1.34.3`. An unreadable version counts as the newest.
pub fn minor_version(version: &str) -> u32 {
    version
        .split('.')
        .nth(1)
        .and_then(|minor| minor.parse().ok())
        .unwrap_or(u32::MAX)
}

/// Returns a JoinConfiguration in the newest API version that the kubeadm of the version `kubelet`
/// reads. Each API version is supported by some releases only.
/// <https://kubernetes.io/docs/reference/config-api/kubeadm-config.v1beta4/>
pub fn join_configuration(
    kubelet: &str,
    node: &str,
    address: &str,
    socket: Option<&str>,
    access: &str,
) -> String {
    let mapping = format!("    node-ip: \"{address}\"");
    let (form, arguments) = match minor_version(kubelet) {
        ..22 => ("v1beta2", mapping),
        22..31 => ("v1beta3", mapping),
        _ => (
            "v1beta4",
            format!("  - {{name: node-ip, value: \"{address}\"}}"),
        ),
    };
    let socket = socket.map_or_else(String::new, |path| format!("  criSocket: {path}\n"));
    format!(
        "apiVersion: kubeadm.k8s.io/{form}\nkind: JoinConfiguration\ndiscovery:\n  file:\n    kubeConfigPath: {access}\n\
         nodeRegistration:\n  name: {node}\n{socket}  kubeletExtraArgs:\n{arguments}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_kubelet_gets_in_where_its_peers_do() {
        let text = "clusters:\n- cluster:\n    certificate-authority-data: QUJD\n    server: https://10.0.0.1:6443\n  name: a\n";
        let cluster = KubeconfigCluster::read(text, |_| None).expect("a cluster");
        let new_kubeconfig = cluster.kubeconfig("kubelet", &["token: a.b".to_owned()]);
        assert_eq!(
            KubeconfigCluster::read(&new_kubeconfig, |_| None).as_ref(),
            Some(&cluster)
        );
        assert!(new_kubeconfig.ends_with("  user:\n    token: a.b\n"));
        let named = text.replace(
            "certificate-authority-data: QUJD",
            "certificate-authority: /ca.crt",
        );
        let read = |path: &str| (path == "/ca.crt").then(|| b"ABC".to_vec());
        assert_eq!(KubeconfigCluster::read(&named, read), Some(cluster));
        assert_eq!(KubeconfigCluster::read("clusters: []", |_| None), None);
    }

    #[test]
    fn a_worker_never_asks_itself_for_the_api() {
        let at = |address: &str| format!("    server: https://{address}:6443\n");
        let peer = at("10.0.0.1");
        let own = at("10.0.0.4");
        assert_eq!(of_worker(&peer, &own, "10.0.0.4"), peer);
        let local = at("127.0.0.1");
        assert_eq!(of_worker(&local, &local, "10.0.0.4"), local);
    }

    #[test]
    fn each_kubeadm_gets_the_form_that_it_reads() {
        let form = |version| join_configuration(version, "a", "10.0.0.1", None, "/x");
        assert!(form("v1.20.2").contains("v1beta2"));
        assert!(form("v1.22.0").contains("v1beta3") && form("v1.30.9").contains("v1beta3"));
        assert!(form("v1.31.0").contains("v1beta4") && form("v1.34.2").contains("v1beta4"));
    }

    #[test]
    fn a_peers_server_is_no_program() {
        assert_eq!(value("server: https://x|;e reboot #", "server"), None);
        assert!(!is_plain("unix:///x\npatches: {}") && is_plain("https://[fd00::1]:6443"));
    }
}
