//! An etcd member's settings on its own host: its name, URLs and certificate paths.

use super::etcd_instance::EtcdInstances;
use crate::host_access::HostAccess;
use crate::machine::layout::{KUBEADM_ETCD_PKI, KUBESPRAY_ETCD_PKI};
use kopsrun_safe_types::secret::Secret;
use std::collections::BTreeMap;
use std::io;

pub use crate::machine::layout::MANIFESTS_ASIDE;

/// Returns the host name or address in a member's URL: `::1` for `https://[::1]:2380`.
pub fn host_of(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let rest = rest.trim_end_matches('/');
    let host = rest.rsplit_once(':').map_or(rest, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// etcd's settings on one host, from flags, variables or a file. The keys are the `ETCD_…` names
/// without the prefix. Paths are as the host sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EtcdSettings {
    /// The path of the file that holds most of the settings.
    pub file: String,
    pub values: BTreeMap<String, String>,
}

impl EtcdSettings {
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values
            .get(name)
            .map(String::as_str)
            .filter(|v| !v.is_empty())
    }

    pub fn name(&self) -> Option<&str> {
        self.get("NAME")
    }

    pub fn data_dir(&self) -> Option<&str> {
        self.get("DATA_DIR")
    }

    /// Returns the directory of the write-ahead log, or `None` if it is in the data directory.
    pub fn wal_dir(&self) -> Option<&str> {
        self.get("WAL_DIR")
    }

    /// Reads a boolean setting as Go does.
    pub fn is_on(&self, name: &str) -> bool {
        matches!(
            self.get(name),
            Some("1" | "t" | "T" | "true" | "True" | "TRUE")
        )
    }

    pub fn client_urls(&self) -> Vec<String> {
        self.list("ADVERTISE_CLIENT_URLS")
    }

    pub fn peer_urls(&self) -> Vec<String> {
        self.list("INITIAL_ADVERTISE_PEER_URLS")
    }

    /// Returns the certificate file and the URLs of the client port and of the peer port. A port
    /// without a file is left out: it has no TLS, or a certificate that etcd generated (auto-tls).
    pub fn served_certificates(&self) -> impl Iterator<Item = (&str, Vec<String>)> {
        [
            ("CERT_FILE", self.client_urls()),
            ("PEER_CERT_FILE", self.peer_urls()),
        ]
        .into_iter()
        .filter_map(|(name, urls)| Some((self.get(name)?, urls)))
    }

    fn list(&self, name: &str) -> Vec<String> {
        self.get(name)
            .map(|urls| urls.split(',').map(|u| u.trim().to_owned()).collect())
            .unwrap_or_default()
    }

    /// Returns the `name=url` pairs of the initial cluster, from the time this host was set up.
    pub fn initial_cluster(&self) -> Vec<(String, String)> {
        self.list("INITIAL_CLUSTER")
            .iter()
            .filter_map(|pair| pair.split_once('='))
            .map(|(name, url)| (name.to_owned(), url.to_owned()))
            .collect()
    }
}

/// Reads the settings of the host's etcd member. Returns `None` if no etcd was ever set up there.
///
/// # Errors
/// The host can't be read, or an etcd runs there whose settings can't be found.
pub async fn settings(host_access: &dyn HostAccess) -> io::Result<Option<EtcdSettings>> {
    let instances = EtcdInstances::read(host_access).await?;
    Ok(instances.into_member()?.map(|member| member.settings))
}

/// The CA, certificate and key of an etcd client. They are kept only in memory.
#[derive(Debug, Clone)]
pub struct EtcdCredentials {
    pub ca: Secret<Vec<u8>>,
    pub certificate: Secret<Vec<u8>>,
    pub key: Secret<Vec<u8>>,
}

/// Reads the first complete set of CA, client certificate and key on a host. Returns `None` if
/// there is no complete set.
///
/// The administrator's certificate comes first (kubespray), then kubeadm's health check client,
/// then the member's own. etcd accepts that from clients too, if it allows client authentication.
///
/// # Errors
/// A file exists but can't be read, or the host is unreachable.
pub async fn credentials(
    host_access: &dyn HostAccess,
    settings: &EtcdSettings,
) -> io::Result<Option<EtcdCredentials>> {
    for [ca, certificate, key] in candidates(host_access.host(), settings) {
        let read = |path| host_access.read(path);
        let (Some(ca), Some(certificate), Some(key)) =
            tokio::try_join!(read(&ca), read(&certificate), read(&key))?
        else {
            continue;
        };
        return Ok(Some(EtcdCredentials {
            ca,
            certificate,
            key,
        }));
    }
    Ok(None)
}

/// Lists the paths of CA, certificate and key to try, in order of preference.
fn candidates(host: &str, settings: &EtcdSettings) -> Vec<[String; 3]> {
    let kubespray = KUBESPRAY_ETCD_PKI;
    let kubeadm = KUBEADM_ETCD_PKI;
    let pair = |stem: String| {
        [
            format!("{kubespray}/ca.pem"),
            format!("{stem}.pem"),
            format!("{stem}-key.pem"),
        ]
    };

    let mut found = vec![
        pair(format!("{kubespray}/admin-{host}")),
        [
            format!("{kubeadm}/ca.crt"),
            format!("{kubeadm}/healthcheck-client.crt"),
            format!("{kubeadm}/healthcheck-client.key"),
        ],
    ];
    if let (Some(ca), Some(certificate), Some(key)) = (
        settings.get("TRUSTED_CA_FILE"),
        settings.get("CERT_FILE"),
        settings.get("KEY_FILE"),
    ) {
        found.push([ca.to_owned(), certificate.to_owned(), key.to_owned()]);
    }
    found.push(pair(format!("{kubespray}/member-{host}")));
    found
}
