//! `openssl_csr_info` and `x509_certificate_info`.

use super::der;
use super::document::X509Document;
use super::extensions::{access, constraints, describe};
use super::key;
use super::names::{SubjectParts, long_name};
use super::oids::signature;
use super::output::BACKEND;
use super::privatekey::of_public;
use super::time::moment;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};

const ENCODING: ArgSpec = ArgSpec::new(
    "name_encoding",
    ArgKind::Str,
    "Only ignore is supported: names are returned unchanged.",
)
.choices(&["ignore"])
.default("ignore");
const RULES: &[ArgRule] = &[
    ArgRule::OneOf(&["path", "content"]),
    ArgRule::Exclusive(&["path", "content"]),
];

fn text(
    cx: &ModuleContext,
    path: Option<&str>,
    content: Option<&str>,
) -> Result<String, ModuleFailure> {
    let Some(path) = path.map(|path| cx.expand(path)) else {
        return Ok(content.unwrap_or_default().to_owned());
    };
    std::fs::read(&path)
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
        .map_err(|error| {
            ModuleFailure::io("cannot read", &path, &error).os_words(|cause| cause.at_text(&path))
        })
}

fn subject(subject: &SubjectParts) -> (Value, Value) {
    let last: Map<String, Value> = subject
        .iter()
        .map(|(oid, value)| (long_name(oid), value.as_str().into()))
        .collect();
    let all: Value = subject
        .iter()
        .map(|(oid, value)| json!([long_name(oid), value]))
        .collect();
    (Value::Object(last), all)
}

fn extend_outcome(outcome: ModuleOutcome, more: Value) -> ModuleOutcome {
    let Value::Object(more) = more else {
        return outcome;
    };
    more.into_iter()
        .fold(outcome, |outcome, (name, value)| outcome.with(&name, value))
}

#[derive(Deserialize)]
pub struct RequestInfo {
    path: Option<String>,
    content: Option<String>,
}

impl Module for RequestInfo {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "openssl_csr_info",
        "Returns the contents of a certificate signing request (CSR).",
        &[
            ArgSpec::new("path", ArgKind::Path, "Path of the CSR."),
            ArgSpec::new("content", ArgKind::Str, "The CSR, as text."),
            ENCODING,
            BACKEND,
        ],
    )
    .rules(RULES)
    .with_return_values(&[
        ReturnSpec::new("subject, subject_ordered", "The fields as a mapping, and as an ordered list of pairs."),
        ReturnSpec::new("subject_alt_name, key_usage, extended_key_usage, basic_constraints, ocsp_must_staple", "The requested extensions, each also with a _critical value."),
        ReturnSpec::new("name_constraints_permitted, name_constraints_excluded", "Names that the CA may and must not issue certificates for."),
        ReturnSpec::new("subject_key_identifier, authority_key_identifier, authority_cert_issuer, authority_cert_serial_number", "The key identifiers."),
        ReturnSpec::new("extensions_by_oid", "All extensions, in base64."),
        ReturnSpec::new("public_key, public_key_type, public_key_data, public_key_fingerprints", "The public key. Numbers over 64 bits are returned as strings."),
        ReturnSpec::new("signature_valid", "Whether the CSR's signature is valid."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let request =
            X509Document::request(&text(cx, self.path.as_deref(), self.content.as_deref())?)
                .map_err(|failure| {
                    failure.with_context("the certificate signing request can't be read")
                })?;
        let valid = key::verify_signature(
            cx,
            &request.key,
            &request.algorithm,
            &request.body,
            &request.signature,
        )?;
        let (last, all) = subject(&request.subject);
        let mut outcome = ModuleOutcome::ok()
            .with("signature_valid", valid)
            .with("subject", last)
            .with("subject_ordered", all);
        outcome.data.extend(describe(&request));
        outcome.data.extend(constraints(&request));
        let outcome = extend_outcome(outcome, of_public(&request.key));
        if !valid {
            return Err(ModuleFailure {
                data: outcome.data,
                ..ModuleFailure::new("CSR signature is invalid!")
            });
        }
        Ok(outcome)
    }
}

#[derive(Deserialize)]
pub struct CertificateInfoModule {
    path: Option<String>,
    content: Option<String>,
    #[serde(default)]
    valid_at: Map<String, Value>,
}

impl Module for CertificateInfoModule {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "x509_certificate_info",
        "Returns the contents of a certificate.",
        &[
            ArgSpec::new("path", ArgKind::Path, "Path of the certificate file. Only its first certificate is read."),
            ArgSpec::new("content", ArgKind::Str, "The certificate, as text."),
            ArgSpec::new("valid_at", ArgKind::Dict, "Named points in time. The result shows whether the certificate is valid at each."),
            ENCODING,
            BACKEND,
        ],
    )
    .rules(RULES)
    .with_return_values(&[
        ReturnSpec::new("subject, subject_ordered, issuer, issuer_ordered", "The fields as a mapping, and as an ordered list of pairs."),
        ReturnSpec::new("not_before, not_after, expired, valid_at", "The validity period, and whether the certificate is valid."),
        ReturnSpec::new("serial_number, version, signature_algorithm", "A serial number over 64 bits is returned as a string."),
        ReturnSpec::new("subject_alt_name, key_usage, extended_key_usage, basic_constraints, ocsp_must_staple", "The extensions, each also with a _critical value."),
        ReturnSpec::new("subject_key_identifier, authority_key_identifier, authority_cert_issuer, authority_cert_serial_number", "The key identifiers."),
        ReturnSpec::new("issuer_uri, ocsp_uri", "URIs of the issuer's certificate and of the OCSP responder."),
        ReturnSpec::new("extensions_by_oid, fingerprints", "All extensions in base64, and the certificate's fingerprints."),
        ReturnSpec::new("public_key, public_key_type, public_key_data, public_key_fingerprints", "The public key. Numbers over 64 bits are returned as strings."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let certificate =
            X509Document::certificate(&text(cx, self.path.as_deref(), self.content.as_deref())?)
                .map_err(|failure| failure.with_context("the certificate can't be read"))?;
        let (before, after) = (
            moment(&certificate.not_before)?,
            moment(&certificate.not_after)?,
        );
        let mut valid = Map::new();
        for (name, text) in &self.valid_at {
            let text = text.as_str().ok_or_else(|| {
                ModuleFailure::new(format!(
                    "The value for valid_at.{name} must be of type string"
                ))
            })?;
            let at = moment(text)?;
            valid.insert(name.clone(), (before <= at && at <= after).into());
        }
        let (last, all) = subject(&certificate.subject);
        let (issuer, issuers) = subject(&certificate.issuer);
        let mut outcome = ModuleOutcome::ok()
            .with("subject", last)
            .with("subject_ordered", all)
            .with("issuer", issuer)
            .with("issuer_ordered", issuers)
            .with("not_before", certificate.not_before.as_str())
            .with("not_after", certificate.not_after.as_str())
            .with("expired", after < moment("+0s")?)
            .with("valid_at", valid)
            .with("serial_number", der::number(&certificate.serial))
            .with("version", certificate.version)
            .with("signature_algorithm", signature(&certificate.algorithm))
            .with("fingerprints", key::fingerprints(&certificate.bytes))
            .with("issuer_uri", access(&certificate, "1.3.6.1.5.5.7.48.2"))
            .with("ocsp_uri", access(&certificate, "1.3.6.1.5.5.7.48.1"));
        outcome.data.extend(describe(&certificate));
        Ok(extend_outcome(outcome, of_public(&certificate.key)))
    }
}
