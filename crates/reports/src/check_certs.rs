//! `certs check NODE` checks that a node's certificates are valid for its addresses, before the
//! node is replaced. `backup diff --only certs` shows which certificate files have changed since a backup.

use constcat::concat;
use futures::future::join_all;
use jiff::Timestamp;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::find_certificates::BEFORE;
use kopsrun_backup::manifest::{EntryKind, NodeArchive};
use kopsrun_backup::{BackupSet, PATHS};
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_cluster::machine::layout::{KUBEADM_PKI, KUBESPRAY_ETCD_PKI, KUBESPRAY_PKI};
use kopsrun_facts::certs::credential_paths::locate_api_certificate;
use kopsrun_facts::certs::etcd_member_certs::{self, FileVerdict, LiveAuthorities};
use kopsrun_facts::cluster_identity::newest;
use kopsrun_facts::machine::is_in_usual_directory;
use kopsrun_state::{
    ClusterHost, ClusterState, PlanOutcome, PlanResult, StateReader, UnpackedHostArchive,
    collect_all,
};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::{etcd_hosts, is_member};
use kopsrun_step_engine::host_files::files;
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// Names by which pods call the API server.
const API_NAMES: &[&str] = &["kubernetes", "kubernetes.default", "kubernetes.default.svc"];
/// The usual paths of the API server's certificate. On nodes of kubespray, the second directory is a
/// link to the first.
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
) -> Result<NodeCertificateCheck, OperationError> {
    super::observe_addresses(site).await;
    let mut reader = StateReader::without_run(site);
    let checked = reader.decide(|state| check_node(site, node, set, state));
    Ok(checked.await?)
}

fn check_node(
    site: &ClusterSite,
    node: &str,
    set: Option<&str>,
    state: &ClusterState,
) -> PlanResult<NodeCertificateCheck> {
    let host = state.host(node);
    let archive = if set.is_none() && host.why_unreachable()?.is_none() {
        None
    } else {
        Some(host.unpacked_archive(set)?)
    };
    let from = archive.map_or("the node itself", |archive| archive.set_name.as_str());

    let certificates = collect_all([
        check_member(site, host, archive, state),
        check_api_server(site, host, archive, state),
    ])?
    .concat();
    if certificates.is_empty() {
        let why = format!(
            "nothing to check: {from} has no certificate for {node} in the kubespray or kubeadm directories"
        );
        return Err(OperationError::new(why).into());
    }
    Ok(NodeCertificateCheck {
        node: node.to_owned(),
        from: from.to_owned(),
        certificates,
    })
}

/// Checks the certificates of the host's etcd member: in `archive` or, with `None`, on the host.
fn check_member(
    site: &ClusterSite,
    host: ClusterHost<'_>,
    archive: Option<&UnpackedHostArchive>,
    state: &ClusterState,
) -> PlanResult<Vec<FileVerdict>> {
    let settings = match archive {
        Some(archive) => archive.etcd_settings.clone(),
        None => find_etcd_settings(host)?,
    };
    // If a host of the group `etcd` has no settings, assume kubespray's layout.
    let settings = settings.or_else(|| is_member(site, host.name).then(|| kubespray(host.name)));
    let Some(settings) = settings else {
        return Ok(Vec::new());
    };

    let addresses = site.addresses(host.name).for_etcd();
    let live = find_live_authorities(site, host.name, state)?;
    match archive {
        Some(archive) => host.member_certificates_in(archive, &settings, &addresses, &live),
        None => host.member_certificates(&settings, &addresses, &live),
    }
}

fn find_etcd_settings(host: ClusterHost<'_>) -> PlanResult<Option<EtcdSettings>> {
    let member = host.etcd_instances(EtcdClusterKind::Main)?.into_member();
    let member = member.map_err(|error| OperationError::from_host_io(host.name, error))?;
    Ok(member.map(|member| member.settings))
}

/// Returns the CAs that the other members trust now, from the first etcd host other than `node`
/// that can be read. Empty if there is none, because the other checks work without them.
fn find_live_authorities(
    site: &ClusterSite,
    node: &str,
    state: &ClusterState,
) -> PlanResult<LiveAuthorities> {
    for other in etcd_hosts(site).iter().filter(|host| *host != node) {
        let other = state.host(other);
        if let Ok(Some(settings)) = find_etcd_settings(other).attempt()?
            && let Ok(live) = other.etcd_authorities(&settings).attempt()?
            && !live.is_empty()
        {
            return Ok(live.clone());
        }
    }
    Ok(LiveAuthorities::default())
}

/// Checks the certificate of the host's API server, if it has one: in `archive` or, with `None`, on
/// the host.
fn check_api_server(
    site: &ClusterSite,
    host: ClusterHost<'_>,
    archive: Option<&UnpackedHostArchive>,
    state: &ClusterState,
) -> PlanResult<Vec<FileVerdict>> {
    let names = API_NAMES.iter().map(|&name| name.to_owned());
    let names = names.chain(site.addresses(host.name).for_etcd()).collect();

    let configured = match archive {
        Some(_) => None,
        None => locate_api_certificate(host.machine()?),
    };
    let usual = API_SERVER.iter().copied();
    for path in configured.as_deref().into_iter().chain(usual) {
        let certificate = match archive {
            Some(archive) => host.archived_certificate_at(archive, path)?,
            None => host.certificate_at(path)?,
        };
        if let Some(info) = certificate {
            return Ok(vec![FileVerdict {
                path: path.to_owned(),
                wrong: etcd_member_certs::faults(info, &names, state.now()),
                sans: info.sans.clone(),
                absent: false,
            }]);
        }
    }
    Ok(Vec::new())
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

/// The result of `backup diff --only certs`.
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
) -> Result<BackupComparison, OperationError> {
    let first = hosts
        .first()
        .ok_or_else(|| OperationError::new("no host is selected"))?;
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
) -> Result<(usize, Vec<FileDifference>), OperationError> {
    let archive = set.manifest.node(host).ok_or_else(|| {
        OperationError::new(format!("{host} is not in the backup {}", set.manifest.set))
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
