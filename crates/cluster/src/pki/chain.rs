//! Builds the chain from a certificate to a trusted CA, as a TLS peer does.

use super::reissue::IssuedCertificate;
use jiff::Timestamp;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The limit on signature checks in one search, because chains come from hosts, and CAs may sign
/// each other in cycles. Go's verifier has the same limit.
const MAX_SIGNATURES: usize = 100;

/// Returns the CAs above the first certificate of `presented`: its issuer first, and one of
/// `trusted` last. Returns `None` if no TLS peer would accept the certificate.
///
/// The rest of `presented` may come in any order, and any certificate of `trusted` ends a chain. A
/// chain with an expired CA is returned only if there is no other, so that the caller can name it.
pub fn build_chain<'a>(
    presented: &'a [IssuedCertificate],
    trusted: &'a [IssuedCertificate],
    now: Timestamp,
) -> Option<Vec<&'a IssuedCertificate>> {
    let (leaf, intermediates) = presented.split_first()?;
    if trusted.contains(leaf) {
        return Some(vec![leaf]);
    }
    [now, Timestamp::MIN].into_iter().find_map(|valid_at| {
        let mut search = ChainSearch {
            intermediates,
            trusted,
            valid_at,
            signatures_left: MAX_SIGNATURES,
            chain: Vec::new(),
        };
        search.extend_from(leaf).then_some(search.chain)
    })
}

struct ChainSearch<'a> {
    intermediates: &'a [IssuedCertificate],
    trusted: &'a [IssuedCertificate],
    valid_at: Timestamp,
    signatures_left: usize,
    chain: Vec<&'a IssuedCertificate>,
}

impl ChainSearch<'_> {
    /// Extends the chain from `below` to a trusted CA, depth first. Returns false if it can't.
    fn extend_from(&mut self, below: &IssuedCertificate) -> bool {
        let trusted = self.trusted.iter().map(|ca| (ca, true));
        for (ca, is_trusted) in trusted.chain(self.intermediates.iter().map(|ca| (ca, false))) {
            if ca.subject != below.issuer
                || ca.not_after <= self.valid_at
                || self.chain.contains(&ca)
                || self.signatures_left == 0
                || !may_sign(ca, is_trusted, self.chain.len())
            {
                continue;
            }

            self.signatures_left -= 1;
            if below.signed_by(ca) {
                self.chain.push(ca);
                if is_trusted || self.extend_from(ca) {
                    return true;
                }
                self.chain.pop();
            }
        }
        false
    }
}

/// Returns true if the CA may sign with `cas_below` CAs below it (RFC 5280, 6.1.4). A trusted root
/// of version 1 counts as a CA, because that version has no extension that could say so.
pub fn may_sign(ca: &IssuedCertificate, is_trusted: bool, cas_below: usize) -> bool {
    let Ok((_, parsed)) = X509Certificate::from_der(&ca.der) else {
        return false;
    };
    let constraints = parsed.basic_constraints().ok().flatten();
    let most = constraints.and_then(|constraints| constraints.value.path_len_constraint);
    let usage = parsed.key_usage().ok().flatten();
    (ca.ca || is_trusted && parsed.version().0 == 0)
        && most.is_none_or(|most| cas_below <= most as usize)
        && usage.is_none_or(|usage| usage.value.key_cert_sign())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    type TestSigner = Issuer<'static, KeyPair>;

    fn sign(name: &str, is_ca: IsCa, by: Option<&TestSigner>) -> (IssuedCertificate, TestSigner) {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = is_ca;
        let signed = match by {
            Some(issuer) => params.signed_by(&key, issuer),
            None => params.self_signed(&key),
        };
        let issued = IssuedCertificate::der(signed.expect("signed").der()).expect("read");
        (issued, Issuer::new(params, key))
    }

    #[test]
    fn chains_are_built_as_tls_builds_them() {
        let ca = || IsCa::Ca(BasicConstraints::Unconstrained);
        let length = |presented: &[&IssuedCertificate], trusted: &[&IssuedCertificate]| {
            let [presented, trusted] =
                [presented, trusted].map(|all| all.iter().copied().cloned().collect::<Vec<_>>());
            build_chain(&presented, &trusted, Timestamp::now()).map(|chain| chain.len())
        };

        let (root, by_root) = sign("root", ca(), None);
        let (middle, by_middle) = sign("middle", ca(), Some(&by_root));
        let (leaf, by_leaf) = sign("leaf", IsCa::NoCa, Some(&by_middle));
        assert_eq!(length(&[&leaf], &[&root, &middle]), Some(1));
        assert_eq!(length(&[&leaf, &root, &middle], &[&root]), Some(2));
        assert_eq!(length(&[&leaf], &[&root]), None);

        let (namesake, _) = sign("root", ca(), None);
        assert_eq!(length(&[&leaf, &middle, &root], &[&namesake]), None);

        let (forged, _) = sign("forged", IsCa::NoCa, Some(&by_leaf));
        assert_eq!(length(&[&forged, &leaf, &middle], &[&root]), None);

        let (narrow, by_narrow) = sign("narrow", IsCa::Ca(BasicConstraints::Constrained(0)), None);
        let (middle, by_middle) = sign("middle", ca(), Some(&by_narrow));
        let (leaf, _) = sign("leaf", IsCa::NoCa, Some(&by_middle));
        assert_eq!(length(&[&leaf, &middle], &[&narrow]), None);
    }
}
