//! Whether certificates serve a member of etcd at its addresses: what `certs check` shows, and what `replace-node` asks of
//! those that it puts in place, before it changes anything.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::etcd::GROUP;
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::find_certificates::{KeyState, key_of};
use kopsrun_cluster::etcd::etcd_settings::{self, EtcdSettings};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use serde::Serialize;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// A member that is replaced should live longer than this with its certificates.
pub(crate) const LEAST: SignedDuration = SignedDuration::from_hours(24);
/// Variables of the inventory that name addresses of a member.
const ADDRESSES: &[&str] = &["etcd_access_address", "etcd_address", "access_ip", "ip"];

/// The verdict on one file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FileVerdict {
    pub path: String,
    pub sans: Vec<String>,
    /// What is wrong with it; empty: nothing.
    pub wrong: Vec<String>,
    /// There is no such file.
    #[serde(skip)]
    pub absent: bool,
}

/// A certificate, what belongs to it, and the names that others call its owner by.
#[derive(Debug, Clone, PartialEq, Eq)]
struct WantedCertificate {
    path: String,
    key: Option<String>,
    authority: Option<String>,
    names: BTreeSet<String>,
}

/// What lies at the paths of a [`WantedCertificate`].
#[derive(Debug, Default)]
struct CertificateFiles {
    certificate: Option<CertificateInfo>,
    authority: Option<CertificateInfo>,
    key: Option<KeyState>,
    /// The authority's key has signed it.
    signed: bool,
}

/// Addresses of a node as the inventory has them. Behind a bastion or a load balancer, that of SSH is another's.
pub(crate) fn addresses(site: &ClusterSite, node: &str) -> BTreeSet<String> {
    let told = |names: &[&str]| -> BTreeSet<String> {
        let texts = names.iter().filter_map(|name| (site.variable)(node, name));
        texts
            .filter(|text| text.parse::<IpAddr>().is_ok())
            .collect()
    };
    match told(ADDRESSES) {
        none if none.is_empty() => told(&["ansible_host"]),
        told => told,
    }
}

/// The authority that the others have now: of the first other host of the group that can be read.
pub(crate) async fn live_authority(site: &ClusterSite, node: &str) -> Option<CertificateInfo> {
    let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
    for other in group.iter().filter(|host| host.as_ref() != node) {
        if let Ok(remote) = site.host(other).await
            && let Ok(Some(settings)) = etcd_settings::settings(&remote).await
            && let Some(path) = settings.get("TRUSTED_CA_FILE")
            && let Ok(Some(content)) = remote.read(path).await
        {
            return CertificateInfo::read(content.expose());
        }
    }
    None
}

/// Judge the certificates that these settings name, as they are behind `host_access`. `live` is the authority that the cluster has now.
pub(crate) async fn check_member_certificates(
    host_access: &dyn HostAccess,
    settings: &EtcdSettings,
    addresses: &BTreeSet<String>,
    live: Option<&CertificateInfo>,
) -> Result<Vec<FileVerdict>, StepFailure> {
    let mut verdicts = Vec::new();
    for wanted in required_certificates(settings, addresses) {
        let there = read_certificate(host_access, &wanted).await?;
        verdicts.push(check_file(&wanted, &there, live, Timestamp::now()));
    }
    Ok(verdicts)
}

async fn read_certificate(
    host_access: &dyn HostAccess,
    wanted: &WantedCertificate,
) -> Result<CertificateFiles, StepFailure> {
    let read = async |path: Option<&String>| match path {
        Some(path) => host_access
            .read(path)
            .await
            .map_err(|error| StepFailure::from_host_io(host_access.host(), error)),
        None => Ok(None),
    };
    let Some(certificate) = read(Some(&wanted.path)).await? else {
        return Ok(CertificateFiles::default());
    };
    let authority = read(wanted.authority.as_ref()).await?;
    let key = read(wanted.key.as_ref()).await?;
    let pem = certificate.expose();
    Ok(CertificateFiles {
        certificate: CertificateInfo::read(pem),
        key: key.map(|key| key_of(pem, key.expose())),
        signed: authority.as_ref().is_some_and(|authority| {
            let both =
                IssuedCertificate::read(pem).zip(IssuedCertificate::read(authority.expose()));
            both.is_some_and(|(certificate, authority)| certificate.signed_by(&authority))
        }),
        authority: authority.and_then(|a| CertificateInfo::read(a.expose())),
    })
}

/// Certificates for clients and for peers; one file for both, as kubespray has it, is asked for all.
fn required_certificates(
    settings: &EtcdSettings,
    addresses: &BTreeSet<String>,
) -> Vec<WantedCertificate> {
    let kinds = [
        ("", settings.client_urls()),
        ("PEER_", settings.peer_urls()),
    ];
    let mut all: Vec<WantedCertificate> = Vec::new();
    for (kind, urls) in kinds {
        let file = |name: &str| {
            settings
                .get(&format!("{kind}{name}_FILE"))
                .map(str::to_owned)
        };
        let Some(path) = file("CERT") else { continue };
        let hosts = urls
            .iter()
            .map(|url| etcd_settings::host_of(url).to_owned());
        let mut names: BTreeSet<String> = hosts.chain(addresses.iter().cloned()).collect();
        // So does the API server beside it come.
        if kind.is_empty() {
            names.insert("127.0.0.1".to_owned());
        }
        match all.iter_mut().find(|one| one.path == path) {
            Some(both) => both.names.extend(names),
            None => all.push(WantedCertificate {
                path,
                key: file("KEY"),
                authority: file("TRUSTED_CA"),
                names,
            }),
        }
    }
    all
}

fn check_file(
    wanted: &WantedCertificate,
    there: &CertificateFiles,
    live: Option<&CertificateInfo>,
    now: Timestamp,
) -> FileVerdict {
    let Some(info) = &there.certificate else {
        return FileVerdict {
            path: wanted.path.clone(),
            sans: Vec::new(),
            wrong: vec!["the file is missing".to_owned()],
            absent: true,
        };
    };
    let mut wrong: Vec<String> = faults(info, &wanted.names, now);
    match (&wanted.key, there.key) {
        (Some(path), None) => wrong.push(format!("its key {path} is missing")),
        (Some(path), Some(KeyState::Mismatch | KeyState::None)) => {
            wrong.push(format!("the key {path} doesn't match it"));
        }
        _ => {}
    }
    match (&wanted.authority, &there.authority) {
        (Some(path), None) => wrong.push(format!("its CA {path} is missing")),
        (Some(path), Some(authority)) => {
            if !there.signed {
                wrong.push(format!(
                    "it was signed by '{}', not by the CA in {path} ('{}')",
                    info.issuer, authority.subject
                ));
            }
            if let Some(fault) = expiry_warning(authority, now) {
                wrong.push(format!("its CA {path}: {fault}"));
            }
            if live.is_some_and(|live| live.spki_sha256 != authority.spki_sha256) {
                wrong.push(format!("{path} is not the CA that the cluster uses now"));
            }
        }
        (None, _) => {}
    }
    FileVerdict {
        path: wanted.path.clone(),
        sans: info.sans.clone(),
        wrong,
        absent: false,
    }
}

/// Names that a certificate lacks, and its end when it is near.
pub(crate) fn faults(
    info: &CertificateInfo,
    names: &BTreeSet<String>,
    now: Timestamp,
) -> Vec<String> {
    let lacking = names.iter().filter(|name| !info.covers_host(name));
    let lacking: Vec<&str> = lacking.map(String::as_str).collect();
    let names = (!lacking.is_empty()).then(|| {
        format!(
            "it is not issued for {}, only for {}",
            lacking.join(", "),
            info.sans.join(", ")
        )
    });
    names.into_iter().chain(expiry_warning(info, now)).collect()
}

fn expiry_warning(info: &CertificateInfo, now: Timestamp) -> Option<String> {
    let day = info.not_after.strftime("%F");
    match info.not_after {
        end if end < now => Some(format!("it expired on {day}")),
        end if end < now + LEAST => Some(format!("it expires on {day}")),
        _ => None,
    }
}

#[cfg(test)]
#[path = "etcd_member_certs_tests.rs"]
mod tests;
