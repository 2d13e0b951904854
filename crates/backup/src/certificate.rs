//! The fields of a certificate that decide whether it can be used again.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The first certificate of a PEM file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateInfo {
    pub subject: String,
    pub issuer: String,
    /// The subject alternative names, such as `DNS:node1` and `IP:10.0.0.1`.
    #[serde(default)]
    pub sans: Vec<String>,
    pub not_after: Timestamp,
    /// True if the certificate is a CA.
    #[serde(default)]
    pub ca: bool,
    /// The hexadecimal SHA-256 of the public key with its algorithm (SubjectPublicKeyInfo). It
    /// stays the same if the certificate is renewed with the same key.
    pub spki_sha256: String,
}

impl CertificateInfo {
    /// Parses PEM text. Returns `None` if it holds no certificate, but only a key, for example.
    pub fn read(pem: &[u8]) -> Option<Self> {
        let block = Pem::iter_from_buffer(pem)
            .filter_map(Result::ok)
            .find(|p| p.label == "CERTIFICATE")?;
        Self::from_x509(&block.parse_x509().ok()?)
    }

    /// Parses a DER certificate.
    pub fn der(der: &[u8]) -> Option<Self> {
        Self::from_x509(&X509Certificate::from_der(der).ok()?.1)
    }

    /// Returns all certificates in PEM text, each with the bits of its public key.
    pub(super) fn all(pem: &[u8]) -> Vec<(Self, Vec<u8>)> {
        Pem::iter_from_buffer(pem)
            .filter_map(Result::ok)
            .filter(|block| block.label == "CERTIFICATE")
            .filter_map(|block| {
                let certificate = block.parse_x509().ok()?;
                let bits = certificate.public_key().subject_public_key.data.to_vec();
                Some((Self::from_x509(&certificate)?, bits))
            })
            .collect()
    }

    fn from_x509(certificate: &X509Certificate<'_>) -> Option<Self> {
        Some(Self {
            subject: certificate.subject().to_string(),
            issuer: certificate.issuer().to_string(),
            sans: sans(certificate),
            not_after: Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()?,
            ca: certificate.is_ca(),
            spki_sha256: hex::encode(Sha256::digest(certificate.public_key().raw)),
        })
    }

    /// Returns whether the certificate is issued for this address or name.
    pub fn covers_host(&self, host: &str) -> bool {
        let wanted = match host.parse::<IpAddr>() {
            Ok(address) => format!("IP:{address}"),
            Err(_) => format!("DNS:{host}"),
        };
        let domain = wanted
            .strip_prefix("DNS:")
            .and_then(|name| name.split_once('.'));
        let wildcard = domain.map(|(_, domain)| format!("DNS:*.{domain}"));
        let mut forms = [wanted].into_iter().chain(wildcard);
        forms.any(|form| self.sans.iter().any(|s| s.eq_ignore_ascii_case(&form)))
    }
}

fn sans(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate
        .extensions()
        .iter()
        .filter_map(|e| match e.parsed_extension() {
            ParsedExtension::SubjectAlternativeName(names) => Some(&names.general_names),
            _ => None,
        });
    names
        .flatten()
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(format!("DNS:{name}")),
            GeneralName::IPAddress(bytes) => address(bytes).map(|a| format!("IP:{a}")),
            _ => None,
        })
        .collect()
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from),
        // Go treats `::ffff:10.0.0.1` as `10.0.0.1`.
        16 => <[u8; 16]>::try_from(bytes)
            .ok()
            .map(|v6| IpAddr::from(v6).to_canonical()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, SanType};

    #[test]
    fn certificate_covers_exactly_its_alternative_names() {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(vec!["node3".to_owned()]).expect("names");
        params
            .subject_alt_names
            .push(SanType::IpAddress("10.0.0.3".parse().expect("an address")));
        params.not_after = rcgen::date_time_ymd(2036, 1, 2);
        let pem = params.self_signed(&key).expect("signed").pem();

        // A key before the certificate doesn't hide it.
        let both = format!("{}{pem}", key.serialize_pem());
        let info = CertificateInfo::read(both.as_bytes()).expect("a certificate");
        assert_eq!(info.sans, ["DNS:node3", "IP:10.0.0.3"]);
        assert!(info.covers_host("10.0.0.3") && info.covers_host("node3"));
        assert!(!info.covers_host("10.0.0.30") && !info.covers_host("node"));
        assert_eq!(info.not_after.to_string(), "2036-01-02T00:00:00Z");
        assert_eq!(info.spki_sha256.len(), 64);
        assert!(!info.ca);
        assert_eq!(CertificateInfo::read(key.serialize_pem().as_bytes()), None);
    }
}
