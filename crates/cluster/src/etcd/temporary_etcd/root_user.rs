//! Access to etcd data that has authentication enabled, without a password. etcd uses the common
//! name of a client certificate as the user, and the user `root` exists as long as authentication
//! is on. So a temporary etcd trusts a self-signed certificate with that name.

use kopsrun_safe_types::secret::Secret;
use rcgen::{CertificateParams, DnType, KeyPair};
use std::io;

pub(super) const ROOT: &str = "root";
/// The name of the TLS socket, which exists beside the plain one.
pub(super) const ROOT_SOCKET: &str = "root:1";
pub(super) const ROOT_FLAGS: [&str; 4] = [
    "--cert-file=root.crt",
    "--key-file=root.key",
    "--trusted-ca-file=root.crt",
    "--client-cert-auth",
];

/// A self-signed certificate and its key, in PEM. Server and client both use it.
pub(super) struct RootCertificate {
    pub(super) certificate: String,
    pub(super) key: Secret<String>,
}

impl RootCertificate {
    pub(super) fn generate() -> io::Result<Self> {
        let mut params = CertificateParams::new([ROOT.to_owned()]).map_err(io::Error::other)?;
        params.distinguished_name.push(DnType::CommonName, ROOT);
        let key = KeyPair::generate().map_err(io::Error::other)?;
        Ok(Self {
            certificate: params.self_signed(&key).map_err(io::Error::other)?.pem(),
            key: Secret::new(key.serialize_pem()),
        })
    }

    /// Returns the names and contents of the files to write into etcd's directory.
    pub(super) fn files(&self) -> [(&'static str, &[u8]); 2] {
        [
            ("root.crt", self.certificate.as_bytes()),
            ("root.key", self.key.expose().as_bytes()),
        ]
    }
}
