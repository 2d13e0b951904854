//! Decides which files on a host that has left hold keys of the cluster, and which of them may be
//! deleted. No I/O.
//!
//! Each file is compared by content with the files of the hosts that stay. So a machine that now
//! belongs to another cluster loses nothing, and the last copy of a CA's key is never deleted.

use super::credential_file::{PemBlock, has_kubeconfig_token};
use super::host_credentials::{CredentialFile, CredentialFiles};
use super::kubelet_files;
use super::rotation::{self, RotationRecord};
use crate::encryption::{EncryptionFile, EncryptionKey};
use kopsrun_cluster::machine::layout::{KUBE_DIR, KUBESPRAY_ETCD_DIR, NETWORK_DIRECTORIES};
use std::collections::BTreeMap;
use std::path::Path;

/// The directory that keeps the last copies of keys on a host that has left, safe from
/// `kubeadm reset`.
pub const LAST_COPIES: &str = "/var/lib/kopsrun-last-keys";

/// The keys on the control-plane and etcd hosts that stay.
#[derive(Default)]
pub struct ClusterKeys {
    /// The CAs and the public service account keys.
    signers: Vec<PemBlock>,
    private_keys: Vec<PemBlock>,
    encryption_keys: Vec<EncryptionKey>,
}

/// The decision about one file. If a file has several keys, the latest of their variants wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyFate {
    Delete,
    /// The file belongs to a user, or other programs may use it too.
    KeepShared,
    /// The cluster may need the key, and no reachable host has it.
    KeepLastCopy,
}

impl ClusterKeys {
    pub fn add_host(&mut self, files: &CredentialFiles) {
        for file in files.values() {
            self.private_keys
                .extend(file.blocks().filter(|block| block.is_private()).cloned());
            self.encryption_keys.extend(list_encryption_keys(file));
        }
        self.add_signers(files);
    }

    /// Counts the CAs in `files` as the cluster's, without counting their private keys as kept.
    pub fn add_signers(&mut self, files: &CredentialFiles) {
        let blocks = files.values().flat_map(CredentialFile::blocks);
        self.signers.extend(
            blocks
                .filter(|block| !block.is_private() && block.as_leaf().is_none())
                .cloned(),
        );
        // A rotation creates its keys before any file trusts them, so read its record too.
        let record = RotationRecord::from_files(files).unwrap_or_default();
        for key in record.into_iter().flat_map(|record| record.keys) {
            self.signers.extend([key.old, key.new]);
        }
    }

    /// Returns the fate of each file that has a key of this cluster. A certificate is deleted with
    /// its key, so that nobody mistakes it for part of a usable pair.
    pub fn judge_files(&self, files: &CredentialFiles) -> BTreeMap<String, KeyFate> {
        let blocks = files.values().flat_map(CredentialFile::blocks);
        let leaves: Vec<&PemBlock> = blocks.filter(|block| block.as_leaf().is_some()).collect();
        let mut fates = BTreeMap::new();
        for (path, file) in files {
            fates.extend(
                self.judge_file(path, file, &leaves)
                    .map(|fate| (path.clone(), fate)),
            );
        }

        let deleted = fates.iter().filter(|(_, fate)| **fate == KeyFate::Delete);
        let deleted: Vec<&PemBlock> = deleted.flat_map(|(path, _)| files[path].blocks()).collect();
        for (path, file) in files.iter().filter(|(path, _)| is_clusters_path(path)) {
            let leaf = file.sections.first().and_then(|section| section.leaf());
            let is_alone = !file.blocks().any(PemBlock::is_private);
            if is_alone
                && leaf.is_some_and(|leaf| deleted.iter().any(|key| key.is_private_key_of(leaf)))
            {
                fates.insert(path.clone(), KeyFate::Delete);
            }
        }
        fates
    }

    /// Returns the fate of one file, or `None` if it has no key of this cluster.
    fn judge_file(
        &self,
        path: &str,
        file: &CredentialFile,
        leaves: &[&PemBlock],
    ) -> Option<KeyFate> {
        let private_keys = file.blocks().filter(|block| block.is_private());
        let mut fates: Vec<Option<KeyFate>> = private_keys
            .map(|key| self.judge_key(path, key, leaves))
            .collect();
        for key in list_encryption_keys(file) {
            let is_elsewhere = self.encryption_keys.contains(&key);
            fates.push(Some(if is_elsewhere {
                KeyFate::Delete
            } else {
                KeyFate::KeepLastCopy
            }));
        }

        // A token, as in the kubeconfig of a network add-on. The CA in the file shows which cluster
        // the token belongs to. Without a CA, that is unknown.
        if has_token(file)
            && is_clusters_path(path)
            && self.signers.iter().any(|signer| file.trusts(signer))
        {
            fates.push(Some(KeyFate::Delete));
        } else if has_token(file)
            && file.sections.is_empty()
            && NETWORK_DIRECTORIES
                .iter()
                .any(|directory| path.starts_with(directory))
        {
            fates.push(Some(KeyFate::KeepShared));
        }

        let fate = fates.iter().flatten().copied().max()?;
        // A kubeconfig may have the keys of other clusters too.
        let is_shared = fates.contains(&None) || Path::new(path).starts_with("/home");
        Some(if is_shared {
            fate.max(KeyFate::KeepShared)
        } else {
            fate
        })
    }

    fn judge_key(&self, path: &str, key: &PemBlock, leaves: &[&PemBlock]) -> Option<KeyFate> {
        if let Some(signer) = self
            .signers
            .iter()
            .find(|signer| key.is_private_key_of(signer))
        {
            return Some(if self.can_sign(signer) {
                KeyFate::Delete
            } else {
                KeyFate::KeepLastCopy
            });
        }

        let own_leaves = leaves.iter().filter(|leaf| key.is_private_key_of(leaf));
        let mut issuers = own_leaves
            .filter_map(|leaf| self.signers.iter().find(|signer| leaf.is_signed_by(signer)));
        match issuers.next() {
            Some(issuer) if is_clusters_path(path) || self.can_sign(issuer) => {
                Some(KeyFate::Delete)
            }
            // A certificate from the company's CA, in a system directory, may be used by all
            // services of the host.
            Some(_) => Some(KeyFate::KeepShared),
            None if is_clusters_path(path) && self.private_keys.contains(key) => {
                Some(KeyFate::Delete)
            }
            None => None,
        }
    }

    /// Returns true if a host that stays has the private key of `signer`.
    fn can_sign(&self, signer: &PemBlock) -> bool {
        self.private_keys
            .iter()
            .any(|key| key.is_private_key_of(signer))
    }
}

/// Returns true if the files have any private key, encryption key or token, of any cluster.
pub fn has_keys(files: &CredentialFiles) -> bool {
    files.values().any(|file| {
        file.blocks().any(PemBlock::is_private)
            || has_token(file)
            || !list_encryption_keys(file).is_empty()
    })
}

fn has_token(file: &CredentialFile) -> bool {
    has_kubeconfig_token(&String::from_utf8_lossy(file.found.bytes.expose()))
}

fn list_encryption_keys(file: &CredentialFile) -> Vec<EncryptionKey> {
    let parsed = EncryptionFile::parse(file.found.bytes.expose()).unwrap_or_default();
    parsed
        .keys()
        .filter(|key| key.has_secret())
        .cloned()
        .collect()
}

/// Returns true if `path` is in a directory where only Kubernetes and etcd keep files.
fn is_clusters_path(path: &str) -> bool {
    let usual = [
        KUBE_DIR,
        KUBESPRAY_ETCD_DIR,
        kubelet_files::DIRECTORY,
        rotation::DIRECTORY,
        LAST_COPIES,
    ];
    usual
        .iter()
        .chain(&NETWORK_DIRECTORIES)
        .any(|directory| Path::new(path).starts_with(directory))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::test_pki::{TestCertificate, host_files};

    /// Returns a CA, and a leaf certificate that it has signed.
    fn create_pairs(name: &str) -> [TestCertificate; 2] {
        let ca = TestCertificate::authority(name, None);
        let leaf = TestCertificate::leaf("member", &ca);
        [ca, leaf]
    }

    fn parse_files(files: &[(&str, &str)]) -> CredentialFiles {
        host_files(files)
            .into_iter()
            .map(|(path, file)| (path, CredentialFile::parse(file)))
            .collect()
    }

    fn list_fates(staying: &[(&str, &str)], leaving: &[(&str, &str)]) -> BTreeMap<String, KeyFate> {
        let mut cluster = ClusterKeys::default();
        cluster.add_host(&parse_files(staying));
        cluster.judge_files(&parse_files(leaving))
    }

    const CA: &str = "/etc/ssl/etcd/ssl/ca.pem";
    const CA_KEY: &str = "/etc/ssl/etcd/ssl/ca-key.pem";
    const LEAF: &str = "/etc/ssl/etcd/ssl/member.pem";
    const LEAF_KEY: &str = "/etc/ssl/etcd/ssl/member-key.pem";

    /// Proves docs/security.md: "A host that leaves keeps no key of the cluster".
    #[test]
    fn a_key_of_a_ca_goes_only_if_another_host_has_it() {
        let [ca, leaf] = create_pairs("etcd-ca");
        let leaving = [
            (CA, &*ca.pem),
            (CA_KEY, &ca.key),
            (LEAF, &leaf.pem),
            (LEAF_KEY, &leaf.key),
        ];

        let fates = list_fates(&leaving[..2], &leaving);
        assert!(fates.keys().eq([CA_KEY, LEAF_KEY, LEAF]));
        assert!(fates.values().all(|fate| *fate == KeyFate::Delete));

        let fates = list_fates(&leaving[..1], &leaving);
        assert_eq!(fates[CA_KEY], KeyFate::KeepLastCopy);
        assert_eq!(fates[LEAF_KEY], KeyFate::Delete);
    }

    #[test]
    fn a_machine_of_another_cluster_loses_nothing() {
        let [ours, _] = create_pairs("etcd-ca");
        let [ca, leaf] = create_pairs("etcd-ca");
        let leaving = [
            (CA, &*ca.pem),
            (CA_KEY, &ca.key),
            (LEAF, &leaf.pem),
            (LEAF_KEY, &leaf.key),
        ];

        assert!(list_fates(&[(CA, &ours.pem), (CA_KEY, &ours.key)], &leaving).is_empty());
    }

    #[test]
    fn a_token_goes_if_its_kubeconfig_trusts_this_cluster() {
        use base64::Engine as _;
        let [[ours, _], [other, _]] = ["ours", "other"].map(create_pairs);
        let kubeconfig = format!(
            "certificate-authority-data: {}\nuser:\n  token: abc\n",
            base64::prelude::BASE64_STANDARD.encode(&ours.pem)
        );
        let leaving = [("/etc/cni/net.d/calico-kubeconfig", &*kubeconfig)];

        assert_eq!(list_fates(&[(CA, &ours.pem)], &leaving).len(), 1);
        assert!(list_fates(&[(CA, &other.pem)], &leaving).is_empty());
    }

    #[test]
    fn files_that_others_may_need_stay() {
        let [ca, leaf] = create_pairs("company");
        let [_, foreign] = create_pairs("another cluster");
        let pair = format!("{}{}", leaf.pem, leaf.key);
        let two_clusters = format!("{pair}{}", foreign.key);
        let leaving = [
            ("/etc/ssl/private/host.pem", &*pair),
            ("/home/ana/.kube/config", &pair),
            ("/etc/kubernetes/both.conf", &two_clusters),
        ];

        let fates = list_fates(&[(CA, &ca.pem)], &leaving);

        assert!(fates.values().eq(&[KeyFate::KeepShared; 3]));
    }

    #[test]
    fn an_encryption_key_goes_only_if_another_host_has_it() {
        let [first, second] = [1, 2].map(|number| {
            String::from_utf8(
                EncryptionFile::for_secrets(vec![EncryptionKey::generate(number)]).to_bytes(),
            )
            .expect("text")
        });
        let path = "/etc/kubernetes/ssl/secrets_encryption.yaml";

        assert_eq!(
            list_fates(&[(path, &first)], &[(path, &first)])[path],
            KeyFate::Delete
        );
        assert_eq!(
            list_fates(&[(path, &second)], &[(path, &first)])[path],
            KeyFate::KeepLastCopy
        );
    }
}
