//! Certificates and files for unit tests.

use kopsrun_backup::find_certificates::HostFile;
use kopsrun_safe_types::secret::Secret;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::collections::BTreeMap;

pub(crate) struct TestCertificate {
    pub(crate) pem: String,
    pub(crate) key: String,
    issuer: Issuer<'static, KeyPair>,
}

impl TestCertificate {
    pub(crate) fn authority(name: &str, by: Option<&Self>) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self::sign(name, params, by)
    }

    pub(crate) fn leaf(name: &str, by: &Self) -> Self {
        let params = CertificateParams::new([name.to_owned()]).expect("a name");
        Self::sign(name, params, Some(by))
    }

    fn sign(name: &str, mut params: CertificateParams, by: Option<&Self>) -> Self {
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let signed = match by {
            Some(by) => params.signed_by(&key, &by.issuer),
            None => params.self_signed(&key),
        };
        Self {
            pem: signed.expect("signed").pem(),
            key: key.serialize_pem(),
            issuer: Issuer::new(params, key),
        }
    }
}

pub(crate) fn host_files(files: &[(&str, &str)]) -> BTreeMap<String, HostFile> {
    let file = |text: &str| HostFile {
        mode: 0o600,
        owner: "root".to_owned(),
        group: "root".to_owned(),
        bytes: Secret::new(text.as_bytes().to_vec()),
    };
    files
        .iter()
        .map(|(path, text)| ((*path).to_owned(), file(text)))
        .collect()
}
