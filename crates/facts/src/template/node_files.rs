//! Decides which files a new node gets from a peer. Most are copied unchanged, and configuration
//! files get the new node's names. A certificate that is issued for the peer is not copied: the
//! new node gets a sibling, which is the same kind of certificate issued for it. No I/O.

use crate::node::rewrite_settings::HostSubstitution;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::find_certificates::{FileRights, HostFile, find_authorities, find_key};
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_safe_types::secret::Secret;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone)]
pub enum NodeFile {
    File {
        path: String,
        content: Secret<Vec<u8>>,
        rights: FileRights,
    },
    Sibling(Box<SiblingCertificate>),
}

impl NodeFile {
    pub fn path(&self) -> &str {
        match self {
            Self::File { path, .. } => path,
            Self::Sibling(sibling) => &sibling.path,
        }
    }
}

/// A certificate to issue for the new node, modelled on one of the peer.
#[derive(Debug, Clone)]
pub struct SiblingCertificate {
    /// The peer's certificate.
    pub of: IssuedCertificate,
    /// The CA certificates that follow the peer's certificate in its file.
    pub chain: Vec<IssuedCertificate>,
    /// Names and addresses that the new certificate must have, even if the peer's lacks them.
    pub hosts: Vec<String>,
    pub path: String,
    pub rights: FileRights,
    pub key: String,
    pub key_rights: FileRights,
    /// The CA that signed the peer's certificate.
    pub authority: IssuedCertificate,
    /// The path of that CA's private key on the signer.
    pub authority_key: String,
    /// The host that signs, or `None` for the peer.
    pub signer: Option<String>,
}

/// Returns the files that the new node gets, given the peer's `files`.
///
/// `others` are hosts whose files the peer may also hold; those files are skipped. `required` maps
/// the path of a certificate on the new node to the names and addresses that it must have.
///
/// # Errors
/// A certificate needs a sibling, but the peer lacks the key of its CA or its own key file.
pub fn files_to_copy(
    files: &BTreeMap<String, HostFile>,
    substitution: &HostSubstitution,
    others: &[String],
    required: &BTreeMap<String, BTreeSet<String>>,
) -> Result<Vec<NodeFile>, String> {
    let authorities = find_authorities(files);
    let mut node_files = Vec::new();
    let mut keys = Vec::new();
    let foreign = |path: &str| {
        let is_named_after = |other: &String| called_after(path, other);
        // The peer may also hold the files of the new node's predecessor.
        let is_superseded = |own: &String| own != path && substitution.path(own) == path;
        others.iter().any(is_named_after) || files.keys().any(is_superseded)
    };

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
            names
                .into_iter()
                .any(|name| substitution.name(name) != **name)
        });
        let hosts: Vec<_> = required
            .get(&substitution.path(path))
            .into_iter()
            .flatten()
            .cloned()
            .collect();
        let has_hosts = CertificateInfo::read(bytes)
            .is_some_and(|info| hosts.iter().all(|host| info.covers_host(host)));
        if !names_peer && has_hosts && substitution.path(path) == *path {
            continue;
        }

        let key = match find_key(path, files).filter(|key| key != path) {
            Some(key) => key,
            None if hosts.is_empty() => continue,
            None => {
                return Err(format!(
                    "{path} on {} has no key file of its own",
                    substitution.from.name
                ));
            }
        };
        let authority = authorities
            .iter()
            .find(|authority| issued.signed_by(&authority.issued))
            .ok_or_else(|| {
                format!(
                    "{path} is issued for {}, but the private key of its CA '{}' is not on that host",
                    substitution.from.name, issued.issuer
                )
            })?;

        node_files.push(NodeFile::Sibling(Box::new(SiblingCertificate {
            path: substitution.path(path),
            rights: content.rights(),
            key: substitution.path(&key),
            key_rights: files[&key].rights(),
            authority: authority.issued.clone(),
            authority_key: authority.key.clone(),
            signer: None,
            chain: IssuedCertificate::read_all(bytes).split_off(1),
            hosts,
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
            node_files.push(NodeFile::File {
                path: path.clone(),
                content: Secret::new(bytes.clone()),
                rights: content.rights(),
            });
            continue;
        }

        let text = std::str::from_utf8(bytes).ok();
        let settings = text.filter(|text| !text.contains("-----BEGIN"));
        let content_now = match settings {
            Some(text) => substitution.settings(text).into_bytes(),
            None => bytes.clone(),
        };
        node_files.push(NodeFile::File {
            path: substitution.path(path),
            content: Secret::new(content_now),
            rights: content.rights(),
        });
    }
    Ok(node_files)
}

/// Returns true if the file is copied unchanged. Registry settings name registries, which don't
/// move even if they run on the template node. Encryption keys contain a host name only by chance.
pub fn is_verbatim(path: &str) -> bool {
    path.contains("/certs.d/")
        || path.starts_with("/etc/containers/registries")
        || path.starts_with(kopsrun_cluster::machine::layout::ENCRYPTION_DIR)
}

/// Returns true if the file is named after `host`, as `member-node2.pem` is after `node2`.
fn called_after(path: &str, host: &str) -> bool {
    crate::node::rewrite_settings::certificate(path, host, "") != path
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::test_pki::{TestCertificate, host_files};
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
    fn a_sibling_gets_the_chain_of_the_peer_and_its_own_hosts() {
        let root = TestCertificate::authority("root", None);
        let middle = TestCertificate::authority("middle", Some(&root));
        let leaf = TestCertificate::leaf("alpha.example.test", &middle);
        let chain = leaf.pem.clone() + &middle.pem;
        let bundle = root.pem.clone() + &middle.pem;
        let substitution = HostSubstitution {
            from: NodeNames::default(),
            to: NodeNames::default(),
        };
        let required = BTreeMap::from([(
            "/s/peer.crt".to_owned(),
            ["gamma.example.test".to_owned()].into(),
        )]);

        for (peer, trusted, length) in [(&chain, &root.pem, 1), (&leaf.pem, &bundle, 0)] {
            let files = host_files(&[
                ("/s/ca.pem", trusted),
                ("/s/ca-key.pem", &middle.key),
                ("/s/peer.crt", peer),
                ("/s/private.key", &leaf.key),
            ]);
            let node_files = files_to_copy(&files, &substitution, &[], &required).expect("shares");
            let [NodeFile::Sibling(sibling), _, _] = &node_files[..] else {
                panic!("{node_files:?}");
            };
            assert_eq!(sibling.authority.subject, "CN=middle");
            assert_eq!(
                [&sibling.authority_key, &sibling.key],
                ["/s/ca-key.pem", "/s/private.key"]
            );
            assert_eq!((sibling.chain.len(), sibling.hosts.len()), (length, 1));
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

        let node_names = |name: &str, address: &str| NodeNames {
            second_address: String::new(),
            name: name.to_owned(),
            address: address.to_owned(),
        };
        let substitution = HostSubstitution {
            from: node_names("node1", "10.0.0.1"),
            to: node_names("node6", "10.0.0.6"),
        };
        let others = ["node2".to_owned()];

        let describe_files = |node_files: Vec<NodeFile>| -> Vec<String> {
            let descriptions = node_files.into_iter().map(|node_file| match node_file {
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
            descriptions.collect()
        };

        assert_eq!(
            describe_files(
                files_to_copy(&files, &substitution, &others, &BTreeMap::new()).expect("shares")
            ),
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
        let why = files_to_copy(&files, &substitution, &others, &BTreeMap::new())
            .expect_err("nobody can sign");
        assert!(why.contains("member-node1.pem"), "{why}");
    }
}
