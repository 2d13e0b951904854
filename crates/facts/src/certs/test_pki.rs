//! Certificates and files for unit tests.

use super::credential_file::PemBlock;
use super::host_credentials::{CredentialFile, CredentialFiles, HostCredentials};
use super::rotation::{KeyPurpose, RotatedKey};
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_backup::manifest::NodeArchive;
use kopsrun_cluster::machine::MachineModel;
use kopsrun_safe_types::secret::Secret;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::collections::BTreeMap;

pub struct TestCertificate {
    pub pem: String,
    pub key: String,
    issuer: Issuer<'static, KeyPair>,
}

impl TestCertificate {
    pub fn authority(name: &str, by: Option<&Self>) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self::sign(name, params, by)
    }

    pub fn expired_authority(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        Self::sign(name, params, None)
    }

    pub fn leaf(name: &str, by: &Self) -> Self {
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

pub fn host_files(files: &[(&str, &str)]) -> BTreeMap<String, HostFile> {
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

pub fn parse_block(pem: &str) -> PemBlock {
    PemBlock::parse_all(pem.as_bytes()).remove(0)
}

pub fn parse_files(files: &[(&str, &str)]) -> CredentialFiles {
    host_files(files)
        .into_iter()
        .map(|(path, file)| (path, CredentialFile::parse(file)))
        .collect()
}

pub fn describe_rotation(old: &TestCertificate, new: &TestCertificate) -> RotatedKey {
    RotatedKey {
        purposes: [KeyPurpose::Kubernetes].into(),
        old: parse_block(&old.pem),
        new: parse_block(&new.pem),
        cross: None,
        ancestors: Vec::new(),
        trust_paths: ["/ca.crt".to_owned()].into(),
        client_name: String::new(),
    }
}

/// Returns node1 with these files, all of which are in use. Its machine has no components.
pub fn make_credentials(files: &[(&str, &str)]) -> HostCredentials {
    let files = parse_files(files);
    let used = files.keys().map(|path| (path.clone(), path.clone()));
    HostCredentials {
        name: "node1".to_owned(),
        machine: MachineModel::default(),
        used: used.collect(),
        files,
        foreign: CredentialFiles::new(),
    }
}

/// Returns an archive of node1 with one file, the CA `/ca.crt`, whose hash is `aa`.
pub fn make_authority_archive() -> NodeArchive {
    let authority = TestCertificate::authority("ca", None);
    let file = serde_json::json!({
        "path": "/ca.crt", "kind": "file", "size": 1, "sha256": "aa",
        "mode": "0644", "owner": "root", "group": "root",
        "certificate": CertificateInfo::read(authority.pem.as_bytes()),
    });
    let archive = serde_json::json!({
        "node": "node1", "archive": "node1.tar", "sha256": "", "size": 1, "files": [file],
    });
    serde_json::from_value(archive).expect("an archive")
}
