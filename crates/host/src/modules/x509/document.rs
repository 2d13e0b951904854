//! Certificates and requests, read.

use super::der::{self, DerItem, DerReader};
use super::names::{self, SubjectParts};
use super::oids::EXTENSION_REQUEST;
use crate::ModuleFailure;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct X509Extension {
    pub(super) oid: String,
    pub(super) critical: bool,
    pub(super) value: Vec<u8>,
}

impl X509Extension {
    pub(super) fn write(&self) -> Vec<u8> {
        let mut parts = vec![der::oid(&self.oid).unwrap_or_default()];
        if self.critical {
            parts.push(der::item(der::BOOLEAN, &[0xff]));
        }
        parts.push(der::item(der::BYTES, &self.value));
        der::encode_constructed(der::SEQUENCE, &parts)
    }
}

/// A certificate, or a request (which has no issuer, dates and number).
#[derive(Debug, Clone)]
pub(super) struct X509Document {
    /// What is signed.
    pub(super) body: Vec<u8>,
    pub(super) version: u8,
    pub(super) serial: Vec<u8>,
    pub(super) issuer: SubjectParts,
    /// As `YYYYMMDDHHMMSSZ`.
    pub(super) not_before: String,
    pub(super) not_after: String,
    pub(super) subject: SubjectParts,
    /// SubjectPublicKeyInfo.
    pub(super) key: Vec<u8>,
    pub(super) extensions: Vec<X509Extension>,
    pub(super) algorithm: String,
    pub(super) signature: Vec<u8>,
    /// All of it.
    pub(super) bytes: Vec<u8>,
}

impl X509Document {
    pub(super) fn certificate(text: &str) -> Result<Self, ModuleFailure> {
        let (_, bytes) = der::pem(
            text,
            &["CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE"],
        )
        .ok_or_else(|| ModuleFailure::new("it contains no certificate"))?;
        let mut outer = DerReader(&bytes).need(der::SEQUENCE)?.content_reader();
        let body = outer.need(der::SEQUENCE)?;
        let mut inner = body.content_reader();
        let version = inner
            .if_tag(der::context(0, true))
            .and_then(|version| {
                version
                    .content_reader()
                    .if_tag(der::INTEGER)?
                    .content
                    .first()
                    .copied()
            })
            .unwrap_or_default();
        let serial = inner.need(der::INTEGER)?.content.to_vec();
        inner.need(der::SEQUENCE)?;
        let issuer = names::read(inner.need(der::SEQUENCE)?.content_reader());
        let mut dates = inner.need(der::SEQUENCE)?.content_reader();
        let not_before = date(DerReader::next(&mut dates))?;
        let not_after = date(DerReader::next(&mut dates))?;
        let subject = names::read(inner.need(der::SEQUENCE)?.content_reader());
        let key = inner.need(der::SEQUENCE)?.whole.to_vec();
        let list = inner.find(|item| item.tag == der::context(3, true));
        let extensions = list
            .and_then(|list| list.content_reader().if_tag(der::SEQUENCE))
            .map(extensions);
        let (algorithm, signature) = read_signature(&mut outer)?;
        Ok(Self {
            body: body.whole.to_vec(),
            version: version + 1,
            serial,
            issuer,
            not_before,
            not_after,
            subject,
            key,
            extensions: extensions.unwrap_or_default(),
            algorithm,
            signature,
            bytes: bytes.clone(),
        })
    }

    pub(super) fn request(text: &str) -> Result<Self, ModuleFailure> {
        let (_, bytes) = der::pem(text, &["CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST"])
            .ok_or_else(|| ModuleFailure::new("it contains no certificate signing request"))?;
        let mut outer = DerReader(&bytes).need(der::SEQUENCE)?.content_reader();
        let body = outer.need(der::SEQUENCE)?;
        let mut inner = body.content_reader();
        inner.need(der::INTEGER)?;
        let subject = names::read(inner.need(der::SEQUENCE)?.content_reader());
        let key = inner.need(der::SEQUENCE)?.whole.to_vec();
        let mut found = Vec::new();
        for attribute in inner
            .if_tag(der::context(0, true))
            .into_iter()
            .flat_map(|all| all.content_reader())
        {
            let mut pair = attribute.content_reader();
            let is_request = pair
                .if_tag(der::OID)
                .is_some_and(|oid| der::format_oid(oid.content) == EXTENSION_REQUEST);
            let list = pair
                .if_tag(der::SET)
                .and_then(|set| set.content_reader().if_tag(der::SEQUENCE));
            if let (true, Some(list)) = (is_request, list) {
                found = extensions(list);
            }
        }
        let (algorithm, signature) = read_signature(&mut outer)?;
        Ok(Self {
            body: body.whole.to_vec(),
            version: 1,
            serial: Vec::new(),
            issuer: Vec::new(),
            not_before: String::new(),
            not_after: String::new(),
            subject,
            key,
            extensions: found,
            algorithm,
            signature,
            bytes: bytes.clone(),
        })
    }

    pub(super) fn extension(&self, oid: &str) -> Option<&X509Extension> {
        self.extensions
            .iter()
            .find(|extension| extension.oid == oid)
    }
}

fn read_signature(outer: &mut DerReader<'_>) -> Result<(String, Vec<u8>), ModuleFailure> {
    let algorithm = outer.need(der::SEQUENCE)?.content_reader().need(der::OID)?;
    let signature = outer.need(der::BITS)?.content;
    Ok((
        der::format_oid(algorithm.content),
        signature.get(1..).unwrap_or_default().to_vec(),
    ))
}

fn extensions(list: DerItem<'_>) -> Vec<X509Extension> {
    let one = |item: DerItem<'_>| {
        let mut parts = item.content_reader();
        let oid = der::format_oid(parts.if_tag(der::OID)?.content);
        let critical = parts
            .if_tag(der::BOOLEAN)
            .is_some_and(|flag| flag.content != [0]);
        let value = parts.if_tag(der::BYTES)?.content.to_vec();
        Some(X509Extension {
            oid,
            critical,
            value,
        })
    };
    list.content_reader().filter_map(one).collect()
}

/// Years of two digits are of 1950 to 2049 (RFC 5280, 4.1.2.5.1).
fn date(item: Option<DerItem<'_>>) -> Result<String, ModuleFailure> {
    let item = item.ok_or_else(|| ModuleFailure::new("its ASN.1 structure is invalid"))?;
    let text = String::from_utf8_lossy(item.content).into_owned();
    Ok(match item.tag {
        der::UTC_TIME if text.as_str() < "5" => format!("20{text}"),
        der::UTC_TIME => format!("19{text}"),
        _ => text,
    })
}
