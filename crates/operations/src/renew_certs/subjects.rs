//! Decides by their subject which certificates are renewed without being named with `--path`.
//! Renewing a certificate extends somebody's access to the cluster.

use super::facts::LeafCertificate;
use jiff::Timestamp;
use kopsrun_backup::HostRoles;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_facts::certs::certificate_summary::CertificateSummary;

/// The prefixes of the common names that kubeadm, kubespray and etcd's own guide give to
/// control-plane components.
const CONTROL_PLANE_NAMES: [&str; 8] = [
    "etcd",
    "front-proxy-client",
    "kube-admin",
    "kube-apiserver",
    "kube-etcd-",
    "kubernetes",
    "system:kube-",
    "system:node:",
];
const CONTROL_PLANE_WHOLE_NAMES: [&str; 4] = ["admin", "client", "peer", "server"];
/// Certificates that kubeadm issues for the machine's host name, which may differ from its name in
/// the inventory.
const NAMED_AFTER_MACHINE: [&str; 2] = ["/etcd/peer.crt", "/etcd/server.crt"];
/// The prefixes before a worker's name in the common names of its own certificates.
const WORKER_PREFIXES: [&str; 4] = ["", "etcd-node-", "system:kube-proxy:", "system:node:"];
const WORKER_GROUPS: [&str; 3] = ["system:kube-proxy", "system:node-proxier", "system:nodes"];

/// Returns why this file is renewed only if the operator names it, or `None` if it is renewed
/// anyway.
pub(super) fn reason_to_leave(leaf: &LeafCertificate, now: Timestamp) -> Option<String> {
    check_leaf(leaf, now).or_else(|| {
        let why = "because kopsrun would not restart the process that reads it";
        leaf.has_unknown_reader.then(|| why.to_owned())
    })
}

/// Like [`reason_to_leave`], but only for the reasons that the subject gives.
pub(super) fn check_leaf(leaf: &LeafCertificate, now: Timestamp) -> Option<String> {
    if leaf.is_read_by_etcd && !leaf.roles.is_worker() {
        return None;
    }
    let place = &leaf.place;
    check_subject(&leaf.issued, &place.host, &place.path, leaf.roles, now)
}

/// Like [`check_subject`], for a whole certificate.
pub(crate) fn judge_subject(
    issued: &IssuedCertificate,
    host: &str,
    path: &str,
    roles: HostRoles,
    now: Timestamp,
) -> Option<String> {
    check_subject(&issued.clone().into(), host, path, roles, now)
}

/// Returns why the certificate at `path` on `host` must not be renewed automatically, or `None` if
/// it may be. On a worker, only its own certificates are renewed. On other hosts, expired user
/// certificates are not renewed.
fn check_subject(
    issued: &CertificateSummary,
    host: &str,
    path: &str,
    roles: HostRoles,
    now: Timestamp,
) -> Option<String> {
    let values = |key: &'static str| {
        let parts = issued.subject.split([',', '+']);
        parts.filter_map(move |part| part.trim().strip_prefix(key))
    };

    // A node may use the short form of its host name. The first part of an IP address is no name.
    let short = host
        .split('.')
        .next()
        .filter(|part| part.parse::<u8>().is_err());
    let is_host = |name: &str| {
        [Some(host), short]
            .into_iter()
            .flatten()
            .any(|own| own.eq_ignore_ascii_case(name))
    };
    let is_own = |name: &str| {
        let mut hosts = WORKER_PREFIXES
            .iter()
            .filter_map(|prefix| name.strip_prefix(prefix));
        name == "system:kube-proxy" || hosts.any(is_host)
    };

    if roles.is_worker() {
        if !issued.is_fully_parsed {
            return Some("whose subject or extensions can't be parsed".to_owned());
        }
        let is_workers_own = values("CN=").next().is_some()
            && values("CN=").all(is_own)
            && values("O=").all(|group| WORKER_GROUPS.contains(&group));
        return (!is_workers_own).then(|| "which is not a worker's own certificate".to_owned());
    }

    if issued.not_after > now {
        return None;
    }
    // Renew an expired certificate only for a known component: somebody who must no longer have
    // access may still have the key of any other.
    let is_usual = |name: &str| {
        is_own(name)
            || CONTROL_PLANE_WHOLE_NAMES.contains(&name)
            || CONTROL_PLANE_NAMES
                .iter()
                .any(|usual| name.starts_with(usual))
    };
    let is_needed =
        values("CN=").any(is_usual) || NAMED_AFTER_MACHINE.iter().any(|end| path.ends_with(end));
    (!is_needed || path.starts_with("/root/")).then(|| {
        let ended = issued.not_after.strftime("%F");
        format!("a user certificate that expired on {ended}")
    })
}
