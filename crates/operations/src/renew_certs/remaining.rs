//! Tracks the certificates that a renewal leaves unchanged: which one expires first, which are due,
//! and what the operator can do about those. Performs no I/O.

use super::facts::LeafCertificate;
use jiff::Timestamp;
use kopsrun_cluster::quote;
use kopsrun_facts::certs::certificate_summary::CertificateSummary;
use kopsrun_facts::certs::list_certs::EXPIRY_WARNING_PERIOD;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use std::collections::BTreeMap;

/// The maximum number of hints. The notes of the plan name all certificates.
const MAX_HINTS: usize = 10;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RemainingCertificates {
    /// The earliest expiry time, and a description of that certificate.
    pub(super) first: Option<(Timestamp, String)>,
    /// The due certificates by their fingerprints. A value has a flag that is true for a leaf
    /// certificate that etcd does not read, which sorts it last, and the hint.
    due: BTreeMap<String, (bool, OperatorHint)>,
}

impl RemainingCertificates {
    pub(super) fn add_leaf(&mut self, leaf: &LeafCertificate) {
        let whose = format!("{} on {}", leaf.place.path, leaf.place.host);
        self.add_end(leaf.issued.not_after, whose);
    }

    fn add_end(&mut self, end: Timestamp, whose: String) {
        if self.first.as_ref().is_none_or(|(first, _)| end < *first) {
            self.first = Some((end, whose));
        }
    }

    /// Records a due certificate with its hint. If it has several copies, the hint for one that
    /// etcd reads is preferred.
    pub(super) fn add_due(&mut self, leaf: &LeafCertificate, hint: impl Into<OperatorHint>) {
        let new: (bool, OperatorHint) = (!leaf.is_read_by_etcd, hint.into());
        let known = self.due.entry(leaf.issued.fingerprint.clone());
        let known = known.or_insert_with(|| new.clone());
        if known.0 && !new.0 {
            *known = new;
        }
    }

    /// Records the CAs named in `issuers`, and the CAs above them. Other CAs in a bundle are
    /// ignored. If a bundle has an old and a new certificate of one CA, the one that expires last
    /// counts.
    pub(super) fn add_authorities(
        &mut self,
        mut issuers: Vec<String>,
        authorities: &[CertificateSummary],
        now: Timestamp,
    ) {
        let mut latest: BTreeMap<&str, &CertificateSummary> = BTreeMap::new();
        for ca in authorities {
            let known = latest.entry(&ca.subject).or_insert(ca);
            if ca.not_after > known.not_after {
                *known = ca;
            }
        }

        while let Some(issuer) = issuers.pop() {
            let Some(ca) = latest.remove(issuer.as_str()) else {
                continue;
            };
            issuers.push(ca.issuer.clone());
            self.add_end(ca.not_after, format!("the CA '{issuer}'"));
            if ca.not_after <= now + EXPIRY_WARNING_PERIOD {
                let day = ca.not_after.strftime("%F");
                let hint = suggest_command(
                    format!("the CA '{issuer}' is valid only until {day}; renew it"),
                    "kopsrun certs renew --ca",
                );
                self.due.insert(ca.fingerprint.clone(), (false, hint));
            }
        }
    }

    pub(super) fn count_due(&self) -> usize {
        self.due.len()
    }

    pub(super) fn hints(&self) -> Vec<OperatorHint> {
        let mut all: Vec<_> = self.due.values().collect();
        all.sort();
        let hints = all.into_iter().take(MAX_HINTS);
        hints.map(|(_, hint)| hint.clone()).collect()
    }
}

/// Returns the hint for a certificate whose CA key is outside the cluster. The suggested signing
/// request keeps the subject, the SANs and the key.
pub(super) fn signing_request_hint(leaf: &LeafCertificate) -> String {
    let issuer = &leaf.issued.issuer;
    let path = &leaf.place.path;
    let host = &leaf.place.host;
    let advice = format!("have the CA '{issuer}' sign a new {path} for {host}");
    match &leaf.key {
        Some(key) => format!(
            "{advice}; to get the signing request, run there: openssl x509 -x509toreq -copy_extensions copy -in {} -signkey {}",
            quote(path),
            quote(key)
        ),
        None => advice,
    }
}
