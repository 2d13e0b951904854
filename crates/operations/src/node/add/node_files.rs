//! What a new node gets of the files of a peer: most as they are, settings with its own names, and certificates that are made out
//! to the peer not at all: it gets siblings of those. Pure.

use crate::node::rewrite_settings::HostSubstitution;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::find_certificates::{FileRights, HostFile, key_names};
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_safe_types::secret::Secret;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(crate) enum NodeFile {
    File {
        path: String,
        content: Secret<Vec<u8>>,
        rights: FileRights,
    },
    Sibling(Box<SiblingCertificate>),
}

impl NodeFile {
    pub(crate) fn path(&self) -> &str {
        match self {
            Self::File { path, .. } => path,
            Self::Sibling(sibling) => &sibling.path,
        }
    }
}

/// A certificate that has to be made for the new node.
#[derive(Debug, Clone)]
pub(crate) struct SiblingCertificate {
    pub(crate) of: IssuedCertificate,
    pub(crate) path: String,
    pub(crate) rights: FileRights,
    pub(crate) key: String,
    pub(crate) key_rights: FileRights,
    /// Who signed the peer's, and where on the peer its key lies.
    pub(crate) authority: IssuedCertificate,
    pub(crate) authority_key: String,
}

/// `others` are hosts whose own files the peer may hold too; they are nothing to the new node.
///
/// # Errors
/// A certificate is made out to the peer, and the authority that signed it has no key there.
pub(crate) fn files_to_copy(
    files: &BTreeMap<String, HostFile>,
    adoption: &HostSubstitution,
    others: &[String],
) -> Result<Vec<NodeFile>, String> {
    let authorities = authorities(files);
    let (mut shares, mut keys) = (Vec::new(), Vec::new());
    let foreign = |path: &str| {
        let is = |other: &String| called_after(path, other);
        others.iter().any(is)
    };
    // They name registries, which stay where they are, also if that is on the template node.
    let is_verbatim = |path: &str| path.starts_with("/etc/containerd/certs.d/");
    for (path, content) in files
        .iter()
        .filter(|(path, _)| !foreign(path) && !is_verbatim(path))
    {
        let bytes = content.bytes.expose();
        let Some(issued) = IssuedCertificate::read(bytes).filter(|issued| !issued.ca) else {
            continue;
        };
        let names_peer = CertificateInfo::read(bytes).is_some_and(|info| {
            let names = info.sans.iter().chain([&info.subject]);
            names.into_iter().any(|name| adoption.name(name) != **name)
        });
        let mut beside = key_names(path).into_iter();
        let Some(key) = beside.find(|key| files.contains_key(key)) else {
            continue;
        };
        if !names_peer && adoption.path(path) == *path {
            continue;
        }
        let (authority, authority_key) = authorities
            .iter()
            .find(|(authority, _)| issued.signed_by(authority))
            .ok_or_else(|| {
                format!(
                    "{path} is issued for {}, but the private key of its CA '{}' is not on that host",
                    adoption.from.name, issued.issuer
                )
            })?;
        shares.push(NodeFile::Sibling(Box::new(SiblingCertificate {
            path: adoption.path(path),
            rights: content.rights(),
            key: adoption.path(&key),
            key_rights: files[&key].rights(),
            authority: authority.clone(),
            authority_key: authority_key.clone(),
            of: issued,
        })));
        keys.extend([path.clone(), key]);
    }
    let rest = files
        .iter()
        .filter(|(path, _)| is_verbatim(path) || !foreign(path) && !keys.contains(path));
    for (path, content) in rest {
        let bytes = content.bytes.expose();
        if is_verbatim(path) {
            shares.push(NodeFile::File {
                path: path.clone(),
                content: Secret::new(bytes.clone()),
                rights: content.rights(),
            });
            continue;
        }
        let text = std::str::from_utf8(bytes).ok();
        let settings = text.filter(|text| !text.contains("-----BEGIN"));
        let content_now = match settings {
            Some(text) => adoption.settings(text).into_bytes(),
            None => bytes.clone(),
        };
        shares.push(NodeFile::File {
            path: adoption.path(path),
            content: Secret::new(content_now),
            rights: content.rights(),
        });
    }
    Ok(shares)
}

/// `member-node2.pem` is node2's.
fn called_after(path: &str, host: &str) -> bool {
    crate::node::rewrite_settings::certificate(path, host, "") != path
}

/// Certificates that may sign, with the files that hold their keys.
fn authorities(files: &BTreeMap<String, HostFile>) -> Vec<(IssuedCertificate, String)> {
    let found = files.iter().filter_map(|(path, content)| {
        let issued = IssuedCertificate::read(content.bytes.expose()).filter(|issued| issued.ca)?;
        let key = key_names(path).into_iter().find(|k| files.contains_key(k));
        Some((issued, key?))
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::rewrite_settings::NodeNames;
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    fn file(text: &str) -> HostFile {
        HostFile {
            mode: 0o600,
            owner: "root".to_owned(),
            group: "root".to_owned(),
            bytes: Secret::new(text.as_bytes().to_vec()),
        }
    }

    #[test]
    fn certificates_of_the_peer_get_siblings_and_those_of_others_stay_behind() {
        let ca_key = KeyPair::generate().expect("a key");
        let mut ca = CertificateParams::default();
        ca.distinguished_name.push(DnType::CommonName, "etcd-ca");
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca_pem = ca.self_signed(&ca_key).expect("signed").pem();
        let issuer = Issuer::new(ca, ca_key);
        let leaf = |name: &str| {
            let key = KeyPair::generate().expect("a key");
            let names = CertificateParams::new(vec![name.to_owned()]).expect("names");
            names.signed_by(&key, &issuer).expect("signed").pem()
        };
        let mut files = BTreeMap::from([
            ("/s/ca.pem".to_owned(), file(&ca_pem)),
            ("/s/ca-key.pem".to_owned(), file("-----BEGIN KEY")),
            ("/s/member-node1.pem".to_owned(), file(&leaf("node1"))),
            ("/s/member-node1-key.pem".to_owned(), file("-----BEGIN KEY")),
            ("/s/member-node2.pem".to_owned(), file(&leaf("node2"))),
            ("/s/client.crt".to_owned(), file(&leaf("localhost"))),
            ("/s/client.key".to_owned(), file("-----BEGIN KEY")),
            ("/e/kubelet.env".to_owned(), file("--node-ip=10.0.0.1\n")),
        ]);
        let who = |name: &str, address: &str| NodeNames {
            second_address: String::new(),
            name: name.to_owned(),
            address: address.to_owned(),
        };
        let adoption = HostSubstitution {
            from: who("node1", "10.0.0.1"),
            to: who("node6", "10.0.0.6"),
        };
        let others = ["node2".to_owned()];
        let told = |shares: Vec<NodeFile>| -> Vec<String> {
            let each = shares.into_iter().map(|share| match share {
                NodeFile::Sibling(s) => format!("{} with {} by {}", s.path, s.key, s.authority_key),
                NodeFile::File { path, content, .. } => {
                    let text = String::from_utf8_lossy(content.expose()).into_owned();
                    format!(
                        "{path}{}",
                        if path.starts_with("/e") {
                            text
                        } else {
                            String::new()
                        }
                    )
                }
            });
            each.collect()
        };
        assert_eq!(
            told(files_to_copy(&files, &adoption, &others).expect("shares")),
            [
                "/s/member-node6.pem with /s/member-node6-key.pem by /s/ca-key.pem",
                "/e/kubelet.env--node-ip=10.0.0.6\n",
                "/s/ca-key.pem",
                "/s/ca.pem",
                "/s/client.crt",
                "/s/client.key",
            ]
        );
        files.remove("/s/ca-key.pem");
        let why = files_to_copy(&files, &adoption, &others).expect_err("nobody can sign");
        assert!(why.contains("member-node1.pem"), "{why}");
    }
}
