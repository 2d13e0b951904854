//! The certificates that a renewal leaves as they are: which ends first, which are due, and the way on for those. Pure.

use super::facts::LeafCertificate;
use crate::facts::certs::list_certs::SOON;
use jiff::Timestamp;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_cluster::quote;
use std::collections::BTreeMap;

/// The plan's notes name all.
const MOST_HINTS: usize = 10;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RemainingCertificates {
    /// The earliest end, and whose it is.
    pub(super) first: Option<(Timestamp, String)>,
    /// By the certificate's bytes: whether etcd does without it, and what to do.
    due: BTreeMap<Vec<u8>, (bool, String)>,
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

    /// Of the copies of a certificate, the hint names one that etcd reads.
    pub(super) fn add_due(&mut self, leaf: &LeafCertificate, hint: String) {
        let new = (!leaf.is_read_by_etcd, hint);
        let known = self.due.entry(leaf.issued.der.clone());
        let known = known.or_insert_with(|| new.clone());
        if known.0 && !new.0 {
            *known = new;
        }
    }

    /// The CAs with these names, and those above them. A bundle may hold others, and an old certificate of a CA beside its new one.
    pub(super) fn add_authorities(
        &mut self,
        mut issuers: Vec<String>,
        authorities: &[IssuedCertificate],
        now: Timestamp,
    ) {
        let mut latest: BTreeMap<&str, &IssuedCertificate> = BTreeMap::new();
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
            if ca.not_after <= now + SOON {
                let day = ca.not_after.strftime("%F");
                let hint = format!(
                    "the CA '{issuer}' is valid only until {day}; renew it: kopsrun certs renew --ca"
                );
                self.due.insert(ca.der.clone(), (false, hint));
            }
        }
    }

    pub(super) fn count_due(&self) -> usize {
        self.due.len()
    }

    pub(super) fn hints(&self) -> Vec<String> {
        let mut all = Vec::from_iter(self.due.values());
        all.sort();
        let hints = all.into_iter().take(MOST_HINTS);
        hints.map(|(_, hint)| hint.clone()).collect()
    }
}

/// For a certificate whose CA has its key elsewhere. The request keeps the subject, the names and the key.
pub(super) fn signing_request_hint(leaf: &LeafCertificate) -> String {
    let (issuer, path, host) = (&leaf.issued.issuer, &leaf.place.path, &leaf.place.host);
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
