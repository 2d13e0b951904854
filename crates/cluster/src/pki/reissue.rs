//! Renews a certificate, or issues one like it for another host. The CA key stays on its host: the bytes to sign go there, and the
//! signature comes back.
//!
//! Parsing uses `x509-parser`, because it accepts the irregular certificates of old tools.
//! `x509-cert` and `der` write the fields that change. The other fields are copied, because
//! `x509_cert::Certificate` would refuse some, and sort the issuer's name so that it no longer
//! matches.

use base64::Engine as _;
use der::asn1::{AnyRef, BitStringRef, ContextSpecific, Ia5String, OctetStringRef};
use der::oid::db::{rfc5280, rfc5912};
use der::{DateTime, Encode, ErrorKind, Tag, TagMode, TagNumber};
use jiff::Timestamp;
use rand::Rng;
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use std::time::Duration;
use x509_cert::AlgorithmIdentifier;
use x509_cert::certificate::Rfc5280;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::serial_number::SerialNumber;
use x509_cert::time::{Time, Validity};
use x509_parser::asn1_rs::{self, Class, ToDer};
use x509_parser::pem::Pem;
use x509_parser::prelude::{
    FromDer, SubjectPublicKeyInfo, X509Certificate, X509Extension, X509Name, X509Version,
};

/// The tag numbers of a certificate's optional fields (RFC 5280, 4.1).
const VERSION: TagNumber = TagNumber(0);
pub(super) const EXTENSIONS: TagNumber = TagNumber(3);
/// The tag numbers of alternative names (RFC 5280, 4.2.1.6).
const DNS_NAME: u32 = 2;
const IP_ADDRESS: u32 = 7;

/// A function that maps a name or address of the old host to that of the new host.
type RenameHost<'a> = &'a dyn Fn(&str) -> String;

/// A certificate, with the fields that are needed to reissue it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    pub der: Vec<u8>,
    pub subject: String,
    pub issuer: String,
    /// True if the certificate is a CA.
    pub ca: bool,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// The SHA-256 of issuer, subject, key and extensions. It is equal for a certificate and its renewals.
    pub identity: String,
}

impl IssuedCertificate {
    /// Parses the first certificate in PEM text. Returns `None` if it is missing or malformed.
    pub fn read(pem: &[u8]) -> Option<Self> {
        let block = Pem::iter_from_buffer(pem)
            .filter_map(Result::ok)
            .find(|block| block.label == "CERTIFICATE")?;
        Self::der(&block.contents)
    }

    /// Parses all readable certificates in PEM text, such as a chain or a bundle of CAs.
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
        let mut hasher = Sha256::new();
        hasher.update(parsed.issuer().as_raw());
        hasher.update(fields_from(&parsed, parsed.subject().as_raw()).ok()?);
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

    /// Returns whether this CA has signed the certificate.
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

    /// Returns this certificate with a new serial number and validity period, to be signed with SHA-256 and the CA key.
    ///
    /// # Errors
    /// The CA key is neither RSA nor ECDSA, or a time is before 1970.
    pub fn renewal(
        &self,
        authority: &Self,
        not_before: Timestamp,
        not_after: Timestamp,
    ) -> Result<UnsignedCertificate, String> {
        self.reissue(authority, [not_before, not_after], |old| {
            Ok(fields_from(old, old.subject().as_raw())?.to_vec())
        })
    }

    /// Returns a certificate like this one for another host's public `key` (SubjectPublicKeyInfo, DER). `rename` is applied to each
    /// name and address that this one is issued for, and `hosts` are added to them.
    ///
    /// # Errors
    /// As for [`Self::renewal`]. It also fails if a name or address is malformed, before or after `rename`.
    pub fn issue_for_other_host(
        &self,
        authority: &Self,
        key: &[u8],
        rename: RenameHost<'_>,
        hosts: &[String],
        validity: [Timestamp; 2],
    ) -> Result<UnsignedCertificate, String> {
        self.reissue(authority, validity, |old| {
            let mut fields = vec![rename_subject(old.subject(), rename)?, key.to_vec()];
            // After the key come the unique identifiers and the extensions. X.509 v1 has neither.
            let old_key = old.public_key().raw;
            for field in split_elements(&fields_from(old, old_key)?[old_key.len()..])? {
                fields.push(if field.tag().0 == EXTENSIONS.0 {
                    rename_extensions(old.extensions(), rename, hosts)?
                } else {
                    copy_element(&field)?
                });
            }
            Ok(fields.concat())
        })
    }

    /// Builds the part of the certificate that is signed. `last_fields` returns the encoded subject
    /// and all fields after it.
    pub(super) fn reissue(
        &self,
        authority: &Self,
        [not_before, not_after]: [Timestamp; 2],
        last_fields: impl FnOnce(&X509Certificate<'_>) -> der::Result<Vec<u8>>,
    ) -> Result<UnsignedCertificate, String> {
        let issuer = authority.parse()?;
        let algorithm = choose_algorithm(issuer.public_key().raw, &authority.subject)?;
        let old = self.parse()?;

        let encode = || {
            let mut serial = [0; 16];
            rand::rng().fill_bytes(&mut serial);
            // The number is positive and always has 16 bytes.
            serial[0] = serial[0] & 0x7f | 0x40;
            let version = (old.version() != X509Version::V1).then_some(ContextSpecific {
                tag_number: VERSION,
                tag_mode: TagMode::Explicit,
                value: old.version().0,
            });
            let fields = [
                version.to_der()?,
                SerialNumber::<Rfc5280>::new(&serial)?.to_der()?,
                algorithm.to_der()?,
                issuer.subject().as_raw().to_vec(),
                Validity::<Rfc5280>::new(x509_time(not_before)?, x509_time(not_after)?).to_der()?,
                last_fields(&old)?,
            ];
            join_elements(Tag::Sequence, &fields)
        };

        let to_sign = encode().map_err(|error| {
            format!(
                "the certificate of '{}' can't be reissued: {error}",
                self.subject
            )
        })?;
        Ok(UnsignedCertificate { to_sign, algorithm })
    }

    pub(super) fn parse(&self) -> Result<X509Certificate<'_>, String> {
        X509Certificate::from_der(&self.der)
            .map(|(_, parsed)| parsed)
            .map_err(|_| format!("the certificate of '{}' can't be read", self.subject))
    }

    pub fn pem(&self) -> String {
        encode_pem("CERTIFICATE", &self.der)
    }
}

/// Returns the algorithm of the signatures that `openssl dgst -sha256 -sign` makes with the private part of `key`.
pub(super) fn choose_algorithm(key: &[u8], subject: &str) -> Result<AlgorithmIdentifier, String> {
    let (_, key) = SubjectPublicKeyInfo::from_der(key)
        .map_err(|_| format!("the key of '{subject}' can't be read"))?;
    let key_type = &key.algorithm.algorithm;
    let (oid, parameters) = if key_type.as_bytes() == rfc5912::RSA_ENCRYPTION.as_bytes() {
        (rfc5912::SHA_256_WITH_RSA_ENCRYPTION, Some(der::Any::null()))
    } else if key_type.as_bytes() == rfc5912::ID_EC_PUBLIC_KEY.as_bytes() {
        (rfc5912::ECDSA_WITH_SHA_256, None)
    } else {
        return Err(format!(
            "the CA '{subject}' has a key of type {key_type}; only RSA and ECDSA are supported"
        ));
    };
    Ok(AlgorithmIdentifier { oid, parameters })
}

/// Encodes `der` as one PEM block, with a label such as `CERTIFICATE`.
pub fn encode_pem(label: &str, der: &[u8]) -> String {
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
    pub(super) algorithm: AlgorithmIdentifier,
}

impl UnsignedCertificate {
    /// Adds the signature. Returns `None` if it is not a valid signature of the CA.
    pub fn finish(
        &self,
        signature: &[u8],
        authority: &IssuedCertificate,
    ) -> Option<IssuedCertificate> {
        IssuedCertificate::der(&self.add_signature(signature)?)
            .filter(|new| new.signed_by(authority))
    }

    pub(super) fn add_signature(&self, signature: &[u8]) -> Option<Vec<u8>> {
        let fields = [
            self.to_sign.clone(),
            self.algorithm.to_der().ok()?,
            BitStringRef::from_bytes(signature).ok()?.to_der().ok()?,
        ];
        join_elements(Tag::Sequence, &fields).ok()
    }
}

/// Returns the signed bytes of `certificate` from its field `first` to their end.
fn fields_from<'a>(certificate: &'a X509Certificate<'_>, first: &[u8]) -> der::Result<&'a [u8]> {
    let signed: &[u8] = certificate.tbs_certificate.as_ref();
    let start = first.first().and_then(|byte| signed.element_offset(byte));
    Ok(&signed[start.ok_or(ErrorKind::Failed)?..])
}

/// Encodes the subject with `rename` applied to its texts. Each attribute keeps its position and
/// its string type.
pub(super) fn rename_subject(
    subject: &X509Name<'_>,
    rename: RenameHost<'_>,
) -> der::Result<Vec<u8>> {
    let mut parts = Vec::new();
    for part in subject.iter() {
        let mut attributes = Vec::new();
        for attribute in part.iter() {
            let value = attribute.attr_value();
            let rename_as =
                |tag| AnyRef::new(tag, rename(str::from_utf8(value.data)?).as_bytes())?.to_der();
            let value = match value.tag() {
                asn1_rs::Tag::Utf8String => rename_as(Tag::Utf8String),
                asn1_rs::Tag::PrintableString => rename_as(Tag::PrintableString),
                asn1_rs::Tag::Ia5String => rename_as(Tag::Ia5String),
                _ => copy_element(value),
            };
            let oid = AnyRef::new(Tag::ObjectIdentifier, attribute.attr_type().as_bytes())?;
            attributes.push(join_elements(Tag::Sequence, &[oid.to_der()?, value?])?);
        }
        parts.push(join_elements(Tag::Set, &attributes)?);
    }
    join_elements(Tag::Sequence, &parts)
}

/// Encodes the extensions with the alternative names renamed and `hosts` added. The subject key
/// identifier is left out: it names the old key, and only helps to find chains.
fn rename_extensions(
    old: &[X509Extension<'_>],
    rename: RenameHost<'_>,
    hosts: &[String],
) -> der::Result<Vec<u8>> {
    let names_oid = rfc5280::ID_CE_SUBJECT_ALT_NAME;
    let mut extensions = Vec::new();
    for extension in old {
        let oid = extension.oid.as_bytes();
        if oid == names_oid.as_bytes() {
            let (_, list) =
                asn1_rs::Any::from_der(extension.value).map_err(|_| ErrorKind::Failed)?;
            let names = rename_alternative_names(&split_elements(list.data)?, rename, hosts)?;
            extensions.push(encode_extension(oid, extension.critical, &names)?);
        } else if oid != rfc5280::ID_CE_SUBJECT_KEY_IDENTIFIER.as_bytes() {
            extensions.push(encode_extension(oid, extension.critical, extension.value)?);
        }
    }

    if !hosts.is_empty()
        && old
            .iter()
            .all(|old| old.oid.as_bytes() != names_oid.as_bytes())
    {
        let names = rename_alternative_names(&[], rename, hosts)?;
        extensions.push(encode_extension(names_oid.as_bytes(), false, &names)?);
    }

    let tag = EXTENSIONS.context_specific(true);
    join_elements(tag, &[join_elements(Tag::Sequence, &extensions)?])
}

/// Encodes one extension. `x509_cert::ext::Extension` is not used, because it can't hold all object
/// identifiers, such as those made of a UUID.
pub(super) fn encode_extension(oid: &[u8], critical: bool, value: &[u8]) -> der::Result<Vec<u8>> {
    let fields = [
        AnyRef::new(Tag::ObjectIdentifier, oid)?.to_der()?,
        critical.then_some(true).to_der()?,
        OctetStringRef::new(value)?.to_der()?,
    ];
    join_elements(Tag::Sequence, &fields)
}

fn rename_alternative_names(
    old: &[asn1_rs::Any<'_>],
    rename: RenameHost<'_>,
    hosts: &[String],
) -> der::Result<Vec<u8>> {
    let mut names = Vec::new();
    for name in old {
        names.push(match (name.class(), name.tag().0) {
            // `Ia5String` is not used, because openssl also writes names that are not ASCII.
            (Class::ContextSpecific, DNS_NAME) => {
                let tag = TagNumber(DNS_NAME).context_specific(false);
                AnyRef::new(tag, rename(str::from_utf8(name.data)?).as_bytes())?.to_der()?
            }
            (Class::ContextSpecific, IP_ADDRESS) => {
                let address = rename_address(name.data, rename);
                GeneralName::from(address.ok_or(ErrorKind::Failed)?).to_der()?
            }
            _ => copy_element(name)?,
        });
    }

    for host in hosts {
        let name = match host.parse::<IpAddr>() {
            Ok(address) => GeneralName::from(address).to_der()?,
            Err(_) => GeneralName::DnsName(Ia5String::new(host)?).to_der()?,
        };
        if !names.contains(&name) {
            names.push(name);
        }
    }
    join_elements(Tag::Sequence, &names)
}

fn rename_address(bytes: &[u8], rename: RenameHost<'_>) -> Option<IpAddr> {
    let old = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    rename(&old.to_string()).parse().ok()
}

fn split_elements(bytes: &[u8]) -> der::Result<Vec<asn1_rs::Any<'_>>> {
    asn1_rs::SequenceIterator::<_, asn1_rs::DerParser>::new(bytes)
        .map(|element| element.map_err(|_| ErrorKind::Failed.into()))
        .collect()
}

/// Encodes an element unchanged. The crate `der` can't do that for every element: it refuses tags
/// that it doesn't know, such as UniversalString.
fn copy_element(element: &asn1_rs::Any<'_>) -> der::Result<Vec<u8>> {
    element.to_der_vec().map_err(|_| ErrorKind::Failed.into())
}

pub(super) fn join_elements(tag: Tag, elements: &[Vec<u8>]) -> der::Result<Vec<u8>> {
    AnyRef::new(tag, &elements.concat())?.to_der()
}

fn x509_time(time: Timestamp) -> der::Result<Time> {
    let seconds = u64::try_from(time.as_second()).map_err(|_| ErrorKind::DateTime)?;
    Ok(DateTime::from_unix_duration(Duration::from_secs(seconds))?.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
        KeyPair, KeyUsagePurpose, SigningKey,
    };

    #[test]
    fn certificate_for_another_host_has_its_names_and_key() {
        let ca_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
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
        let old_key = KeyPair::generate().expect("a key");
        let new_key = KeyPair::generate().expect("a key");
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
    fn renewal_changes_only_serial_number_and_validity() {
        let ca_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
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

        // X.509 encodes times from 2050 on in another format.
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
