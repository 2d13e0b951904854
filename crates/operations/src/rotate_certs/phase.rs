//! Computes how each phase changes the files of a host. Does no I/O. A phase changes nothing where
//! a later phase is already done, so every run can begin with the first phase.

use crate::renew_certs::subjects;
use jiff::Timestamp;
use kopsrun_backup::HostRoles;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::find_certificates::key_names;
use kopsrun_cluster::machine::ComponentKind::{
    self, ApiServer, ControllerManager, Etcd, KubeProxy, Kubelet, Scheduler,
};
use kopsrun_facts::certs::credential_file::{PemBlock, PemSection};
use kopsrun_facts::certs::host_credentials::{CredentialFiles, find_private_key};
use kopsrun_facts::certs::rotation::{KeyPurpose, RotatedKey};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TrustPhase {
    /// Both keys are trusted.
    Trust,
    /// The key that stays is used for signing, and has signed all certificates.
    Sign,
    /// The retiring key is removed.
    Drop,
    /// Not part of a rotation: the CA gets a later expiry date, and its expired certificates are
    /// replaced.
    Extend,
}

/// The change from one key to another: from old to new, or the reverse if `is_back` is set.
#[derive(Clone, Copy)]
pub(super) struct KeySuccession<'a> {
    pub(super) key: &'a RotatedKey,
    pub(super) is_back: bool,
}

/// The host that owns a set of files, as the inventory and the cluster describe it.
#[derive(Clone, Copy)]
pub(super) struct FileOwner<'a> {
    /// The name of the host, and the name of its node.
    pub(super) names: [&'a str; 2],
    pub(super) roles: HostRoles,
    /// The SANs of the API servers' certificates. Loopback addresses are included, because they are
    /// the address of the API behind a local load balancer.
    pub(super) api_names: &'a [String],
    /// A map from each name and address of a node, in lower case, to its host.
    pub(super) hosts_by_name: &'a BTreeMap<String, String>,
}

/// A certificate that has to be replaced.
pub(super) struct OutdatedLeaf {
    pub(super) path: String,
    pub(super) block: PemBlock,
    /// The private key of the certificate, or the reason why the certificate is not replaced.
    pub(super) key: Result<PemBlock, String>,
}

impl<'a> KeySuccession<'a> {
    pub(super) fn retiring(self) -> &'a PemBlock {
        if self.is_back {
            &self.key.new
        } else {
            &self.key.old
        }
    }

    pub(super) fn successor(self) -> &'a PemBlock {
        if self.is_back {
            &self.key.old
        } else {
            &self.key.new
        }
    }

    /// Returns true for the retiring key and, unless going back, for the CAs above it.
    pub(super) fn is_retired(self, block: &PemBlock) -> bool {
        let is_ancestor = self
            .key
            .ancestors
            .iter()
            .any(|ancestor| block.has_same_key(ancestor));
        block.has_same_key(self.retiring()) || !self.is_back && is_ancestor
    }

    /// Returns true if a host with these roles may get the new private key. Having the old key is
    /// not enough, because that may have leaked.
    pub(super) fn may_hold_key(self, roles: HostRoles) -> bool {
        roles.control_plane || roles.etcd && self.key.purposes.contains(&KeyPurpose::Etcd)
    }

    /// Returns the components that must restart after the phase. etcd reads its own certificates
    /// for every connection, but its CAs only when it starts.
    pub(super) fn list_readers(self, phase: TrustPhase) -> BTreeSet<ComponentKind> {
        let readers = self.key.purposes.iter().flat_map(|purpose| match purpose {
            KeyPurpose::Kubernetes => {
                &[ApiServer, ControllerManager, Scheduler, Kubelet, KubeProxy][..]
            }
            KeyPurpose::Etcd if phase == TrustPhase::Sign => &[ApiServer],
            KeyPurpose::Etcd => &[Etcd, ApiServer],
            KeyPurpose::FrontProxy | KeyPurpose::ServiceAccount => &[ApiServer, ControllerManager],
        });
        readers.copied().collect()
    }

    /// Returns true if the bundle accepts certificates of the old key. A CA above it, such as a
    /// company's root, counts only in a file by which a component trusts that key.
    pub(super) fn trusts_old(self, path: &str, section: &PemSection) -> bool {
        section.trusts(&self.key.old)
            || self.key.trust_paths.contains(path)
                && self
                    .key
                    .ancestors
                    .iter()
                    .any(|ancestor| section.trusts(ancestor))
    }

    /// Applies the phase to `files`, except for leaf certificates and their keys. `private_key` is
    /// that of the successor, if this host may have it.
    pub(super) fn edit_files(
        self,
        phase: TrustPhase,
        files: &mut CredentialFiles,
        private_key: Option<&PemBlock>,
    ) {
        for (path, file) in files {
            for section in &mut file.sections {
                self.edit_bundle(phase, path, section);
                match (phase, private_key) {
                    (TrustPhase::Sign, Some(new)) => {
                        replace_blocks(
                            section,
                            |block| block.is_private_key_of(self.retiring()),
                            new,
                        );
                    }
                    (TrustPhase::Drop, _) => {
                        section
                            .blocks
                            .retain(|block| !block.is_private_key_of(self.retiring()));
                        self.shorten_chain(section);
                    }
                    _ => {}
                }
            }
        }
    }

    fn edit_bundle(self, phase: TrustPhase, path: &str, section: &mut PemSection) {
        let mut trusted = (
            self.trusts_old(path, section),
            section.trusts(&self.key.new),
        );
        if self.is_back {
            trusted = (trusted.1, trusted.0);
        }
        match (phase, trusted) {
            (TrustPhase::Trust, (true, false)) => section.blocks.push(self.successor().clone()),
            // The CA that stays comes first: kubeadm assumes that its key belongs to the first CA.
            (TrustPhase::Sign, (true, true)) => section
                .blocks
                .sort_by_key(|block| block.has_same_key(&self.key.new) == self.is_back),
            (TrustPhase::Drop, (true, true)) => {
                section.blocks.retain(|block| !self.is_retired(block));
            }
            (TrustPhase::Extend, (_, true)) => replace_blocks(
                section,
                |block| block.has_same_key(&self.key.new),
                &self.key.new,
            ),
            _ => {}
        }
    }

    /// Removes the cross-certificates that follow a new leaf certificate. The servers that pods
    /// connect to keep them, also those of earlier rotations, because pods read their CA only once.
    fn shorten_chain(self, section: &mut PemSection) {
        let Some(leaf) = section
            .leaf()
            .filter(|leaf| !self.is_back && leaf.is_signed_by(self.successor()))
            .cloned()
        else {
            return;
        };
        let is_server = leaf.as_leaf().is_some_and(|issued| issued.tls_usages()[0]);
        if !is_server || !self.key.purposes.contains(&KeyPurpose::Kubernetes) {
            section
                .blocks
                .retain(|block| block.certificate.is_none() || *block == leaf);
        }
    }

    /// Returns the leaf certificates in `files` that the phase has to replace.
    pub(super) fn list_outdated(
        self,
        phase: TrustPhase,
        files: &CredentialFiles,
        owner: FileOwner<'_>,
    ) -> Vec<OutdatedLeaf> {
        let is_due = |leaf: &&PemBlock| {
            let has_expired = leaf
                .as_leaf()
                .is_some_and(|issued| issued.not_after <= Timestamp::now());
            (phase == TrustPhase::Sign || phase == TrustPhase::Extend && has_expired)
                && leaf.is_signed_by(self.retiring())
        };

        let mut outdated = Vec::new();
        for (path, file) in files {
            for block in file
                .sections
                .iter()
                .filter_map(PemSection::leaf)
                .filter(is_due)
            {
                // Nothing shows that a worker had such a certificate legitimately, and one for etcd
                // gives access to everything.
                let key = if owner.roles.is_worker()
                    && !self.key.purposes.contains(&KeyPurpose::Kubernetes)
                {
                    Err("which a worker doesn't get again".to_owned())
                } else {
                    find_leaf_key(path, block, files, owner).cloned()
                };
                outdated.push(OutdatedLeaf {
                    path: path.clone(),
                    block: block.clone(),
                    key,
                });
            }
        }
        outdated
    }

    /// Replaces every copy of the leaf certificate and of its private key on this host.
    pub(super) fn replace_leaf(
        self,
        files: &mut CredentialFiles,
        old: &OutdatedLeaf,
        [leaf, key]: &[PemBlock; 2],
    ) {
        for section in files.values_mut().flat_map(|file| &mut file.sections) {
            replace_blocks(
                section,
                |block| block.is_private_key_of(&old.block) || old.key.as_ref() == Ok(block),
                key,
            );
            let Some(at) = section.blocks.iter().position(|block| *block == old.block) else {
                continue;
            };
            section.blocks[at] = leaf.clone();
            match &self.key.cross {
                Some(cross) if self.is_back => section.blocks.retain(|block| block != cross),
                Some(cross) if leaf.as_leaf().is_some_and(|issued| issued.tls_usages()[0]) => {
                    section.blocks.insert(at + 1, cross.clone());
                }
                _ => {}
            }
        }
    }
}

fn replace_blocks(section: &mut PemSection, is_old: impl Fn(&PemBlock) -> bool, new: &PemBlock) {
    for block in section.blocks.iter_mut().filter(|block| is_old(block)) {
        block.clone_from(new);
    }
}

/// Returns the private key of a leaf certificate, or the reason why the host gets no new one.
fn find_leaf_key<'a>(
    path: &str,
    leaf: &PemBlock,
    files: &'a CredentialFiles,
    owner: FileOwner<'_>,
) -> Result<&'a PemBlock, String> {
    let issued = leaf.as_leaf().ok_or("which is a CA")?;
    let [as_host, as_node] = owner
        .names
        .map(|name| subjects::judge_subject(issued, name, path, owner.roles, Timestamp::now()));
    if let Some(why) = as_host.and(as_node) {
        return Err(why);
    }

    let matching = find_private_key(files, leaf).map(|(_, key)| key);
    if owner.roles.is_worker() {
        // With a leaked CA key, a worker can make any certificate with its own name as the subject.
        let names = CertificateInfo::der(&issued.der)
            .map(|info| info.sans)
            .unwrap_or_default();
        let is_taken = |name: &String| {
            let name = name.trim_end_matches('.').to_ascii_lowercase();
            let host = name
                .split_once(':')
                .and_then(|(_, name)| owner.hosts_by_name.get(name));
            host.is_some_and(|host| host != owner.names[0])
                || name.contains('*')
                || name.split('.').any(|label| label == "svc")
                || owner
                    .api_names
                    .iter()
                    .any(|api| api.eq_ignore_ascii_case(&name))
        };
        if issued.tls_usages()[0] && names.iter().any(is_taken) {
            return Err(
                "which has a name of the API servers, a Service or another node".to_owned(),
            );
        }
    }

    // After a power loss between two renames, the key file beside the certificate is already new.
    let beside = if owner.roles.is_worker() {
        None
    } else {
        key_names(path)
            .into_iter()
            .find_map(|name| files.get(&name)?.blocks().find(|block| block.is_private()))
    };
    matching
        .or(beside)
        .ok_or_else(|| "whose private key is not on this host".to_owned())
}

#[cfg(test)]
#[path = "phase_tests.rs"]
mod tests;
