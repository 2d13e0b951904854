//! Reads the certificates of all hosts. This module changes nothing, and no key leaves its host.

use super::facts::{
    CertificateLocation, LeafCertificate, RenewIntent, RenewOptions, SigningAuthority,
};
use super::{COMMAND, INTENT};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::host_files;
use crate::engine::{RunContext, StepFailure};
use crate::facts::certs::etcd_files::EtcdFiles;
use crate::facts::certs::kubelet_files;
use crate::facts::machine::is_in_usual_directory;
use crate::facts::machine::read_named_files;
use base64::Engine as _;
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::find_certificates::{self, HostFile};
use kopsrun_backup::{HostRoles, PATHS};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::layout::{
    ADMIN_KUBECONFIG, CONTROLLER_MANAGER_KUBECONFIG, KUBELET_KUBECONFIG, SCHEDULER_KUBECONFIG,
    SUPER_ADMIN_KUBECONFIG,
};
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use std::collections::{BTreeMap, BTreeSet};

/// The kubeconfigs that contain client certificates.
const KUBECONFIGS: &[&str] = &[
    ADMIN_KUBECONFIG,
    SUPER_ADMIN_KUBECONFIG,
    CONTROLLER_MANAGER_KUBECONFIG,
    SCHEDULER_KUBECONFIG,
    "/root/.kube/config",
    KUBELET_KUBECONFIG,
];
const CLIENT: &str = "client-certificate-data:";
/// The time for which an unfinished renewal can be continued.
const MAX_RENEWAL_AGE: SignedDuration = SignedDuration::from_hours(24);

pub(super) struct RenewAccess {
    pub(super) remotes: BTreeMap<String, RemoteHost>,
    pub(super) leaves: Vec<LeafCertificate>,
    pub(super) authorities: Vec<SigningAuthority>,
    /// Every CA on the selected hosts, with or without its key.
    pub(super) trusted: Vec<IssuedCertificate>,
    /// A note for each file that should hold a certificate or a key, and doesn't.
    pub(super) damaged: Vec<String>,
}

impl RenewAccess {
    pub(super) fn list_issuers(&self) -> Vec<String> {
        self.leaves
            .iter()
            .map(|leaf| leaf.issued.issuer.clone())
            .collect()
    }
}

pub(super) async fn gather(
    site: &ClusterSite,
    options: &RenewOptions,
) -> Result<RenewAccess, StepFailure> {
    let all = site.inventory.hosts();
    let read = join_all(all.iter().map(|host| async move {
        let remote = site.host(host).await?;
        let (etcd, named) = tokio::try_join!(
            EtcdFiles::read(site, &remote),
            read_named_files(site, &remote)
        )?;
        let paths: Vec<&str> = PATHS
            .iter()
            .chain(KUBECONFIGS)
            .chain([&kubelet_files::DIRECTORY])
            .copied()
            .chain(
                options
                    .paths
                    .iter()
                    .chain(etcd.files.keys())
                    .chain(&named)
                    .map(String::as_str),
            )
            .collect();

        let (mut files, links) = host_files::files_and_links(&remote, &paths).await?;
        files.retain(|path, _| {
            let is_wanted = !path.starts_with(kubelet_files::DIRECTORY)
                || kubelet_files::is_rotated(path)
                || options.names_path(path);
            is_wanted && !kubelet_files::is_superseded(path, &links)
        });
        Ok::<_, StepFailure>((remote, files, etcd))
    }))
    .await;

    let mut observed = RenewAccess {
        remotes: BTreeMap::new(),
        leaves: Vec::new(),
        authorities: Vec::new(),
        trusted: Vec::new(),
        damaged: Vec::new(),
    };
    let roles = site.roles();
    let mut unread = Vec::new();
    for (host, result) in all.iter().map(ToString::to_string).zip(read) {
        match result {
            Ok((remote, files, etcd)) => {
                observed.sort(&host, roles(&host), &files, &etcd);
                if options.hosts.contains(&host) {
                    let all = files
                        .values()
                        .flat_map(|file| IssuedCertificate::read_all(file.bytes.expose()));
                    observed.trusted.extend(all.filter(|issued| issued.ca));
                    let damaged = find_certificates::damaged_files(&files);
                    observed.damaged.extend(damaged.map(|path| {
                        format!("not renewed: {path} on {host} is empty or damaged; to bring it back: kopsrun restore certs {host}")
                    }));
                }
                observed.remotes.insert(host, remote);
            }
            // A host that is not selected is read only for its CA keys. Without it, the signing CA
            // is found on another host, or reported as missing.
            Err(_) if !options.hosts.contains(&host) => {}
            Err(why) => unread.push((host, why)),
        }
    }

    if unread.is_empty() {
        return Ok(observed);
    }

    let hosts: Vec<&str> = unread.iter().map(|(host, _)| host.as_str()).collect();
    let names = hosts.join(", ");
    let limit = crate::engine::groups::advise_limit(site, &options.hosts, &hosts);
    let failure = StepFailure::new(format!(
        "{names} can't be read, so old certificates would stay"
    ));
    Err(failure
        .with_causes(&unread)
        .hint(format!("or renew only the other hosts: {limit}")))
}

impl RenewAccess {
    /// Adds the leaf certificates and the signing CAs among a host's files.
    fn sort(
        &mut self,
        host: &str,
        roles: HostRoles,
        files: &BTreeMap<String, HostFile>,
        etcd: &EtcdFiles,
    ) {
        for (path, content) in files {
            let Some(issued) = certificate(content.bytes.expose()) else {
                continue;
            };
            if !issued.ca {
                let place = CertificateLocation {
                    host: host.to_owned(),
                    path: path.clone(),
                    rights: content.rights(),
                };
                // A kubeconfig has no separate key file.
                let key = if data(content.bytes.expose()).is_none() {
                    find_certificates::find_key(path, files)
                } else {
                    None
                };
                self.leaves.push(LeafCertificate {
                    place,
                    roles,
                    issued,
                    key,
                    is_read_by_etcd: etcd.is_named(path),
                });
            }
        }

        for found in find_certificates::find_authorities(files) {
            let is_of_etcd =
                etcd.files.contains_key(&found.path) && !is_in_usual_directory(&found.path);
            let authority = SigningAuthority::new(host, roles, found.issued, found.path, found.key);
            self.authorities.extend(authority.map(|mut authority| {
                authority.is_of_etcd |= is_of_etcd;
                authority
            }));
        }
    }
}

/// Returns the client certificate of a kubeconfig, or the first certificate of a PEM file. Returns
/// `None` if the file has neither.
pub(super) fn certificate(content: &[u8]) -> Option<IssuedCertificate> {
    match data(content) {
        Some(data) => IssuedCertificate::read(
            &base64::engine::general_purpose::STANDARD
                .decode(data)
                .ok()?,
        ),
        None => IssuedCertificate::read(content),
    }
}

/// Returns the value of the first `client-certificate-data:`, or `None` if there is none.
fn data(content: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(content).ok()?;
    let after = &text[text.find(CLIENT)? + CLIENT.len()..];
    let line = after.lines().next()?.trim();
    Some(line.trim_matches(['"', '\'']))
}

/// Returns the file's content with `new` in place of its first certificate, and all else unchanged.
/// Returns `None` if the file has no certificate.
pub(super) fn replace_certificate(content: &[u8], new: &IssuedCertificate) -> Option<Vec<u8>> {
    let text = std::str::from_utf8(content).ok()?;
    if let Some(old) = data(content) {
        let at = text.find(CLIENT)? + CLIENT.len();
        let at = at + text[at..].find(old)?;
        let engine = base64::engine::general_purpose::STANDARD;
        let chain = String::from_utf8(engine.decode(old).ok()?).ok()?;
        let new = engine.encode(replace_first_block(&chain, new)?);
        return Some([&text[..at], &new, &text[at + old.len()..]].concat().into());
    }
    replace_first_block(text, new)
}

fn replace_first_block(text: &str, new: &IssuedCertificate) -> Option<Vec<u8>> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let begin = text.find(BEGIN)?;
    let end = begin + text[begin..].find(END)? + END.len();
    let after = text[end..].trim_start_matches(['\r', '\n']);
    Some([&text[..begin], &new.pem(), after].concat().into())
}

/// Returns the intent of this run or of the newest unfinished one, if it is recent and has the same
/// options. Otherwise returns a new intent.
pub(super) fn intent(cx: &RunContext, options: &RenewOptions) -> Result<RenewIntent, StepFailure> {
    let now = Timestamp::now();
    let options = RenewOptions {
        is_best_effort: false,
        ..options.clone()
    };
    let earlier = cx.find_intent::<RenewIntent>(&[COMMAND], INTENT, |_| true)?;
    let earlier = earlier.map(|(_, intent)| intent).filter(|intent| {
        intent.options == options && now.duration_since(intent.begin) < MAX_RENEWAL_AGE
    });

    let begin = now - super::facts::SKEW;
    Ok(earlier.unwrap_or(RenewIntent {
        options,
        begin: Timestamp::from_second(begin.as_second()).unwrap_or(begin),
        healthy_hosts: BTreeSet::new(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_certificate_of_a_file_is_replaced() {
        let sign = |name: &str| {
            let key = rcgen::KeyPair::generate().expect("a key");
            let params = rcgen::CertificateParams::new(vec![name.to_owned()]).expect("names");
            params.self_signed(&key).expect("signed").pem()
        };
        let old = sign("old");
        let chain = sign("chain");
        let new = sign("new");
        let issued = IssuedCertificate::read(new.as_bytes()).expect("read");
        let normal = |text: &str| text.replace('\r', "");

        let file =
            format!("-----BEGIN PRIVATE KEY-----\nAA==\n-----END PRIVATE KEY-----\n{old}{chain}");
        let after = replace_certificate(file.as_bytes(), &issued).expect("replaced");
        let wanted = file.replace(&old, &new);
        assert_eq!(normal(&String::from_utf8_lossy(&after)), normal(&wanted));

        let encode = |pem: &str| base64::engine::general_purpose::STANDARD.encode(pem);
        let config = format!(
            "users:\n- name: admin\n  user:\n    client-certificate-data: {}\n    client-key-data: QUFB\n",
            encode(&format!("{old}{chain}"))
        );
        assert_eq!(
            certificate(config.as_bytes()),
            IssuedCertificate::read(old.as_bytes())
        );
        let after = replace_certificate(config.as_bytes(), &issued).expect("replaced");
        assert_eq!(data(&after), Some(&*encode(&(issued.pem() + &chain))));
        assert_eq!(certificate(&after), Some(issued));
        assert!(String::from_utf8_lossy(&after).ends_with("\n    client-key-data: QUFB\n"));
    }
}
