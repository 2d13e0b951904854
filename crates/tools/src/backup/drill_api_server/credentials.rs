//! A CA and a certificate for one drill. The cluster's own CA would admit the cluster's users, and
//! may have expired in an old set.

use super::etcd_directory::EtcdDirectory;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::future::BoxFuture;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_connection::HostTunnel;
use kopsrun_safe_types::secret::Secret;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::json;
use std::io;

/// Credentials in PEM format. The API server and its only client present the same certificate.
pub(super) struct DrillCredentials {
    pub(super) ca: String,
    pub(super) certificate: String,
    pub(super) key: Secret<String>,
}

impl DrillCredentials {
    pub(super) fn generate() -> Result<Self, rcgen::Error> {
        let mut ca = CertificateParams::new(Vec::new())?;
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name
            .push(DnType::CommonName, "kopsrun-drill-ca");
        let ca_key = KeyPair::generate()?;
        let ca_pem = ca.self_signed(&ca_key)?.pem();

        // `KubeClient` verifies every API server's certificate against this name.
        let mut leaf = CertificateParams::new(["kubernetes".to_owned()])?;
        leaf.distinguished_name
            .push(DnType::CommonName, "kopsrun-drill");
        let key = KeyPair::generate()?;
        Ok(Self {
            ca: ca_pem,
            certificate: leaf.signed_by(&key, &Issuer::new(ca, ca_key))?.pem(),
            key: Secret::new(key.serialize_pem()),
        })
    }

    pub(super) fn access(&self, directory: &EtcdDirectory, port: u16) -> DrillHostAccess {
        let kubeconfig = json!({
            "current-context": "drill",
            "contexts": [{ "name": "drill", "context": { "cluster": "drill", "user": "drill" } }],
            "clusters": [{ "name": "drill", "cluster": {
                "server": format!("https://127.0.0.1:{port}"),
                "certificate-authority-data": STANDARD.encode(&self.ca),
            } }],
            "users": [{ "name": "drill", "user": {
                "client-certificate-data": STANDARD.encode(&self.certificate),
                "client-key-data": STANDARD.encode(self.key.expose()),
            } }],
        });
        DrillHostAccess {
            directory: directory.clone(),
            kubeconfig: Secret::new(kubeconfig.to_string().into_bytes()),
        }
    }
}

/// An adapter through which `KubeClient` sees the temporary API server as that of a host. The
/// host's only file is the drill's kubeconfig.
pub(super) struct DrillHostAccess {
    directory: EtcdDirectory,
    kubeconfig: Secret<Vec<u8>>,
}

impl HostAccess for DrillHostAccess {
    fn host(&self) -> &str {
        self.directory.host_name()
    }

    fn read<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Option<Secret<Vec<u8>>>>> {
        Box::pin(async { Ok(Some(self.kubeconfig.clone())) })
    }

    fn connect_port<'a>(&'a self, _: &'a str, port: u16) -> BoxFuture<'a, io::Result<HostTunnel>> {
        Box::pin(self.directory.connect_loopback(port))
    }
}
