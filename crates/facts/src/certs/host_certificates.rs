//! The public summary of a host's credential files. Private keys are compared in memory, and are not
//! kept.

use super::certificate_summary::CertificateSummary;
use super::credential_file::{
    CLIENT_CERTIFICATE, CLIENT_KEY, PemBlock, PemSection, parse_sections,
};
use super::credential_paths::{CredentialPaths, locate_api_certificate, may_be_unrelated};
use super::kubelet_files;
use crate::machine::{find_node_kubeconfig, is_in_usual_directory, list_named_files};
use jiff::Timestamp;
use kopsrun_backup::find_certificates::{
    FileRights, HostFile, KeyState, damaged_files, find_authorities, find_key, key_names,
};
use kopsrun_cluster::RemoteHost;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, host_files};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

type FilesOfHost = BTreeMap<String, HostFile>;

#[derive(Debug, Serialize, Deserialize)]
pub struct HostCertificates {
    /// The files with at least one certificate, ordered by path.
    pub files: Vec<CertificateFile>,
    /// The CAs whose private key is on the host.
    pub authorities: Vec<StoredAuthority>,
    /// The files that should hold a certificate or a key, and are empty or truncated.
    pub damaged: Vec<String>,
    /// The directories that are in place of such a file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub misplaced_directories: Vec<String>,
}

/// A PEM file or a kubeconfig.
#[derive(Debug, Serialize, Deserialize)]
pub struct CertificateFile {
    pub path: String,
    pub usage: FileUsage,
    /// All certificates of a PEM file, or the first of each entry of a kubeconfig.
    pub certificates: Vec<StoredCertificate>,
    /// The file with the private key of the first certificate. It is `None` for a kubeconfig.
    pub key_path: Option<String>,
    /// The mode and the owner, for a step that replaces the file. They are not recorded, because the
    /// owner may be a login name.
    #[serde(skip)]
    pub rights: FileRights,
}

/// The relation of a file to the components of its host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileUsage {
    /// The paths by which the components' settings name the file. They may be links.
    pub names: Vec<String>,
    pub is_read_by_etcd: bool,
    /// True if etcd reads the file, or if it belongs to a CA beside etcd's files.
    belongs_to_etcd: bool,
    is_served_by_api_server: bool,
    /// True if the file is in no usual place, and only these name it: another file, a flag of the
    /// kubelet or of kube-proxy, or a control-plane component on a host without that role. It is
    /// also true for a file that [`may_be_unrelated`], if nothing names it.
    pub is_indirect: bool,
}

impl FileUsage {
    /// Returns true if the expiry of this certificate of the file concerns the cluster. Of an
    /// indirect file, the trusted certificates may be those of the whole internet. An expired
    /// certificate that nothing names is a leftover.
    pub(super) fn is_relevant(&self, certificate: &CertificateSummary, now: Timestamp) -> bool {
        let is_anchor = certificate.ca || certificate.subject == certificate.issuer;
        let is_leftover = self.names.is_empty() && certificate.not_after <= now;
        !(self.is_indirect && (is_anchor || is_leftover))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct StoredCertificate {
    /// The key of a kubeconfig that has the certificate, or `None` in a PEM file.
    pub entry: Option<String>,
    pub summary: CertificateSummary,
    pub(super) key: KeyState,
    /// The octal permissions of the file with the private key.
    pub(super) key_mode: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct StoredAuthority {
    pub summary: CertificateSummary,
    pub path: String,
    pub key_path: String,
    /// True if the CA is outside the usual directories, and etcd's settings lead to it.
    pub is_found_through_etcd: bool,
}

impl HostCertificates {
    /// Reads the cluster's files on the host, and also the files at and below the paths `more`.
    pub async fn read(
        site: &ClusterSite,
        remote: &RemoteHost,
        more: &[String],
    ) -> Result<Self, OperationError> {
        let search = CredentialPaths::find(site, remote).await?;
        let own = search.list_own();
        let mut paths: Vec<&str> = own.iter().copied().collect();
        paths.extend(more.iter().map(String::as_str));
        let found = host_files::files(remote, &paths).await?;

        let is_control_plane = site.roles()(&remote.name).control_plane;
        let direct = list_direct_names(&search, is_control_plane);
        let mut files = FilesOfHost::new();
        let mut usages = BTreeMap::new();
        for (path, file) in found {
            if own.contains(path.as_str()) {
                let name = search.name_file(&path);
                let mut usage = describe_usage(&search, &direct, &path);
                // A file that the operator has asked for counts in full.
                usage.is_indirect &= !more.iter().any(|asked| Path::new(&name).starts_with(asked));
                usages.insert(name.clone(), usage);
                files.insert(name, file);
            } else if !kubelet_files::is_in_series(&path) {
                // A kubelet keeps all its old certificates. The search has found the current ones.
                files.insert(path, file);
            }
        }

        Ok(Self {
            misplaced_directories: search.list_misplaced_directories(),
            ..Self::summarize(&files, &usages)
        })
    }

    /// `usages` has no entry for a file that was read only at the operator's request.
    fn summarize(files: &FilesOfHost, usages: &BTreeMap<String, FileUsage>) -> Self {
        let summarize_file = |(path, file): (&String, &HostFile)| {
            let certificates = list_certificates(path, files);
            let is_pem = certificates.first()?.entry.is_none();
            Some(CertificateFile {
                path: path.clone(),
                usage: usages.get(path).cloned().unwrap_or_default(),
                certificates,
                key_path: if is_pem { find_key(path, files) } else { None },
                rights: file.rights(),
            })
        };

        let authorities = find_authorities(files).into_iter().map(|found| {
            let usage = usages.get(&found.path);
            StoredAuthority {
                is_found_through_etcd: usage.is_some_and(|usage| usage.belongs_to_etcd)
                    && !is_in_usual_directory(&found.path),
                summary: found.issued.into(),
                path: found.path,
                key_path: found.key,
            }
        });

        let damaged = damaged_files(files).filter(|path| {
            let usage = usages.get(*path);
            usage.is_none_or(|usage| !may_be_empty(path, usage))
        });
        Self {
            files: files.iter().filter_map(summarize_file).collect(),
            authorities: authorities.collect(),
            damaged: damaged.cloned().collect(),
            misplaced_directories: Vec::new(),
        }
    }

    /// Returns the file that the API server serves, or `None` if the host has no API server.
    pub fn find_api_certificate(&self) -> Option<&CertificateFile> {
        let mut files = self.files.iter();
        files.find(|file| file.usage.is_served_by_api_server)
    }
}

/// Returns the paths that the flags of the control plane name, and the kubeconfigs of the kubelet
/// and of kube-proxy. Any host can claim to run a control plane, so the inventory decides.
fn list_direct_names(search: &CredentialPaths, is_control_plane: bool) -> BTreeSet<String> {
    let components = &search.machine.components;
    let mut names: BTreeSet<_> = components.iter().filter_map(find_node_kubeconfig).collect();
    if is_control_plane {
        names.extend(components.iter().flat_map(list_named_files));
    }
    names
}

fn describe_usage(search: &CredentialPaths, direct: &BTreeSet<String>, real: &str) -> FileUsage {
    let names = search.list_names(real);
    let is_read_by_etcd = names.iter().any(|name| search.etcd.named.contains(name));
    let belongs_to_etcd = is_read_by_etcd || search.etcd.files.contains_key(real);
    let is_stray = names.is_empty() && may_be_unrelated(&search.name_file(real));
    let is_direct = belongs_to_etcd
        || search.usual.contains(real) && !is_stray
        || names.iter().any(|name| direct.contains(name));
    let api_certificate = locate_api_certificate(&search.machine);

    FileUsage {
        is_read_by_etcd,
        belongs_to_etcd,
        is_served_by_api_server: api_certificate.is_some_and(|path| names.contains(&path)),
        is_indirect: !is_direct,
        names,
    }
}

/// Returns true for a file that nothing names, and for a `.conf` file that need not be a kubeconfig.
fn may_be_empty(path: &str, usage: &FileUsage) -> bool {
    usage.is_indirect && (usage.names.is_empty() || path.ends_with(".conf"))
}

fn list_certificates(path: &str, files: &FilesOfHost) -> Vec<StoredCertificate> {
    let file = &files[path];
    let sections = parse_sections(file.bytes.expose());
    if sections.iter().any(|section| section.entry().is_some()) {
        return list_embedded(&sections, file.mode);
    }

    let key_file = key_names(path).iter().find_map(|name| files.get(name));
    let key_file = key_file.unwrap_or(file);
    let keys = PemBlock::parse_all(key_file.bytes.expose());
    let key = keys.iter().find(|block| block.is_private());
    let mut blocks = PemBlock::parse_all(file.bytes.expose());
    blocks.retain(|block| block.certificate.is_some());

    // In a chain the key belongs to the first certificate. In a CA bundle it may belong to any.
    let is_ca = |block: &PemBlock| block.certificate.as_ref().is_some_and(|issued| issued.ca);
    let mut key_owner = 0;
    if let Some(key) = key
        && blocks.iter().all(is_ca)
    {
        let matching = blocks.iter().position(|block| key.is_private_key_of(block));
        key_owner = matching.unwrap_or(0);
    }

    let describe = |(index, block)| {
        let key = if index == key_owner { key } else { None };
        describe_certificate(None, block, key, key_file.mode)
    };
    blocks.iter().enumerate().filter_map(describe).collect()
}

/// Lists the certificates in the entries of a kubeconfig. The nth client key belongs to the nth
/// client certificate.
fn list_embedded(sections: &[PemSection], mode: u32) -> Vec<StoredCertificate> {
    let mut keys = sections
        .iter()
        .filter(|section| section.entry() == Some(CLIENT_KEY))
        .map(|section| section.blocks.iter().find(|block| block.is_private()));

    let mut found = Vec::new();
    for section in sections {
        let key = match section.entry() {
            Some(CLIENT_KEY) => continue,
            Some(CLIENT_CERTIFICATE) => keys.next().flatten(),
            _ => None,
        };
        let mut blocks = section.blocks.iter();
        found.extend(
            blocks.find_map(|block| describe_certificate(section.entry(), block, key, mode)),
        );
    }
    found
}

/// Compares a certificate with the private `key`, whose file has the permissions `key_mode`.
/// Returns `None` if `block` is no certificate.
fn describe_certificate(
    entry: Option<&str>,
    block: &PemBlock,
    key: Option<&PemBlock>,
    key_mode: u32,
) -> Option<StoredCertificate> {
    Some(StoredCertificate {
        entry: entry.map(str::to_owned),
        summary: block.certificate.clone()?.into(),
        key: match key {
            None => KeyState::None,
            Some(key) if key.public_key.is_empty() => KeyState::Unread,
            Some(key) if key.is_private_key_of(block) => KeyState::Match,
            Some(_) => KeyState::Mismatch,
        },
        key_mode: key.map(|_| format!("{key_mode:04o}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::test_pki::{TestCertificate, host_files};
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    #[test]
    fn the_summary_compares_keys_and_records_none() {
        let ca = TestCertificate::authority("ca", None);
        let [admin, other] = ["admin", "other"].map(|name| TestCertificate::leaf(name, &ca));
        let [certificate, key] = [&admin.pem, &admin.key].map(|pem| STANDARD.encode(pem));
        let kubeconfig = serde_json::json!({ CLIENT_CERTIFICATE: certificate, CLIENT_KEY: key });
        let files = host_files(&[
            ("/admin.conf", &kubeconfig.to_string()),
            ("/ca.crt", &ca.pem),
            ("/ca.key", &ca.key),
            ("/empty.crt", ""),
            ("/garbage.crt", "garbage"),
            ("/other.crt", &other.pem),
            ("/other.key", &admin.key),
        ]);

        let summary = HostCertificates::summarize(&files, &BTreeMap::new());

        let keys = summary.files.iter().map(|file| file.certificates[0].key);
        assert!(keys.eq([KeyState::Match, KeyState::Match, KeyState::Mismatch]));
        assert_eq!(summary.authorities[0].key_path, "/ca.key");
        assert_eq!(summary.damaged, ["/empty.crt", "/garbage.crt"]);

        let record = serde_json::to_string(&summary).expect("JSON");
        for hidden in ["BEGIN", "LS0t", "\"der\"", "root"] {
            assert!(!record.contains(hidden), "{hidden}: {record}");
        }
    }
}
