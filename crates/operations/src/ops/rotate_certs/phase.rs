//! What each phase makes of a host's files. Pure. A phase changes nothing where a later one is done, so every run can begin with the first.

use crate::facts::certs::credential_file::{PemBlock, PemSection};
use crate::facts::certs::host_credentials::{CredentialFiles, find_private_key};
use crate::facts::certs::rotation::{KeyPurpose, RotatedKey};
use crate::ops::renew_certs::subjects;
use jiff::Timestamp;
use kopsrun_backup::HostRoles;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::find_certificates::key_names;
use kopsrun_cluster::machine::ComponentKind::{
    self, ApiServer, ControllerManager, Etcd, KubeProxy, Kubelet, Scheduler,
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TrustPhase {
    /// Both keys are trusted.
    Trust,
    /// The key that stays signs, and all certificates are its.
    Sign,
    /// The other one is gone.
    Drop,
    /// No part of a rotation: the CA has a later expiry date, and its expired certificates are replaced.
    Extend,
}

/// A key's change in one direction.
#[derive(Clone, Copy)]
pub(super) struct KeySuccession<'a> {
    pub(super) key: &'a RotatedKey,
    pub(super) is_back: bool,
}

/// Whose files they are, by the inventory and the cluster.
#[derive(Clone, Copy)]
pub(super) struct FileOwner<'a> {
    /// As a host and as a node.
    pub(super) names: [&'a str; 2],
    pub(super) roles: HostRoles,
    /// The alternative names of the API servers' certificates. Loopback counts too: behind a local balancer, that is the API's address.
    pub(super) api_names: &'a [String],
    /// From each name and address of a node, in lower case, to its host.
    pub(super) hosts_by_name: &'a BTreeMap<String, String>,
}

/// A certificate that has to be replaced.
pub(super) struct OutdatedLeaf {
    pub(super) path: String,
    pub(super) block: PemBlock,
    /// Its private key, or why it gets no successor.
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

    pub(super) fn is_retired(self, block: &PemBlock) -> bool {
        let mut above = self.key.ancestors.iter().filter(|_| !self.is_back);
        block.has_same_key(self.retiring()) || above.any(|one| block.has_same_key(one))
    }

    /// To hold the old private key gives no right to the new one: it may have leaked.
    pub(super) fn may_hold_key(self, roles: HostRoles) -> bool {
        roles.control_plane || roles.etcd && self.key.purposes.contains(&KeyPurpose::Etcd)
    }

    /// etcd reads its own certificates for every connection, and its CAs only at its start.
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

    /// The bundle makes the old key's certificates valid. A company's root counts only where a component trusts by it.
    pub(super) fn trusts_old(self, path: &str, section: &PemSection) -> bool {
        let mut above = self
            .key
            .ancestors
            .iter()
            .filter(|_| self.key.trust_paths.contains(path));
        section.trusts(&self.key.old) || above.any(|one| section.trusts(one))
    }

    /// All but the leaves and their keys. `private_key` is the successor's, if this host may have it.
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
                        replace_blocks(section, |one| one.is_private_key_of(self.retiring()), new);
                    }
                    (TrustPhase::Drop, _) => {
                        section
                            .blocks
                            .retain(|one| !one.is_private_key_of(self.retiring()));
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
            // kubeadm takes the first CA for the one whose key it has.
            (TrustPhase::Sign, (true, true)) => section
                .blocks
                .sort_by_key(|one| one.has_same_key(&self.key.new) == self.is_back),
            (TrustPhase::Drop, (true, true)) => section.blocks.retain(|one| !self.is_retired(one)),
            (TrustPhase::Extend, (_, true)) => replace_blocks(
                section,
                |one| one.has_same_key(&self.key.new),
                &self.key.new,
            ),
            _ => {}
        }
    }

    /// Pods read their CA once. So the servers that they talk to keep the cross-certificates, also those of earlier rotations.
    fn shorten_chain(self, section: &mut PemSection) {
        let Some(leaf) = section
            .leaf()
            .filter(|leaf| !self.is_back && leaf.is_signed_by(self.successor()))
            .cloned()
        else {
            return;
        };
        let is_server = leaf.as_leaf().is_some_and(|one| one.tls_usages()[0]);
        if !is_server || !self.key.purposes.contains(&KeyPurpose::Kubernetes) {
            section
                .blocks
                .retain(|one| one.certificate.is_none() || *one == leaf);
        }
    }

    pub(super) fn list_outdated(
        self,
        phase: TrustPhase,
        files: &CredentialFiles,
        owner: FileOwner<'_>,
    ) -> Vec<OutdatedLeaf> {
        let is_due = |leaf: &&PemBlock| {
            let has_expired = leaf
                .as_leaf()
                .is_some_and(|one| one.not_after <= Timestamp::now());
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
                // Nothing shows that a worker had such a certificate by right, and one for etcd opens everything.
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

    /// Every copy of the leaf and of its key on this host.
    pub(super) fn replace_leaf(
        self,
        files: &mut CredentialFiles,
        old: &OutdatedLeaf,
        [leaf, key]: &[PemBlock; 2],
    ) {
        for section in files.values_mut().flat_map(|file| &mut file.sections) {
            replace_blocks(
                section,
                |one| one.is_private_key_of(&old.block) || old.key.as_ref() == Ok(one),
                key,
            );
            let Some(at) = section.blocks.iter().position(|one| *one == old.block) else {
                continue;
            };
            section.blocks[at] = leaf.clone();
            match &self.key.cross {
                Some(cross) if self.is_back => section.blocks.retain(|one| one != cross),
                Some(cross) if leaf.as_leaf().is_some_and(|one| one.tls_usages()[0]) => {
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

fn find_leaf_key<'a>(
    path: &str,
    leaf: &PemBlock,
    files: &'a CredentialFiles,
    owner: FileOwner<'_>,
) -> Result<&'a PemBlock, String> {
    let issued = leaf.as_leaf().ok_or("which is a CA")?;
    let [as_host, as_node] = owner
        .names
        .map(|name| subjects::judge_subject(issued, (name, path), owner.roles, Timestamp::now()));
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
    // After a power loss between two renames, the key is new already.
    let beside = key_names(path)
        .into_iter()
        .filter(|_| !owner.roles.is_worker());
    let mut beside =
        beside.filter_map(|name| files.get(&name)?.blocks().find(|block| block.is_private()));
    matching
        .or_else(|| beside.next())
        .ok_or_else(|| "whose private key is not on this host".to_owned())
}

#[cfg(test)]
#[path = "phase_tests.rs"]
mod tests;
