//! Lists every certificate of every node, on disk and served on ports, and rates it by its remaining
//! lifetime.

use super::host_certificates::HostCertificates;
use super::kubelet_files;
use futures::future::join_all;
use jiff::SignedDuration;
use jiff::Timestamp;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::find_certificates::{FoundCertificate, KeyState};
use kopsrun_cluster::common_cause::group_by_cause;
use kopsrun_cluster::{RemoteHost, etcd::etcd_settings, pki::port_certificate};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::OperatorHint;
use kopsrun_step_engine::wording::list_some;
use serde::{Deserialize, Serialize};

pub use kopsrun_health::certificate::{CertificateState, ExpiryLimits};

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
    pub fn is_relied_on(&self) -> bool {
        let place = &self.found.place;
        !place.ends_with("/pki/kubelet.crt") && !place.ends_with(":10250")
    }

    /// Returns true for an expired client certificate of a kubelet. That kubelet can neither report
    /// its status nor renew the certificate.
    pub fn locks_kubelet_out(&self) -> bool {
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
    pub advice: Vec<OperatorHint>,
}

impl CertificateListing {
    pub fn sort(&mut self) {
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

/// Rates the certificates of one host: first those in its files, then those on its ports.
pub fn rate_certificates(
    node: &str,
    stored: &HostCertificates,
    served: &[&ServedCertificate],
    now: Timestamp,
    limits: ExpiryLimits,
) -> Vec<CertificateLine> {
    let mut found = Vec::new();
    for file in &stored.files {
        let all = file.certificates.iter();
        let relevant = all.filter(|stored| file.usage.is_relevant(&stored.summary, now));
        found.extend(relevant.map(|stored| FoundCertificate {
            place: match &stored.entry {
                Some(entry) => format!("{}#{entry}", file.path),
                None => file.path.clone(),
            },
            certificate: stored.summary.to_info(),
            key: stored.key,
            key_mode: stored.key_mode.clone(),
        }));
    }

    // For a served certificate, `Match` means that it is also on disk.
    for served in served {
        let mut on_disk = stored.files.iter().flat_map(|file| &file.certificates);
        let is_on_disk = on_disk.any(|stored| stored.summary.to_info() == served.certificate);
        found.push(FoundCertificate {
            place: served.place.clone(),
            certificate: served.certificate.clone(),
            key: if is_on_disk {
                KeyState::Match
            } else {
                KeyState::None
            },
            key_mode: None,
        });
    }

    let lines = found.into_iter();
    lines.map(|found| line(node, found, now, limits)).collect()
}

/// The certificate that a port of a host serves.
#[derive(Debug, Serialize, Deserialize)]
pub struct ServedCertificate {
    /// The port, as `tls://ADDRESS:PORT`.
    place: String,
    certificate: CertificateInfo,
}

impl ServedCertificate {
    /// Returns true for port 6443 of a worker or of a load balancer's host. Its certificate is
    /// stored on a control-plane node.
    pub fn is_forwarded(&self, site: &ClusterSite, host: &str) -> bool {
        if self.place != "tls://127.0.0.1:6443" {
            return false;
        }
        let control_plane_hosts = groups::control_plane_hosts(site);
        let has_host = |hosts: &[String]| hosts.iter().any(|name| name == host);
        let has_groups = !control_plane_hosts.is_empty() || has_host(&groups::workers(site));
        has_groups && !has_host(&control_plane_hosts)
    }
}

/// Returns the address and port of an etcd member's URL, or `None` if it does not use TLS.
pub fn tls_address(url: &str) -> Option<(&str, u16)> {
    let (_, port) = url.strip_prefix("https://")?.rsplit_once(':')?;
    let port = port.trim_end_matches('/').parse().ok()?;
    Some((etcd_settings::host_of(url), port))
}

/// Returns the certificates on the ports of etcd and Kubernetes. A port that doesn't answer is left
/// out.
pub async fn read_served(remote: &RemoteHost) -> Vec<ServedCertificate> {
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
            Some(ServedCertificate {
                place: format!("tls://{address}:{port}"),
                certificate: CertificateInfo::der(&der?)?,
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
