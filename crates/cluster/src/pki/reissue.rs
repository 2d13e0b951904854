//! Certificates made anew: the same subject, key and extensions, another serial number and another time. And siblings of them for
//! other hosts. The key of the authority stays where it is: what has to be signed goes there, and the signature comes back.

use base64::Engine as _;
use jiff::Timestamp;
use rand::RngCore;
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer, X509Certificate};

const SEQUENCE: u8 = 0x30;
/// Set in the tag of what consists of other elements.
const CONSTRUCTED: u8 = 0x20;
const OBJECT: u8 = 0x06;
const BYTES: u8 = 0x04;
/// Names in a subject: UTF8String, PrintableString, IA5String.
const TEXTS: [u8; 3] = [0x0c, 0x13, 0x16];
/// Of a certificate's fields, the extensions.
const EXTENSIONS: u8 = 0xa3;
/// Of the alternative names, those of hosts and the addresses (RFC 5280, 4.2.1.6).
const DNS_NAME: u8 = 0x82;
const ADDRESS: u8 = 0x87;
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];
const KEY_IDENTIFIER: &[u8] = &[0x55, 0x1d, 0x0e];
const INTEGER: u8 = 0x02;
const BITS: u8 = 0x03;
const UTC_TIME: u8 = 0x17;
const TIME: u8 = 0x18;
/// Of a certificate's fields, the version, which very old ones don't have.
const VERSION: u8 = 0xa0;

/// AlgorithmIdentifiers of what `openssl dgst -sha256 -sign` makes.
const SHA256_RSA: &[u8] = &[
    0x30, 0x0d, 0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0b, 0x05, 0x00,
];
const SHA256_ECDSA: &[u8] = &[
    0x30, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02,
];
const RSA: &str = "1.2.840.113549.1.1.1";
const ELLIPTIC: &str = "1.2.840.10045.2.1";

/// A certificate as far as making it anew is concerned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    pub der: Vec<u8>,
    pub subject: String,
    pub issuer: String,
    /// It may sign others.
    pub ca: bool,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// SHA-256 of all that stays when it is made anew: equal for a certificate and its successors.
    pub identity: String,
}

impl IssuedCertificate {
    /// The first certificate of PEM text; none when it holds none that can be read.
    pub fn read(pem: &[u8]) -> Option<Self> {
        let block = Pem::iter_from_buffer(pem)
            .filter_map(Result::ok)
            .find(|block| block.label == "CERTIFICATE")?;
        Self::der(&block.contents)
    }

    /// All certificates of PEM text that can be read: a chain, or a bundle of CAs.
    pub fn read_all(pem: &[u8]) -> Vec<Self> {
        let blocks = Pem::iter_from_buffer(pem).filter_map(Result::ok);
        blocks
            .filter(|block| block.label == "CERTIFICATE")
            .filter_map(|block| Self::der(&block.contents))
            .collect()
    }

    pub fn der(der: &[u8]) -> Option<Self> {
        let (rest, parsed) = X509Certificate::from_der(der).ok()?;
        let time =
            |time: x509_parser::time::ASN1Time| Timestamp::from_second(time.timestamp()).ok();
        let fields = fields(der)?;
        let mut hasher = Sha256::new();
        for field in [&fields.issuer, &fields.subject_key_extensions] {
            hasher.update(field);
        }
        Some(Self {
            der: der[..der.len() - rest.len()].to_vec(),
            subject: parsed.subject().to_string(),
            issuer: parsed.issuer().to_string(),
            ca: parsed.is_ca(),
            not_before: time(parsed.validity().not_before)?,
            not_after: time(parsed.validity().not_after)?,
            identity: hex::encode(hasher.finalize()),
        })
    }

    /// This authority has signed it.
    pub fn signed_by(&self, authority: &Self) -> bool {
        let parsed = X509Certificate::from_der(&self.der);
        let authority = X509Certificate::from_der(&authority.der);
        let (Ok((_, parsed)), Ok((_, authority))) = (parsed, authority) else {
            return false;
        };
        parsed.issuer().as_raw() == authority.subject().as_raw()
            && parsed
                .verify_signature(Some(authority.public_key()))
                .is_ok()
    }

    /// What has to be signed with SHA-256 and the authority's key.
    ///
    /// # Errors
    /// The authority has a key of another kind than RSA or ECDSA.
    pub fn renewal(
        &self,
        authority: &Self,
        not_before: Timestamp,
        not_after: Timestamp,
    ) -> Result<UnsignedCertificate, String> {
        let fields = fields(&self.der).ok_or_else(|| self.unreadable_message())?;
        self.tbs_certificate(
            authority,
            fields.subject_key_extensions,
            [not_before, not_after],
        )
    }

    /// The same kind of certificate for another host: with that host's public key (SubjectPublicKeyInfo, DER), and with
    /// `rename` applied to each name and address that this one is made out to. It is also made out to `hosts`.
    ///
    /// # Errors
    /// As of [`Self::renewal`], or the certificate has parts that aren't known here.
    pub fn issue_for_other_host(
        &self,
        authority: &Self,
        key: &[u8],
        rename: &dyn Fn(&str) -> String,
        hosts: &[String],
        time: [Timestamp; 2],
    ) -> Result<UnsignedCertificate, String> {
        let own = fields(&self.der).map(|fields| fields.subject_key_extensions);
        let rest = own.and_then(|own| {
            let subject = element(own)?;
            let old_key = element(subject.rest)?;
            let mut made = [rename_subject(subject.whole, rename)?, key.to_vec()].concat();
            let mut rest = old_key.rest;
            let hosts = Vec::from_iter(hosts.iter().map(|host| encode_host(host)));
            while !rest.is_empty() {
                let field = element(rest)?;
                match field.tag {
                    EXTENSIONS => made.extend(extensions(field.content, rename, &hosts)?),
                    _ => made.extend_from_slice(field.whole),
                }
                rest = field.rest;
            }
            Some(made)
        });
        let rest = rest.ok_or_else(|| self.unreadable_message())?;
        self.tbs_certificate(authority, &rest, time)
    }

    fn unreadable_message(&self) -> String {
        format!("the certificate of '{}' can't be read", self.subject)
    }

    /// All of a certificate but the signature; `rest` begins with its subject.
    fn tbs_certificate(
        &self,
        authority: &Self,
        rest: &[u8],
        [not_before, not_after]: [Timestamp; 2],
    ) -> Result<UnsignedCertificate, String> {
        let fields = fields(&self.der).ok_or_else(|| self.unreadable_message())?;
        let (_, parsed) =
            X509Certificate::from_der(&authority.der).map_err(|_| self.unreadable_message())?;
        let algorithm = match parsed.public_key().algorithm.algorithm.to_id_string() {
            kind if kind == RSA => SHA256_RSA,
            kind if kind == ELLIPTIC => SHA256_ECDSA,
            kind => {
                return Err(format!(
                    "the CA '{}' has a key of type {kind}; only RSA and ECDSA are supported",
                    authority.subject
                ));
            }
        };
        let mut serial = [0; 16];
        rand::rng().fill_bytes(&mut serial);
        // Positive, and not shorter by chance.
        serial[0] = serial[0] & 0x7f | 0x40;
        let validity = [time(not_before), time(not_after)].concat();
        let content = [
            fields.version,
            &item(INTEGER, &serial),
            algorithm,
            fields.issuer,
            &item(SEQUENCE, &validity),
            rest,
        ]
        .concat();
        Ok(UnsignedCertificate {
            to_sign: item(SEQUENCE, &content),
            algorithm,
        })
    }

    pub fn pem(&self) -> String {
        encode_pem("CERTIFICATE", &self.der)
    }
}

pub(crate) fn encode_pem(label: &str, der: &[u8]) -> String {
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let lines: Vec<&str> = text
        .as_bytes()
        .chunks(64)
        .filter_map(|line| std::str::from_utf8(line).ok())
        .collect();
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        lines.join("\n")
    )
}

/// A certificate that lacks its signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsignedCertificate {
    pub to_sign: Vec<u8>,
    algorithm: &'static [u8],
}

impl UnsignedCertificate {
    /// The certificate, if the signature is the authority's.
    pub fn finish(
        &self,
        signature: &[u8],
        authority: &IssuedCertificate,
    ) -> Option<IssuedCertificate> {
        let bits = item(BITS, &[&[0], signature].concat());
        let content = [self.to_sign.as_slice(), self.algorithm, &bits].concat();
        IssuedCertificate::der(&item(SEQUENCE, &content)).filter(|new| new.signed_by(authority))
    }
}

/// The parts of a certificate between which serial number, algorithm and time stand.
struct CertificateFields<'a> {
    version: &'a [u8],
    issuer: &'a [u8],
    subject_key_extensions: &'a [u8],
}

fn fields(der: &[u8]) -> Option<CertificateFields<'_>> {
    let certificate = element(der)?;
    let content = element(certificate.content)?.content;
    let first = element(content)?;
    let (version, rest) = match first.tag {
        VERSION => (first.whole, first.rest),
        _ => (&[][..], content),
    };
    let serial = element(rest)?;
    let algorithm = element(serial.rest)?;
    let issuer = element(algorithm.rest)?;
    let validity = element(issuer.rest)?;
    Some(CertificateFields {
        version,
        issuer: issuer.whole,
        subject_key_extensions: validity.rest,
    })
}

/// A subject with other names.
fn rename_subject(der: &[u8], rename: &dyn Fn(&str) -> String) -> Option<Vec<u8>> {
    let it = element(der)?;
    if TEXTS.contains(&it.tag) {
        let text = std::str::from_utf8(it.content).ok()?;
        return Some(item(it.tag, rename(text).as_bytes()));
    }
    if it.tag & CONSTRUCTED == 0 {
        return Some(it.whole.to_vec());
    }
    let mut content = Vec::new();
    let mut rest = it.content;
    while !rest.is_empty() {
        let part = element(rest)?;
        content.extend(rename_subject(part.whole, rename)?);
        rest = part.rest;
    }
    Some(item(it.tag, &content))
}

/// Extensions for another host. The identifier of the key, which names the old one, is left out: it only helps to find chains.
fn extensions(
    sequence: &[u8],
    rename: &dyn Fn(&str) -> String,
    hosts: &[Vec<u8>],
) -> Option<Vec<u8>> {
    let (mut made, mut rest) = (Vec::new(), element(sequence)?.content);
    let mut lacks_names = !hosts.is_empty();
    while !rest.is_empty() {
        let extension = element(rest)?;
        let object = element(extension.content).filter(|object| object.tag == OBJECT)?;
        match object.content {
            KEY_IDENTIFIER => {}
            ALTERNATIVE_NAMES => {
                made.extend(alternative_names(&extension, &object, rename, hosts)?);
                lacks_names = false;
            }
            _ => made.extend_from_slice(extension.whole),
        }
        rest = extension.rest;
    }
    if lacks_names {
        let value = item(BYTES, &item(SEQUENCE, &hosts.concat()));
        made.extend(item(
            SEQUENCE,
            &[item(OBJECT, ALTERNATIVE_NAMES), value].concat(),
        ));
    }
    Some(item(EXTENSIONS, &item(SEQUENCE, &made)))
}

/// As an alternative name.
fn encode_host(host: &str) -> Vec<u8> {
    match host.parse() {
        Ok(IpAddr::V4(address)) => item(ADDRESS, &address.octets()),
        Ok(IpAddr::V6(address)) => item(ADDRESS, &address.octets()),
        Err(_) => item(DNS_NAME, host.as_bytes()),
    }
}

fn alternative_names(
    extension: &DerElement<'_>,
    object: &DerElement<'_>,
    rename: &dyn Fn(&str) -> String,
    hosts: &[Vec<u8>],
) -> Option<Vec<u8>> {
    // Whether it is critical may stand before the value.
    let mut value = element(object.rest)?;
    let before = &object.rest[..object.rest.len() - value.whole.len() - value.rest.len()];
    let mut critical = before.to_vec();
    if value.tag != BYTES {
        critical.extend_from_slice(value.whole);
        value = element(value.rest)?;
    }
    let (mut names, mut rest) = (Vec::new(), element(value.content)?.content);
    while !rest.is_empty() {
        let name = element(rest)?;
        names.push(match name.tag {
            DNS_NAME => item(
                DNS_NAME,
                rename(std::str::from_utf8(name.content).ok()?).as_bytes(),
            ),
            ADDRESS => item(ADDRESS, &address(name.content, rename)?),
            _ => name.whole.to_vec(),
        });
        rest = name.rest;
    }
    for host in hosts {
        if !names.contains(host) {
            names.push(host.clone());
        }
    }
    let value = item(BYTES, &item(SEQUENCE, &names.concat()));
    let content = [object.whole, &critical, &value].concat();
    Some(item(extension.tag, &content))
}

fn address(bytes: &[u8], rename: &dyn Fn(&str) -> String) -> Option<Vec<u8>> {
    let old = match bytes.len() {
        4 => IpAddr::from(<[u8; 4]>::try_from(bytes).ok()?),
        _ => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(match rename(&old.to_string()).parse().ok()? {
        IpAddr::V4(new) => new.octets().to_vec(),
        IpAddr::V6(new) => new.octets().to_vec(),
    })
}

struct DerElement<'a> {
    tag: u8,
    content: &'a [u8],
    /// With tag and length.
    whole: &'a [u8],
    rest: &'a [u8],
}

fn element(der: &[u8]) -> Option<DerElement<'_>> {
    let (&tag, after) = der.split_first()?;
    let (&first, after) = after.split_first()?;
    let (length, after) = match first {
        short if short < 0x80 => (usize::from(short), after),
        long => {
            let (digits, after) = after.split_at_checked(usize::from(long & 0x7f))?;
            let length = digits.iter().try_fold(0usize, |n, digit| {
                n.checked_mul(256)?.checked_add(usize::from(*digit))
            })?;
            (length, after)
        }
    };
    let (content, rest) = after.split_at_checked(length)?;
    Some(DerElement {
        tag,
        content,
        whole: &der[..der.len() - rest.len()],
        rest,
    })
}

fn item(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![tag];
    match u8::try_from(content.len()) {
        Ok(short) if short < 0x80 => bytes.push(short),
        _ => {
            let digits = content.len().to_be_bytes();
            let digits: Vec<u8> = digits.into_iter().skip_while(|digit| *digit == 0).collect();
            // A length has at most eight digits.
            bytes.push(0x80 | digits.len() as u8);
            bytes.extend(digits);
        }
    }
    bytes.extend_from_slice(content);
    bytes
}

/// Years up to 2049 have two digits (RFC 5280, 4.1.2.5).
fn time(at: Timestamp) -> Vec<u8> {
    let text = at.strftime("%Y%m%d%H%M%SZ").to_string();
    match text.as_str() < "2050" {
        true => item(UTC_TIME, &text.as_bytes()[2..]),
        false => item(TIME, text.as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
        KeyPair, KeyUsagePurpose, SigningKey,
    };

    #[test]
    fn a_sibling_is_made_out_to_another_host() {
        let ca_key = KeyPair::generate().expect("a key");
        let mut ca = CertificateParams::default();
        ca.distinguished_name.push(DnType::CommonName, "etcd-ca");
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca_pem = ca.self_signed(&ca_key).expect("signed").pem();
        let names = ["node1", "node2", "10.0.0.1", "fd00::1", "localhost"];
        let mut leaf = CertificateParams::new(names.map(str::to_owned)).expect("names");
        leaf.distinguished_name
            .push(DnType::CommonName, "etcd-member-node1");
        leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let issuer = Issuer::new(ca, ca_key);
        let (old_key, new_key) = (KeyPair::generate(), KeyPair::generate());
        let (old_key, new_key) = (old_key.expect("a key"), new_key.expect("a key"));
        let pem = leaf.signed_by(&old_key, &issuer).expect("signed").pem();
        let authority = IssuedCertificate::read(ca_pem.as_bytes()).expect("read");
        let old = IssuedCertificate::read(pem.as_bytes()).expect("read");

        let rename = |text: &str| match text {
            "10.0.0.1" => "10.0.0.6".to_owned(),
            "fd00::1" => "fd00::6".to_owned(),
            text => text.replace("node1", "node6"),
        };
        let key = rcgen::PublicKeyData::subject_public_key_info(&new_key);
        let time = [old.not_before, old.not_after];
        let hosts = ["db.example.test".to_owned()];
        let sibling = old.issue_for_other_host(&authority, &key, &rename, &hosts, time);
        let sibling = sibling.expect("can be signed");
        let signature = issuer.key().sign(&sibling.to_sign).expect("signed");
        let new = sibling.finish(&signature, &authority).expect("fits");
        assert_eq!(new.subject, "CN=etcd-member-node6");
        let (_, parsed) = X509Certificate::from_der(&new.der).expect("a certificate");
        assert_eq!(parsed.public_key().raw, key);
        let names = parsed.subject_alternative_name().expect("names");
        let names: Vec<String> = names
            .expect("names")
            .value
            .general_names
            .iter()
            .map(ToString::to_string)
            .collect();
        let names = names.join(" ");
        for name in ["node6", "node2", "localhost", "db.example.test"] {
            assert!(names.contains(name), "{names}");
        }
        assert!(!names.contains("node1") && parsed.extended_key_usage().expect("one").is_some());
    }

    #[test]
    fn only_serial_number_and_time_change() {
        let ca_key = KeyPair::generate().expect("a key");
        let mut ca = CertificateParams::default();
        ca.distinguished_name.push(DnType::CommonName, "etcd-ca");
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca_pem = ca.self_signed(&ca_key).expect("signed").pem();
        let key = KeyPair::generate().expect("a key");
        let mut leaf = CertificateParams::new(vec!["node3".to_owned()]).expect("names");
        leaf.distinguished_name.push(DnType::CommonName, "etcd3");
        leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        leaf.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let issuer = Issuer::new(ca, ca_key);
        let pem = leaf.signed_by(&key, &issuer).expect("signed").pem();

        let authority = IssuedCertificate::read(ca_pem.as_bytes()).expect("read");
        let old = IssuedCertificate::read(pem.as_bytes()).expect("read");
        assert!(old.signed_by(&authority) && !authority.signed_by(&old));
        assert_eq!(old.pem().replace('\r', ""), pem.replace('\r', ""));
        // Both forms of time.
        for year in ["2049", "2051"] {
            let from: Timestamp = "2026-11-21T10:11:12Z".parse().expect("a time");
            let to: Timestamp = format!("{year}-12-31T23:59:59Z").parse().expect("a time");
            let renewal = old.renewal(&authority, from, to).expect("can be signed");
            let signature = issuer.key().sign(&renewal.to_sign).expect("signed");
            let new = renewal.finish(&signature, &authority).expect("fits");
            assert_eq!((new.not_before, new.not_after), (from, to));
            assert_eq!(new.identity, old.identity);
            assert_ne!(new.der, old.der);
            assert_eq!(new.subject, "CN=etcd3");
            let mut wrong = signature.clone();
            wrong[10] ^= 1;
            assert_eq!(renewal.finish(&wrong, &authority), None);
        }
        assert_ne!(authority.identity, old.identity);
        assert_eq!(
            IssuedCertificate::read(b"-----BEGIN CERTIFICATE-----"),
            None
        );
    }
}
