//! `certs check NODE` checks that a node's certificates are valid for its addresses, before the
//! node is replaced. `certs diff` shows which certificate files have changed since a backup.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups::is_member;
use crate::engine::host_files::files;
use crate::facts::addresses;
use crate::facts::certs::etcd_member_certs::{self, FileVerdict};
use crate::facts::cluster_identity::newest;
use crate::facts::machine::is_in_usual_directory;
use constcat::concat;
use futures::future::join_all;
use jiff::Timestamp;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::find_certificates::BEFORE;
use kopsrun_backup::manifest::{EntryKind, NodeArchive};
use kopsrun_backup::{ArchivedHost, BackupSet, PATHS};
use kopsrun_cluster::etcd::etcd_settings::{self, EtcdSettings};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::layout::{KUBEADM_PKI, KUBESPRAY_ETCD_PKI, KUBESPRAY_PKI};
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// Names by which pods call the API server.
const API_NAMES: &[&str] = &["kubernetes", "kubernetes.default", "kubernetes.default.svc"];
/// The paths of the API server's certificate. On nodes of kubespray, the second directory is a link
/// to the first.
const API_SERVER: &[&str] = &[
    concat!(KUBESPRAY_PKI, "/apiserver.crt"),
    concat!(KUBEADM_PKI, "/apiserver.crt"),
];

/// The result of `certs check` for one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeCertificateCheck {
    pub node: String,
    /// The source of the certificates: `the node itself`, or the name of a backup set.
    pub from: String,
    pub certificates: Vec<FileVerdict>,
}

impl NodeCertificateCheck {
    pub fn has_problems(&self) -> bool {
        self.certificates.iter().any(|c| !c.wrong.is_empty())
    }
}

/// Compares the certificates of a node with its addresses in the inventory and in its settings.
/// Reads them from the node, or from a backup set if `set` is given or the node is unreachable.
pub async fn check(
    site: &ClusterSite,
    node: &str,
    set: Option<&str>,
) -> Result<NodeCertificateCheck, StepFailure> {
    addresses::observe(site, None).await;
    let remote = match set {
        Some(_) => None,
        None => site.host(node).await.ok(),
    };
    let (host_access, from): (Box<dyn HostAccess>, String) = match remote {
        Some(remote) => (Box::new(remote), "the node itself".to_owned()),
        None => {
            let set = newest(site, node, set).await?;
            let archived = ArchivedHost::open(&set, node, &site.backup_keys)?;
            (Box::new(archived), set.manifest.set.clone())
        }
    };

    let failed = |error: std::io::Error| StepFailure::new(format!("{node}: {error}"));
    let settings = etcd_settings::settings(host_access.as_ref())
        .await
        .map_err(failed)?;
    let addresses = site.addresses(node).for_etcd();
    // If a host of the group `etcd` has no settings, assume kubespray's layout.
    let settings = settings.or_else(|| is_member(site, node).then(|| kubespray(node)));
    let mut certificates = Vec::new();
    if let Some(settings) = settings {
        let live = etcd_member_certs::live_authorities(site, node).await;
        let host_access = host_access.as_ref();
        certificates =
            etcd_member_certs::check_member_certificates(host_access, &settings, &addresses, &live)
                .await?;
    }

    let names = API_NAMES.iter().map(|&name| name.to_owned());
    let names = names.chain(addresses).collect();
    for &path in API_SERVER {
        let content = host_access.read(path).await.map_err(failed)?;
        if let Some(info) = content.and_then(|c| CertificateInfo::read(c.expose())) {
            certificates.push(FileVerdict {
                path: path.to_owned(),
                wrong: etcd_member_certs::faults(&info, &names, Timestamp::now()),
                sans: info.sans,
                absent: false,
            });
            break;
        }
    }

    if certificates.is_empty() {
        return Err(StepFailure::new(format!(
            "nothing to check: {from} has no certificate for {node} in the kubespray or kubeadm directories"
        )));
    }
    Ok(NodeCertificateCheck {
        node: node.to_owned(),
        from,
        certificates,
    })
}

/// Returns the etcd settings with the certificate paths that kubespray uses for `node`.
fn kubespray(node: &str) -> EtcdSettings {
    let ssl = KUBESPRAY_ETCD_PKI;
    let files = [
        ("CERT_FILE", format!("{ssl}/member-{node}.pem")),
        ("KEY_FILE", format!("{ssl}/member-{node}-key.pem")),
        ("TRUSTED_CA_FILE", format!("{ssl}/ca.pem")),
    ];
    let values = files.into_iter();
    EtcdSettings {
        file: String::new(),
        values: values.map(|(name, path)| (name.to_owned(), path)).collect(),
    }
}

/// A file that differs from the backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FileDifference {
    pub node: String,
    pub path: String,
    /// The changes, one sentence each.
    pub what: Vec<String>,
}

/// The result of `certs diff`.
#[derive(Debug, Clone, Serialize)]
pub struct BackupComparison {
    pub set: String,
    pub differences: Vec<FileDifference>,
    /// Hosts that couldn't be read, and why.
    pub unread: Vec<(String, String)>,
    /// The number of files that were compared.
    pub files: usize,
}

/// Compares the certificates and keys of `hosts` with a backup set, by default the newest one that
/// has the first host. Only hashes and certificate fields are compared, so an encrypted set needs
/// no key.
pub async fn diff(
    site: &ClusterSite,
    hosts: &[String],
    set: Option<&str>,
) -> Result<BackupComparison, StepFailure> {
    let first = hosts
        .first()
        .ok_or_else(|| StepFailure::new("no host is selected"))?;
    let set = newest(site, first, set).await?;

    let mut compared = BackupComparison {
        set: set.manifest.set.clone(),
        differences: Vec::new(),
        unread: Vec::new(),
        files: 0,
    };
    let all = join_all(hosts.iter().map(|host| check_host(site, host, &set))).await;
    for (host, result) in hosts.iter().zip(all) {
        match result {
            Ok((count, found)) => {
                compared.files += count;
                compared.differences.extend(found);
            }
            Err(why) => compared.unread.push((host.clone(), why.message)),
        }
    }
    Ok(compared)
}

async fn check_host(
    site: &ClusterSite,
    host: &str,
    set: &BackupSet,
) -> Result<(usize, Vec<FileDifference>), StepFailure> {
    let archive = set.manifest.node(host).ok_or_else(|| {
        StepFailure::new(format!("{host} is not in the backup {}", set.manifest.set))
    })?;
    let remote = site.host(host).await?;

    let of_etcd = archive
        .etcd_files
        .certificates
        .iter()
        .map(|path| path.as_str());
    let paths: Vec<_> = PATHS.iter().copied().chain(of_etcd).collect();
    let now: BTreeMap<String, CurrentFiles> = files(&remote, &paths)
        .await?
        .iter()
        .map(|(path, content)| {
            let bytes = content.bytes.expose();
            let now = CurrentFiles {
                sha256: hex::encode(Sha256::digest(bytes)),
                rights: format!("{:04o} {} {}", content.mode, content.owner, content.group),
                certificate: CertificateInfo::read(bytes),
            };
            (path.clone(), now)
        })
        .collect();
    Ok(compare(host, archive, &now))
}

struct CurrentFiles {
    sha256: String,
    rights: String,
    certificate: Option<CertificateInfo>,
}

/// Compares the current files with an archive. Returns the number of files and the differences.
fn compare(
    node: &str,
    archive: &NodeArchive,
    now: &BTreeMap<String, CurrentFiles>,
) -> (usize, Vec<FileDifference>) {
    let of_etcd = &archive.etcd_files.certificates;
    let below =
        |path: &str| is_in_usual_directory(path) || of_etcd.iter().any(|own| **own == *path);
    let then: BTreeMap<&str, _> = archive
        .files
        .iter()
        .filter(|f| f.kind == EntryKind::File && below(&f.path) && !f.path.contains(BEFORE))
        .map(|f| (&*f.path, f))
        .collect();
    let paths: BTreeSet<&str> = then
        .keys()
        .copied()
        .chain(now.keys().map(String::as_str))
        .collect();

    let mut found = Vec::new();
    for path in &paths {
        let mut what = Vec::new();
        match (then.get(path), now.get(*path)) {
            (Some(_), None) => what.push("removed".to_owned()),
            (None, Some(_)) => what.push("added".to_owned()),
            (Some(then), Some(now)) => {
                let rights = format!("{} {} {}", then.mode, then.owner, then.group);
                if rights != now.rights {
                    what.push(format!("mode and owner: {rights}, now {}", now.rights));
                }
                if then.sha256 != now.sha256 {
                    what.extend(certificates(
                        then.certificate.as_ref(),
                        now.certificate.as_ref(),
                    ));
                }
            }
            (None, None) => {}
        }
        if !what.is_empty() {
            found.push(FileDifference {
                node: node.to_owned(),
                path: (*path).to_owned(),
                what,
            });
        }
    }
    (paths.len(), found)
}

/// Describes how a file with changed content differs, by certificate field if it is a certificate.
fn certificates(then: Option<&CertificateInfo>, now: Option<&CertificateInfo>) -> Vec<String> {
    let (Some(then), Some(now)) = (then, now) else {
        return vec!["content changed".to_owned()];
    };

    let day = |at: Timestamp| at.strftime("%F").to_string();
    let fields = [
        ("subject", then.subject.clone(), now.subject.clone()),
        ("issuer", then.issuer.clone(), now.issuer.clone()),
        ("names", then.sans.join(" "), now.sans.join(" ")),
        ("expires", day(then.not_after), day(now.not_after)),
    ];
    let mut what: Vec<String> = fields
        .into_iter()
        .filter(|(_, then, now)| then != now)
        .map(|(field, then, now)| format!("{field}: {then}, now {now}"))
        .collect();

    if then.spki_sha256 != now.spki_sha256 {
        what.push("public key changed".to_owned());
    }
    if what.is_empty() {
        what.push("reissued with the same subject, names and expiry date".to_owned());
    }
    what
}

#[cfg(test)]
#[path = "check_certs_tests.rs"]
mod tests;
