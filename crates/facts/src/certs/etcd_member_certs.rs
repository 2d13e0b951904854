//! Checks that certificates are usable for an etcd member at its addresses. `certs check` shows the
//! result. `replace-node` checks the certificates that it will install, before it changes anything.

use super::certificate_summary::CertificateSummary;
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::find_certificates::{KeyState, key_of};
use kopsrun_cluster::etcd::etcd_settings::{self, EtcdSettings};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::pki::chain::build_chain;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The least time for which the certificates of a replaced member must still be valid.
pub(crate) const MIN_VALIDITY: SignedDuration = SignedDuration::from_hours(24);

/// The prefixes of the settings for clients and for peers. Each has its own certificate, key and
/// CAs.
const KINDS: [&str; 2] = ["", "PEER_"];

/// The CAs that a running member trusts, for each of [`KINDS`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LiveAuthorities(BTreeMap<String, Vec<CertificateSummary>>);

impl LiveAuthorities {
    pub async fn read(
        host_access: &dyn HostAccess,
        settings: &EtcdSettings,
    ) -> Result<Self, OperationError> {
        let mut live = Self::default();
        for kind in KINDS {
            let Some(path) = settings.get(&format!("{kind}TRUSTED_CA_FILE")) else {
                continue;
            };
            let content = host_access.read(path).await;
            let content =
                content.map_err(|error| OperationError::from_host_io(host_access.host(), error))?;
            if let Some(pem) = content {
                let trusted = IssuedCertificate::read_all(pem.expose()).into_iter();
                let trusted = trusted.map(CertificateSummary::from).collect();
                live.0.insert(kind.to_owned(), trusted);
            }
        }
        Ok(live)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the paths that [`Self::read`] reads, as one text.
    pub fn describe_paths(settings: &EtcdSettings) -> String {
        let paths = KINDS.map(|kind| settings.get(&format!("{kind}TRUSTED_CA_FILE")));
        format!("{paths:?}")
    }

    /// Returns the CAs for one of [`KINDS`], or `None` if they are unknown.
    fn list_trusted(&self, kind: &str) -> Result<Option<Vec<IssuedCertificate>>, OperationError> {
        let Some(summaries) = self.0.get(kind) else {
            return Ok(None);
        };
        let mut trusted = Vec::new();
        for summary in summaries {
            trusted.push(IssuedCertificate::clone(&*summary.require_whole()?));
        }
        Ok(Some(trusted))
    }
}

/// The verdict on one file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileVerdict {
    pub path: String,
    pub sans: Vec<String>,
    /// The problems of the file. Empty if there are none.
    pub wrong: Vec<String>,
    /// True if the file does not exist.
    #[serde(skip)]
    pub absent: bool,
}

/// A required certificate: its path, its key and CA files, and the names that it must cover.
#[derive(Debug, Clone, PartialEq, Eq)]
struct WantedCertificate {
    path: String,
    key: Option<String>,
    authority: Option<String>,
    /// The prefix of its settings: one of [`KINDS`].
    kind: &'static str,
    names: BTreeSet<String>,
}

/// The content of the files of a [`WantedCertificate`].
#[derive(Debug, Default)]
struct CertificateFiles {
    certificate: Option<CertificateInfo>,
    /// The trusted CA in which the certificate's chain ends. Without a chain, the first trusted CA.
    authority: Option<CertificateInfo>,
    /// The intermediate CAs of the chain.
    intermediates: Vec<CertificateInfo>,
    key: Option<KeyState>,
    /// True if the certificate has a chain to a trusted CA.
    signed: bool,
    /// True if the running members trust other CAs.
    is_foreign: bool,
}

impl CertificateFiles {
    fn parse(
        pem: &[u8],
        key: Option<&[u8]>,
        bundle: &[u8],
        live: Option<&[IssuedCertificate]>,
    ) -> Self {
        let now = Timestamp::now();
        let [presented, trusted] = [pem, bundle].map(IssuedCertificate::read_all);
        let chain = build_chain(&presented, &trusted, now);
        let above = chain.iter().flatten();
        let mut above: Vec<_> = above
            .filter_map(|ca| CertificateInfo::der(&ca.der))
            .collect();
        let is_foreign = |live: &[IssuedCertificate]| match chain {
            Some(_) => build_chain(&presented, live, now).is_none(),
            None => !trusted.iter().any(|ca| live.contains(ca)),
        };

        Self {
            certificate: CertificateInfo::read(pem),
            key: key.map(|key| key_of(pem, key)),
            signed: chain.is_some(),
            is_foreign: live.is_some_and(is_foreign),
            authority: above.pop().or_else(|| CertificateInfo::read(bundle)),
            intermediates: above,
        }
    }
}

/// Returns the names and addresses that each certificate in `settings` must cover, keyed by its
/// path.
pub(crate) fn required_names(settings: &EtcdSettings) -> BTreeMap<String, BTreeSet<String>> {
    let all = required_certificates(settings, &BTreeSet::new());
    let mut names: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for wanted in all {
        names.entry(wanted.path).or_default().extend(wanted.names);
    }
    names
}

/// Returns a hash of all that [`check_member_certificates`] takes from these arguments.
pub fn hash_requirements(
    settings: &EtcdSettings,
    addresses: &BTreeSet<String>,
    live: &LiveAuthorities,
) -> String {
    let required = required_certificates(settings, addresses);
    let text = format!("{required:?} {}", serde_json::json!(live));
    hex::encode(&Sha256::digest(text)[..8])
}

/// Checks the certificates that `settings` name, as they are on the host behind `host_access`.
pub async fn check_member_certificates(
    host_access: &dyn HostAccess,
    settings: &EtcdSettings,
    addresses: &BTreeSet<String>,
    live: &LiveAuthorities,
) -> Result<Vec<FileVerdict>, OperationError> {
    let mut verdicts = Vec::new();
    for wanted in required_certificates(settings, addresses) {
        let files = read_certificate(host_access, &wanted, live).await?;
        verdicts.push(check_file(&wanted, &files, Timestamp::now()));
    }
    Ok(verdicts)
}

async fn read_certificate(
    host_access: &dyn HostAccess,
    wanted: &WantedCertificate,
    live: &LiveAuthorities,
) -> Result<CertificateFiles, OperationError> {
    let read = async |path: Option<&String>| match path {
        Some(path) => host_access
            .read(path)
            .await
            .map_err(|error| OperationError::from_host_io(host_access.host(), error)),
        None => Ok(None),
    };

    let Some(certificate) = read(Some(&wanted.path)).await? else {
        return Ok(CertificateFiles::default());
    };
    let authority = read(wanted.authority.as_ref()).await?;
    let key = read(wanted.key.as_ref()).await?;

    Ok(CertificateFiles::parse(
        certificate.expose(),
        key.as_ref().map(|key| key.expose().as_slice()),
        authority
            .as_ref()
            .map_or(&[][..], |bundle| bundle.expose().as_slice()),
        live.list_trusted(wanted.kind)?.as_deref(),
    ))
}

/// Returns the certificates that a member needs for clients and for peers. If one file serves both,
/// as in kubespray, it must cover the names of both.
fn required_certificates(
    settings: &EtcdSettings,
    addresses: &BTreeSet<String>,
) -> Vec<WantedCertificate> {
    let kinds = KINDS
        .into_iter()
        .zip([settings.client_urls(), settings.peer_urls()]);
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
        let mut names: BTreeSet<String> = hosts.collect();
        // A member whose URLs have only DNS names needs no IP address in its certificate.
        if names.is_empty() || names.iter().any(|name| name.parse::<IpAddr>().is_ok()) {
            names.extend(addresses.iter().cloned());
            // The API server on the same host connects through localhost.
            if kind.is_empty() {
                names.insert("127.0.0.1".to_owned());
            }
        }

        let authority = file("TRUSTED_CA");
        match all
            .iter_mut()
            .find(|other| other.path == path && other.authority == authority)
        {
            Some(both) => both.names.extend(names),
            None => all.push(WantedCertificate {
                path,
                key: file("KEY"),
                authority,
                kind,
                names,
            }),
        }
    }
    all
}

fn check_file(wanted: &WantedCertificate, files: &CertificateFiles, now: Timestamp) -> FileVerdict {
    let Some(info) = &files.certificate else {
        return FileVerdict {
            path: wanted.path.clone(),
            sans: Vec::new(),
            wrong: vec!["the file is missing".to_owned()],
            absent: true,
        };
    };

    let mut wrong: Vec<String> = faults(info, &wanted.names, now);
    match (&wanted.key, files.key) {
        (Some(path), None) => wrong.push(format!("its key {path} is missing")),
        (Some(path), Some(KeyState::Mismatch | KeyState::None)) => {
            wrong.push(format!("the key {path} doesn't match it"));
        }
        _ => {}
    }

    match (&wanted.authority, &files.authority) {
        (Some(path), None) => wrong.push(format!("its CA {path} is missing")),
        (Some(path), Some(authority)) => {
            if !files.signed {
                wrong.push(format!(
                    "it was signed by '{}', not by the CA in {path} ('{}')",
                    info.issuer, authority.subject
                ));
            }
            if let Some(fault) = expiry_warning(authority, now) {
                wrong.push(format!("its CA {path}: {fault}"));
            }
            for ca in &files.intermediates {
                let fault = expiry_warning(ca, now);
                wrong.extend(fault.map(|fault| format!("its CA '{}': {fault}", ca.subject)));
            }
            if files.is_foreign {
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

/// Returns the problems of a certificate: the `names` that it lacks, and a near or past expiry.
pub fn faults(info: &CertificateInfo, names: &BTreeSet<String>, now: Timestamp) -> Vec<String> {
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
        end if end < now + MIN_VALIDITY => Some(format!("it expires on {day}")),
        _ => None,
    }
}

#[cfg(test)]
#[path = "etcd_member_certs_tests.rs"]
mod tests;
