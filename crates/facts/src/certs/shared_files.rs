//! The files of a host that must not go back to the version in a backup set: CAs, the keys of the
//! API servers, and the settings of the control plane.

use super::credential_file::PemBlock;
use crate::encryption::{self, EncryptionFile};
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::fingerprint::history_path;
use kopsrun_backup::manifest::{FileEntry, NodeArchive};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::{
    KUBEADM_KUBELET_CONFIG, KUBEADM_PKI, KUBESPRAY_PKI, MANIFESTS, MANIFESTS_ASIDE,
};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, host_files};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SharedFileKind {
    Authority,
    ServiceAccountKey,
    EncryptionKeys,
    Settings,
}

impl SharedFileKind {
    pub fn describe(self) -> &'static str {
        match self {
            Self::Authority => "the CA",
            Self::ServiceAccountKey => "the service account key",
            Self::EncryptionKeys => "the encryption configuration",
            Self::Settings => "the settings file",
        }
    }

    /// Returns false for a damaged file, which shows no change: a backup set may repair it.
    fn is_intact(self, content: &[u8]) -> bool {
        match self {
            Self::Authority | Self::ServiceAccountKey => !PemBlock::parse_all(content).is_empty(),
            Self::EncryptionKeys => EncryptionFile::parse(content).is_some(),
            Self::Settings => !content.is_empty(),
        }
    }
}

/// The kind of each shared file, by its path.
pub type SharedFilePaths = BTreeMap<String, SharedFileKind>;

/// Returns the path at which a restore keeps a manifest, or `None` if `path` is no manifest.
fn locate_aside(path: &str) -> Option<String> {
    let name = path.strip_prefix(MANIFESTS)?;
    Some(format!("{MANIFESTS_ASIDE}{name}"))
}

/// Returns the regular file at `path`, also if it is a manifest that was moved aside.
fn find_entry<'a>(archive: &'a NodeArchive, path: &str) -> Option<&'a FileEntry> {
    let entry = archive.file(path);
    let entry = entry.or_else(|| archive.file(&locate_aside(path)?))?;
    (!entry.sha256.is_empty()).then_some(entry)
}

/// Returns the shared files that an archive has.
pub fn list_shared_files(archive: &NodeArchive) -> SharedFilePaths {
    let mut files = SharedFilePaths::new();
    files.insert(KUBEADM_KUBELET_CONFIG.to_owned(), SharedFileKind::Settings);
    for component in ComponentKind::CONTROL_PLANE {
        let manifest = format!("{MANIFESTS}/{}.yaml", component.program());
        files.insert(manifest, SharedFileKind::Settings);
    }

    // Older sets, and those with only certificates, don't say which files the API server names.
    for directory in [KUBEADM_PKI, KUBESPRAY_PKI] {
        for (name, kind) in [
            ("sa.key", SharedFileKind::ServiceAccountKey),
            ("sa.pub", SharedFileKind::ServiceAccountKey),
            ("secrets_encryption.yaml", SharedFileKind::EncryptionKeys),
        ] {
            files.insert(format!("{directory}/{name}"), kind);
        }
    }
    for named in &archive.named_files {
        let kind = match named.flag.as_str() {
            "" if !named.file.as_str().starts_with(MANIFESTS_ASIDE) => SharedFileKind::Settings,
            "service-account-key-file" | "service-account-signing-key-file" => {
                SharedFileKind::ServiceAccountKey
            }
            encryption::FLAG => SharedFileKind::EncryptionKeys,
            _ => continue,
        };
        files.insert(named.file.to_string(), kind);
    }

    for path in archive.authorities().into_keys() {
        files.insert(path.to_owned(), SharedFileKind::Authority);
    }
    files.retain(|path, _| find_entry(archive, path).is_some());
    files
}

/// Returns the files to compare before a host gets the archive's files at and below `only`, or all
/// its files if `only` is empty. The CAs always count, because they have signed the certificates.
pub fn list_restored_keys(archive: &NodeArchive, only: &[String]) -> SharedFilePaths {
    let is_restored =
        |path: &str| only.is_empty() || only.iter().any(|dir| Path::new(path).starts_with(dir));
    let mut files = list_shared_files(archive);
    files.retain(|path, kind| match kind {
        SharedFileKind::Authority => true,
        SharedFileKind::Settings => false,
        _ => is_restored(path),
    });
    files
}

#[derive(Debug, Clone)]
struct SharedFileVersion {
    kind: SharedFileKind,
    sha256: String,
    /// The hash of the public key, if the file begins with a certificate.
    key: Option<String>,
    /// True if `certs rotate` has worked on this CA file.
    has_history: bool,
}

impl SharedFileVersion {
    /// Returns true if a rotation or an edit has replaced `entry`. A CA file that was only renewed
    /// or reformatted is the same, unless a rotation has added a CA to it or has removed one.
    fn has_replaced(&self, entry: &FileEntry) -> bool {
        let is_compared = self.kind != SharedFileKind::Authority || self.has_history;
        is_compared && self.sha256 != entry.sha256
    }

    fn has_other_key(&self, entry: &FileEntry) -> bool {
        let keys = self.key.as_ref().zip(entry.certificate.as_ref());
        keys.is_some_and(|(key, archived)| *key != archived.spki_sha256)
    }
}

/// The shared files in one place that is newer than a backup set. Missing and damaged files are
/// left out. It is never recorded, because it has the hashes of secrets.
#[derive(Debug, Clone, Default)]
pub struct NewerFiles(BTreeMap<String, SharedFileVersion>);

impl NewerFiles {
    /// Reads the files at `paths` from a host.
    pub async fn read(
        remote: &RemoteHost,
        paths: &SharedFilePaths,
    ) -> Result<Self, OperationError> {
        let mut requested = Vec::new();
        for (path, kind) in paths {
            requested.push(path.clone());
            requested.extend(locate_aside(path));
            if *kind == SharedFileKind::Authority {
                requested.push(history_path(path));
            }
        }
        if requested.is_empty() {
            return Ok(Self::default());
        }

        let requested: Vec<&str> = requested.iter().map(String::as_str).collect();
        let files = host_files::files(remote, &requested).await?;
        let versions = paths.iter().filter_map(|(path, kind)| {
            let file = files.get(path);
            let file = file.or_else(|| files.get(&locate_aside(path)?))?;
            let content: &[u8] = file.bytes.expose();
            let version = SharedFileVersion {
                kind: *kind,
                sha256: hex::encode(Sha256::digest(content)),
                key: CertificateInfo::read(content).map(|first| first.spki_sha256),
                has_history: files.contains_key(&history_path(path)),
            };
            kind.is_intact(content).then(|| (path.clone(), version))
        });
        Ok(Self(versions.collect()))
    }

    /// Returns the CAs and keys in the archive of a later backup set.
    pub fn from_archive(archive: &NodeArchive) -> Self {
        let paths = list_restored_keys(archive, &[]).into_iter();
        let versions = paths.filter_map(|(path, kind)| {
            let entry = archive.file(&path)?;
            let certificate = entry.certificate.as_ref();
            let version = SharedFileVersion {
                kind,
                sha256: entry.sha256.clone(),
                key: certificate.map(|first| first.spki_sha256.clone()),
                has_history: archive.file(&history_path(&path)).is_some(),
            };
            Some((path, version))
        });
        Self(versions.collect())
    }

    /// Returns the CAs of which only the hash of the public key is known, by their paths.
    pub fn from_authorities(keys: &BTreeMap<String, String>) -> Self {
        let versions = keys.iter().map(|(path, key)| {
            let version = SharedFileVersion {
                kind: SharedFileKind::Authority,
                sha256: String::new(),
                key: Some(key.clone()),
                has_history: false,
            };
            (path.clone(), version)
        });
        Self(versions.collect())
    }

    /// Returns the path and the kind of each file that the archive has too, and true if it differs.
    pub fn compare_archive(&self, archive: &NodeArchive) -> Vec<(String, SharedFileKind, bool)> {
        let files = self.0.iter().filter_map(|(path, version)| {
            let entry = find_entry(archive, path)?;
            let differs = version.has_replaced(entry) || version.has_other_key(entry);
            Some((path.clone(), version.kind, differs))
        });
        files.collect()
    }

    /// Refuses an archive from before a rotation. It would lack the new key, or bring the old one
    /// back. The CA of another cluster is left to the caller, which has better advice for it.
    pub fn check_archive(&self, archive: &NodeArchive) -> Result<(), OperationError> {
        for (path, version) in &self.0 {
            if find_entry(archive, path).is_some_and(|entry| version.has_replaced(entry)) {
                return Err(OperationError::new(format!(
                    "a rotation has changed {} {path} since the backup of {}",
                    version.kind.describe(),
                    archive.node
                ))
                .hint(suggest_command("find a newer set", "kopsrun backup list")));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::test_pki::make_authority_archive;
    use crate::test_objects::make_backup_set;

    #[test]
    fn an_archive_from_before_a_rotation_is_refused() {
        let archive = make_authority_archive();
        let check = |hash: &str, has_history: bool| {
            let version = SharedFileVersion {
                kind: SharedFileKind::Authority,
                sha256: hash.to_owned(),
                key: None,
                has_history,
            };
            NewerFiles([("/ca.crt".to_owned(), version)].into()).check_archive(&archive)
        };

        assert!(check("aa", true).is_ok());
        assert!(check("bb", false).is_ok());
        assert_eq!(
            check("bb", true).expect_err("a refusal").message,
            "a rotation has changed the CA /ca.crt since the backup of node1"
        );
    }

    #[test]
    fn a_key_counts_only_if_it_would_be_written() {
        let set = make_backup_set(&["node1"], &["/etc/kubernetes/pki/sa.key"]);
        let count =
            |only: &str| list_restored_keys(&set.manifest.nodes[0], &[only.to_owned()]).len();

        assert_eq!(count("/etc/kubernetes/pki"), 1);
        assert_eq!(count("/etc/kubernetes/pki/etcd"), 0);
    }
}
