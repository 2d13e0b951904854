//! The fields of a certificate that `cert_info` reports.

use super::der::{self, DerItem, DerReader};
use super::names::{self, SubjectParts};
use crate::ModuleFailure;

const SUBJECT_ALT_NAME: &str = "2.5.29.17";
const BASIC_CONSTRAINTS: &str = "2.5.29.19";

pub(super) struct X509Document {
    pub(super) issuer: SubjectParts,
    /// As `YYYYMMDDHHMMSSZ`.
    pub(super) not_before: String,
    pub(super) not_after: String,
    pub(super) subject: SubjectParts,
    pub(super) alternative_names: Vec<String>,
    pub(super) is_ca: bool,
    /// The whole certificate, in DER.
    pub(super) bytes: Vec<u8>,
}

impl X509Document {
    /// Reads the first certificate of a PEM text.
    pub(super) fn parse(text: &str) -> Result<Self, ModuleFailure> {
        let labels = ["CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE"];
        let (_, bytes) = der::pem(text, &labels)
            .ok_or_else(|| ModuleFailure::new("it contains no certificate"))?;
        let mut outer = DerReader(&bytes).need(der::SEQUENCE)?.content_reader();
        let mut fields = outer.need(der::SEQUENCE)?.content_reader();

        // Skip the version, the serial number and the signature algorithm.
        fields.if_tag(der::context(0, true));
        fields.need(der::INTEGER)?;
        fields.need(der::SEQUENCE)?;

        let issuer = names::read(fields.need(der::SEQUENCE)?.content_reader());
        let mut dates = fields.need(der::SEQUENCE)?.content_reader();
        let not_before = date(DerReader::next(&mut dates))?;
        let not_after = date(DerReader::next(&mut dates))?;
        let subject = names::read(fields.need(der::SEQUENCE)?.content_reader());

        let extensions = fields
            .find(|item| item.tag == der::context(3, true))
            .and_then(|list| list.content_reader().if_tag(der::SEQUENCE));
        let extension = |oid: &str| find_extension(extensions?, oid);
        let alternative_names = extension(SUBJECT_ALT_NAME)
            .map(|list| list.content_reader().map(names::general_text).collect())
            .unwrap_or_default();
        let is_ca = extension(BASIC_CONSTRAINTS)
            .and_then(|constraints| constraints.content_reader().if_tag(der::BOOLEAN))
            .is_some_and(|flag| flag.content != [0]);

        Ok(Self {
            issuer,
            not_before,
            not_after,
            subject,
            alternative_names,
            is_ca,
            bytes,
        })
    }
}

/// The value of the extension with this identifier.
fn find_extension<'a>(extensions: DerItem<'a>, oid: &str) -> Option<DerItem<'a>> {
    extensions.content_reader().find_map(|extension| {
        let mut parts = extension.content_reader();
        if der::format_oid(parts.if_tag(der::OID)?.content) != oid {
            return None;
        }
        let value = parts.find(|part| part.tag == der::BYTES)?;
        value.content_reader().next()
    })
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
