//! `certs list`: reads every certificate of every node, on disk and served on ports, and rates it
//! by its remaining lifetime.

use super::etcd_files::EtcdFiles;
use super::kubelet_files;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::host_files::fetch;
use crate::facts::machine::read_named_files;
use crate::wording::list_some;
use futures::future::join_all;
use jiff::SignedDuration;
use jiff::Timestamp;
use kopsrun_backup::PATHS;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::find_certificates::{self, FoundCertificate, KeyState, certificates};
use kopsrun_cluster::common_cause::{group_by_cause, merge_hints};
use kopsrun_cluster::machine::layout::{
    ADMIN_KUBECONFIG, BOOTSTRAP_KUBECONFIG, CONTROLLER_MANAGER_KUBECONFIG, KUBELET_KUBECONFIG,
    SCHEDULER_KUBECONFIG, SUPER_ADMIN_KUBECONFIG,
};
use kopsrun_cluster::{RemoteHost, etcd::etcd_settings, pki::port_certificate};
use serde::Serialize;

pub use kopsrun_health::certificate::{CertificateState, ExpiryLimits};

/// The paths with certificates outside of the usual directories: kubeconfigs, and the kubelet's own
/// directory.
const MORE: &[&str] = &[
    ADMIN_KUBECONFIG,
    SUPER_ADMIN_KUBECONFIG,
    CONTROLLER_MANAGER_KUBECONFIG,
    SCHEDULER_KUBECONFIG,
    KUBELET_KUBECONFIG,
    BOOTSTRAP_KUBECONFIG,
    kubelet_files::DIRECTORY,
    "/root/.kube/config",
];

/// The TLS ports of Kubernetes: API server, kubelet, controller manager, scheduler.
const PORTS: &[u16] = &[6443, 10250, 10257, 10259];

/// One certificate on one node.
#[derive(Debug, Clone, Serialize)]
pub struct CertificateLine {
    pub node: String,
    #[serde(flatten)]
    pub found: FoundCertificate,
    pub state: CertificateState,
    /// The whole days until it expires. Negative after it has expired.
    pub days: i64,
    /// The problems of the certificate other than its expiry.
    pub problems: Vec<String>,
}

impl CertificateLine {
    /// Returns false for a kubelet's serving certificate, which the kubelet signs itself and no
    /// client verifies.
    pub(crate) fn is_relied_on(&self) -> bool {
        let place = &self.found.place;
        !place.ends_with("/pki/kubelet.crt") && !place.ends_with(":10250")
    }

    /// Returns true for an expired client certificate of a kubelet. That kubelet can neither report
    /// its status nor renew the certificate.
    pub(crate) fn locks_kubelet_out(&self) -> bool {
        self.state == CertificateState::Expired
            && kubelet_files::is_client_certificate(&self.found.place)
    }
}

/// All certificates, with the earliest expiry first, and the nodes that could not be read.
#[derive(Debug, Clone, Default, Serialize)]
pub struct CertificateListing {
    pub certificates: Vec<CertificateLine>,
    pub unread: Vec<(String, String)>,
    /// Advice about the nodes that could not be read.
    pub advice: Vec<String>,
}

impl CertificateListing {
    pub(crate) fn sort(&mut self) {
        self.certificates.sort_by(|a, b| {
            (a.found.certificate.not_after, &a.node).cmp(&(b.found.certificate.not_after, &b.node))
        });
    }

    /// Returns true if a certificate expires very soon or has another problem, such as a key that
    /// does not match or is world-readable, or if a node can't be read.
    pub fn needs_attention(&self) -> bool {
        let bad = |line: &CertificateLine| {
            line.state >= CertificateState::Critical || !line.problems.is_empty()
        };
        !self.unread.is_empty() || self.certificates.iter().any(bad)
    }
}

/// Returns one sentence for each reason why nodes could not be read.
pub fn describe_unread(unread: &[(String, String)]) -> Vec<String> {
    let causes = group_by_cause(unread.iter().map(|(node, why)| (&**node, &**why))).into_iter();
    causes
        .map(|cause| {
            format!(
                "{} can't be read: {}",
                list_some(&cause.hosts),
                cause.reason
            )
        })
        .collect()
}

/// Reads the certificates of `hosts`, also from the extra paths `more`. Private keys are compared
/// in memory and are not kept.
pub async fn list(
    site: &ClusterSite,
    hosts: &[String],
    more: &[String],
    limits: ExpiryLimits,
) -> CertificateListing {
    let read = join_all(
        hosts
            .iter()
            .map(|host| list_host_certificates(site, host, more)),
    )
    .await;

    let now = Timestamp::now();
    let mut listing = CertificateListing::default();
    for (node, result) in hosts.iter().zip(read) {
        match result {
            Ok((found, damaged)) => {
                let lines = found
                    .into_iter()
                    .map(|found| line(node, found, now, limits));
                listing.certificates.extend(lines);
                for path in damaged {
                    listing
                        .unread
                        .push((node.clone(), format!("{path} is empty or damaged")));
                    listing.advice.push(format!(
                        "bring the file back from a backup set: kopsrun restore certs {node}"
                    ));
                }
            }
            Err(why) => {
                listing.unread.push((node.clone(), why.message));
                listing.advice.extend(why.hints);
            }
        }
    }

    listing.advice = merge_hints(&listing.advice);
    listing.sort();
    listing
}

/// Returns the certificates of one host, and the paths of its damaged files.
async fn list_host_certificates(
    site: &ClusterSite,
    host: &str,
    more: &[String],
) -> Result<(Vec<FoundCertificate>, Vec<String>), StepFailure> {
    let remote = site.host(host).await?;
    let named = read_named_files(site, &remote).await?;
    let mut paths: Vec<&str> = PATHS
        .iter()
        .chain(MORE)
        .copied()
        .chain(more.iter().chain(&named).map(String::as_str))
        .collect();
    let mut tar = fetch(&remote, &paths).await?;
    let mut files =
        crate::engine::host_files::requested_files(tar.expose(), &paths).unwrap_or_default();

    // The search for etcd's files takes three more round trips, and most hosts don't need it.
    if EtcdFiles::names_other_files(site, &remote, &files).await? {
        let etcd = EtcdFiles::read(site, &remote).await?;
        paths.extend(etcd.files.keys().map(String::as_str));
        tar = fetch(&remote, &paths).await?;
        files =
            crate::engine::host_files::requested_files(tar.expose(), &paths).unwrap_or_default();
    }

    let mut found = certificates(tar.expose()).map_err(|error| {
        StepFailure::new(format!("the archive from {host} can't be read: {error}"))
    })?;
    let links = find_certificates::links(tar.expose()).unwrap_or_default();
    found.retain(|certificate| !kubelet_files::is_superseded(&certificate.place, &links));
    found.extend(live(&remote, &found).await);

    // On a worker or a load balancer's host, the certificate served on port 6443 is stored on a
    // control-plane node.
    let control_plane_hosts = crate::engine::groups::control_plane_hosts(site);
    let has_groups = !control_plane_hosts.is_empty()
        || crate::engine::groups::workers(site)
            .iter()
            .any(|worker| worker == host);
    if has_groups && !control_plane_hosts.iter().any(|plane| plane == host) {
        found.retain(|certificate| certificate.place != "tls://127.0.0.1:6443");
    }

    Ok((
        found,
        find_certificates::damaged_files(&files).cloned().collect(),
    ))
}

/// Returns the address and port of an etcd member's URL, or `None` if it does not use TLS.
pub(crate) fn tls_address(url: &str) -> Option<(&str, u16)> {
    let (_, port) = url.strip_prefix("https://")?.rsplit_once(':')?;
    let port = port.trim_end_matches('/').parse().ok()?;
    Some((etcd_settings::host_of(url), port))
}

/// Returns the certificates that the host serves on its ports. Their `key` is `Match` if the
/// certificate is among `on_disk`.
async fn live(remote: &RemoteHost, on_disk: &[FoundCertificate]) -> Vec<FoundCertificate> {
    let settings = etcd_settings::settings(remote).await.ok().flatten();
    let urls = settings.map_or_else(Vec::new, |s| [s.client_urls(), s.peer_urls()].concat());
    let mut places: Vec<_> = urls.iter().filter_map(|url| tls_address(url)).collect();
    places.extend(PORTS.iter().map(|port| ("127.0.0.1", *port)));

    let shown = join_all(
        places
            .iter()
            .map(|(address, port)| port_certificate::server_certificate(remote, address, *port)),
    )
    .await;

    places
        .iter()
        .zip(shown)
        .filter_map(|((address, port), der)| {
            let certificate = CertificateInfo::der(&der?)?;
            let same = |found: &FoundCertificate| found.certificate == certificate;
            Some(FoundCertificate {
                place: format!("tls://{address}:{port}"),
                key: if on_disk.iter().any(same) {
                    KeyState::Match
                } else {
                    KeyState::None
                },
                certificate,
                key_mode: None,
            })
        })
        .collect()
}

fn line(
    node: &str,
    found: FoundCertificate,
    now: Timestamp,
    limits: ExpiryLimits,
) -> CertificateLine {
    let left = found.certificate.not_after.duration_since(now);
    let state = limits.state(left);

    let mut problems = Vec::new();
    if found.key == KeyState::Mismatch {
        problems.push("its key file doesn't match the certificate".to_owned());
    }
    let open = |mode: &String| u32::from_str_radix(mode, 8).is_ok_and(|m| m & 0o007 != 0);
    if let Some(mode) = found.key_mode.as_ref().filter(|mode| open(mode)) {
        problems.push(format!("its key is world-readable (mode {mode})"));
    }
    // A control-plane component without a configured certificate creates a new one in memory at
    // each start.
    let is_their_own = found.certificate.subject.starts_with("CN=localhost@");
    if found.place.starts_with("tls://") && found.key == KeyState::None && !is_their_own {
        problems.push(
            "the served certificate is no longer on disk: restart the process to load the new one"
                .to_owned(),
        );
    }

    CertificateLine {
        node: node.to_owned(),
        state,
        days: left.as_secs().div_euclid(86_400),
        problems,
        found,
    }
}

/// Certificates that expire within this time are reported.
pub const EXPIRY_WARNING_PERIOD: SignedDuration = SignedDuration::from_hours(30 * 24);

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::SignedDuration;

    #[test]
    fn an_end_is_judged_by_its_distance() {
        let now: Timestamp = "2026-11-21T00:00:00Z".parse().expect("a time");
        let limits = ExpiryLimits {
            warning: SignedDuration::from_hours(30 * 24),
            critical: SignedDuration::from_hours(7 * 24),
        };
        for (end, state, days) in [
            ("2026-11-20T23:59:59Z", CertificateState::Expired, -1),
            ("2026-11-21T00:00:00Z", CertificateState::Expired, 0),
            ("2026-11-28T00:00:00Z", CertificateState::Critical, 7),
            ("2026-11-28T00:00:01Z", CertificateState::Warning, 7),
            ("2026-12-21T00:00:01Z", CertificateState::Fine, 30),
        ] {
            let found = FoundCertificate {
                place: "/x.crt".to_owned(),
                certificate: CertificateInfo {
                    subject: String::new(),
                    issuer: String::new(),
                    sans: Vec::new(),
                    not_after: end.parse().expect("a time"),
                    ca: false,
                    spki_sha256: String::new(),
                },
                key: KeyState::Match,
                key_mode: Some("0640".to_owned()),
            };
            let line = line("node1", found, now, limits);
            assert_eq!((line.state, line.days), (state, days), "{end}");
            assert!(line.problems.is_empty());
        }
    }
}
