//! Checks that all hosts trust the same CAs.

use super::FindingSeverity::Bad;
use super::{ClusterCheckup, DoctorFinding, FindingCheck};
use kopsrun_facts::certs::list_certs::CertificateLine;
use kopsrun_step_engine::wording::list_some;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The hashes of the public keys in one CA file. A renewal keeps them, and a rotation doesn't.
type AuthorityKeys<'a> = BTreeSet<&'a str>;

impl ClusterCheckup<'_> {
    pub(super) fn check_authorities(&self) -> Vec<DoctorFinding> {
        // A rotation changes one host after the other.
        if self.overview.is_rotating {
            return Vec::new();
        }
        compare_authorities(&self.certificates.certificates)
    }
}

/// Returns true for names such as `ca.crt` and `front-proxy-ca.pem`. Other files with a CA may be
/// old copies, or have a certificate that the host has signed for itself.
fn is_authority_file(place: &str) -> bool {
    let name = Path::new(place).file_name().and_then(|name| name.to_str());
    let parts = name.and_then(|name| name.rsplit_once('.'));
    parts.is_some_and(|(stem, ending)| {
        (stem == "ca" || stem.ends_with("-ca")) && ["crt", "pem"].contains(&ending)
    })
}

/// Returns a finding for each CA file that has other keys on some hosts than on the others.
fn compare_authorities(lines: &[CertificateLine]) -> Vec<DoctorFinding> {
    let mut files: BTreeMap<&str, BTreeMap<&str, AuthorityKeys<'_>>> = BTreeMap::new();
    for line in lines {
        let found = &line.found;
        if found.certificate.ca && is_authority_file(&found.place) {
            let hosts = files.entry(found.place.as_str()).or_default();
            let keys = hosts.entry(line.node.as_str()).or_default();
            keys.insert(found.certificate.spki_sha256.as_str());
        }
    }

    let mut findings = Vec::new();
    for (path, hosts) in files {
        let mut variants: BTreeMap<AuthorityKeys<'_>, Vec<&str>> = BTreeMap::new();
        for (host, keys) in hosts {
            variants.entry(keys).or_default().push(host);
        }
        if variants.len() < 2 {
            continue;
        }

        let mut groups: Vec<String> = variants.into_values().map(list_some).collect();
        groups.sort();
        let groups = groups.join(" than on ");
        let message = format!("{path} has other CAs on {groups}: a host may trust a revoked CA");
        findings.push(FindingCheck::Certificates.on_cluster(Bad, message).advise(
            "copy the right file to the other hosts, and restart the components that read it",
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;
    use kopsrun_backup::certificate::CertificateInfo;
    use kopsrun_backup::find_certificates::{FoundCertificate, KeyState};
    use kopsrun_facts::certs::list_certs::CertificateState;

    fn make_line(host: &str, place: &str, key: &str) -> CertificateLine {
        let certificate = CertificateInfo {
            subject: String::new(),
            issuer: String::new(),
            sans: Vec::new(),
            not_after: Timestamp::UNIX_EPOCH,
            ca: true,
            spki_sha256: key.to_owned(),
        };
        CertificateLine {
            node: host.to_owned(),
            found: FoundCertificate {
                place: place.to_owned(),
                certificate,
                key: KeyState::None,
                key_mode: None,
            },
            state: CertificateState::Fine,
            days: 0,
            problems: Vec::new(),
        }
    }

    #[test]
    fn a_host_that_also_trusts_an_old_ca_is_found() {
        let mut lines = vec![
            make_line("a", "/pki/ca.crt", "new"),
            make_line("b", "/pki/ca.crt", "new"),
            make_line("a", "/pki/kubelet.crt", "of a"),
            make_line("b", "/pki/kubelet.crt", "of b"),
        ];
        assert!(compare_authorities(&lines).is_empty());

        lines.push(make_line("b", "/pki/ca.crt", "old"));
        assert_eq!(
            compare_authorities(&lines)[0].message,
            "/pki/ca.crt has other CAs on a than on b: a host may trust a revoked CA"
        );
    }
}
