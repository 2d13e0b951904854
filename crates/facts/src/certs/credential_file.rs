//! Parses the certificates and keys in a PEM file or a kubeconfig, and writes the file back with
//! other ones. No I/O.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kopsrun_backup::public_key::public_key;
use kopsrun_cluster::pki::reissue::{IssuedCertificate, encode_pem};
use kopsrun_safe_types::secret::Secret;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::ops::Range;
use x509_parser::pem::Pem;

pub const CLIENT_CERTIFICATE: &str = "client-certificate-data";
pub(super) const CLIENT_KEY: &str = "client-key-data";
/// The keys of a kubeconfig whose values are PEM text in base64.
const EMBEDDED: [&str; 3] = ["certificate-authority-data", CLIENT_CERTIFICATE, CLIENT_KEY];

/// A certificate, a public key or a private key.
#[derive(Debug, Clone)]
pub struct PemBlock {
    label: String,
    der: Secret<Vec<u8>>,
    pub certificate: Option<IssuedCertificate>,
    /// The SubjectPublicKeyInfo in DER. For a private key, only its last part: the bits of the key.
    /// Empty if it can't be read.
    pub public_key: Vec<u8>,
}

impl PartialEq for PemBlock {
    fn eq(&self, other: &Self) -> bool {
        self.der.expose() == other.der.expose()
    }
}

impl From<IssuedCertificate> for PemBlock {
    fn from(certificate: IssuedCertificate) -> Self {
        Self::new("CERTIFICATE", certificate.der)
    }
}

impl PemBlock {
    pub fn new(label: &str, der: Vec<u8>) -> Self {
        let certificate = IssuedCertificate::der(&der);
        let public_key = match &certificate {
            Some(certificate) => certificate.public_key(),
            None if label == "PUBLIC KEY" => der.clone(),
            None => public_key(label, &der).unwrap_or_default(),
        };
        Self {
            label: label.to_owned(),
            der: Secret::new(der),
            certificate,
            public_key,
        }
    }

    pub fn parse_all(text: &[u8]) -> Vec<Self> {
        let blocks = Pem::iter_from_buffer(text).filter_map(Result::ok);
        blocks
            .map(|block| Self::new(&block.label, block.contents))
            .collect()
    }

    pub fn format_all<'a>(blocks: impl IntoIterator<Item = &'a Self>) -> Secret<String> {
        Secret::new(
            blocks
                .into_iter()
                .map(|block| encode_pem(&block.label, block.der.expose()))
                .collect(),
        )
    }

    pub fn is_private(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }

    /// Returns true if both are certificates or public keys with the same key. This also holds for
    /// a CA and its renewed certificate.
    pub fn has_same_key(&self, other: &Self) -> bool {
        !self.is_private() && !self.public_key.is_empty() && self.public_key == other.public_key
    }

    pub fn is_private_key_of(&self, public: &Self) -> bool {
        self.is_private()
            && !self.public_key.is_empty()
            && public.public_key.ends_with(&self.public_key)
    }

    pub fn is_signed_by(&self, authority: &Self) -> bool {
        let both = self
            .certificate
            .as_ref()
            .zip(authority.certificate.as_ref());
        both.is_some_and(|(certificate, authority)| certificate.signed_by(authority))
    }

    /// Returns the certificate, or `None` if this is a CA or a key. An X.509 v1 CA is recognized
    /// only by being self-signed.
    pub fn as_leaf(&self) -> Option<&IssuedCertificate> {
        self.certificate
            .as_ref()
            .filter(|certificate| !certificate.ca && !certificate.signed_by(certificate))
    }

    /// Returns the SHA-256 of the public key in hexadecimal, as in a cluster's fingerprint.
    pub fn key_hash(&self) -> String {
        hex::encode(Sha256::digest(&self.public_key))
    }
}

impl Serialize for PemBlock {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.is_private() {
            return Err(serde::ser::Error::custom("a private key is never recorded"));
        }
        serializer.serialize_str(Self::format_all([self]).expose())
    }
}

impl<'de> Deserialize<'de> for PemBlock {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let block = Self::parse_all(String::deserialize(deserializer)?.as_bytes()).pop();
        block.ok_or_else(|| serde::de::Error::custom("expected PEM text"))
    }
}

/// A whole PEM file, or one value of a kubeconfig.
#[derive(Clone, PartialEq)]
pub struct PemSection {
    /// The key in a kubeconfig and the byte range of its value, or `None` for a whole PEM file.
    embedded_at: Option<(&'static str, Range<usize>)>,
    /// The certificates and keys. Empty if the value in a kubeconfig can't be read.
    pub blocks: Vec<PemBlock>,
}

impl PemSection {
    /// Returns the key of the kubeconfig that has this value, or `None` for a whole PEM file.
    pub fn entry(&self) -> Option<&'static str> {
        self.embedded_at.as_ref().map(|(entry, _)| *entry)
    }

    /// Returns the first certificate, unless it is a CA. The other certificates are then its chain.
    pub fn leaf(&self) -> Option<&PemBlock> {
        let first = self.blocks.iter().find(|block| block.certificate.is_some());
        first.filter(|block| block.as_leaf().is_some())
    }

    /// Returns true if this is a bundle of CAs or public keys, and it contains `key`.
    pub fn trusts(&self, key: &PemBlock) -> bool {
        self.leaf().is_none() && self.blocks.iter().any(|block| block.has_same_key(key))
    }
}

/// The start of a JWT: `{"alg"` in base64.
pub(crate) const JWT_START: &str = "eyJhbGci";

/// Returns true if `text` has the key `token` of a kubeconfig, in YAML or in JSON.
pub(crate) fn has_kubeconfig_token(text: &str) -> bool {
    let mut before_keys = text.match_indices("token: ").map(|(at, _)| &text[..at]);
    before_keys.any(|before| before.is_empty() || before.ends_with([' ', '\n']))
        || text.contains("\"token\":")
}

/// Returns the byte range of the first client certificate of a kubeconfig, which is in base64.
/// Returns `None` if `content` has none.
pub fn locate_client_certificate(content: &[u8]) -> Option<Range<usize>> {
    let sections = parse_sections(content).into_iter();
    let mut values = sections.filter_map(|section| section.embedded_at);
    let (_, range) = values.find(|(entry, _)| *entry == CLIENT_CERTIFICATE)?;
    Some(range)
}

/// Returns the sections of a PEM file or a kubeconfig, in the order of the file. A kubeconfig may be
/// YAML or JSON.
pub fn parse_sections(content: &[u8]) -> Vec<PemSection> {
    let text = str::from_utf8(content).unwrap_or_default();
    let mut values = Vec::new();
    let find_entry = |name: &'static str| text.match_indices(name).map(move |(at, _)| (at, name));
    for (at, name) in EMBEDDED.into_iter().flat_map(find_entry) {
        let line = text[..at].rsplit('\n').next().unwrap_or_default();
        let value = text[at + name.len()..].trim_start_matches(['"', '\'', ':', ' ']);
        let rest =
            value.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "+/=".contains(c));
        if !line.contains('#') {
            values.push((name, text.len() - value.len()..text.len() - rest.len()));
        }
    }

    if values.is_empty() {
        let blocks = PemBlock::parse_all(text.as_bytes());
        if blocks.is_empty() {
            return Vec::new();
        }
        return vec![PemSection {
            embedded_at: None,
            blocks,
        }];
    }

    values.sort_by_key(|(_, range)| range.start);
    values.dedup_by(|(_, next), (_, last)| next.start < last.end);
    let decode = |(name, range): (&'static str, Range<usize>)| {
        let pem = Secret::new(STANDARD.decode(&text[range.clone()]).unwrap_or_default());
        PemSection {
            blocks: PemBlock::parse_all(pem.expose()),
            embedded_at: Some((name, range)),
        }
    };
    values.into_iter().map(decode).collect()
}

/// Returns `content` with `sections`, which were parsed from it and have been changed since. All
/// other text of a kubeconfig is kept.
pub fn format_sections(content: &[u8], sections: &[PemSection]) -> Secret<Vec<u8>> {
    let mut content = content.to_vec();
    for section in sections.iter().rev() {
        let pem = PemBlock::format_all(&section.blocks);
        match section.embedded_at.clone().map(|(_, range)| range) {
            Some(_) if section.blocks.is_empty() => {}
            Some(range) => drop(content.splice(range, STANDARD.encode(pem.expose()).into_bytes())),
            None => content = pem.expose().clone().into_bytes(),
        }
    }
    Secret::new(content)
}
