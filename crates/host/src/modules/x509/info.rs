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
    "Only ignore: names are told as they are written.",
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
        .map_err(|error| ModuleFailure::io("cannot read", &path, &error))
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
        "Tells what a certificate signing request says.",
        &[
            ArgSpec::new("path", ArgKind::Path, "Its file."),
            ArgSpec::new("content", ArgKind::Str, "The request itself."),
            ENCODING,
            BACKEND,
        ],
    )
    .rules(RULES)
    .with_return_values(&[
        ReturnSpec::new("subject, subject_ordered", "By name, and as pairs in order."),
        ReturnSpec::new("subject_alt_name, key_usage, extended_key_usage, basic_constraints, ocsp_must_staple", "What was asked for, and each with _critical."),
        ReturnSpec::new("name_constraints_permitted, name_constraints_excluded", "Names that a CA may and may not sign."),
        ReturnSpec::new("subject_key_identifier, authority_key_identifier, authority_cert_issuer, authority_cert_serial_number", "Names of keys."),
        ReturnSpec::new("extensions_by_oid", "All, as base64."),
        ReturnSpec::new("public_key, public_key_type, public_key_data, public_key_fingerprints", "Its key; numbers beyond 64 bits as digits."),
        ReturnSpec::new("signature_valid", "Whether its own key signed it."),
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
                message: "CSR signature is invalid!".to_owned(),
                data: outcome.data,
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
        "Tells what a certificate says.",
        &[
            ArgSpec::new("path", ArgKind::Path, "Its file; the first one in it counts."),
            ArgSpec::new("content", ArgKind::Str, "The certificate itself."),
            ArgSpec::new("valid_at", ArgKind::Dict, "Moments by name, for each of which is told whether it holds then."),
            ENCODING,
            BACKEND,
        ],
    )
    .rules(RULES)
    .with_return_values(&[
        ReturnSpec::new("subject, subject_ordered, issuer, issuer_ordered", "By name, and as pairs in order."),
        ReturnSpec::new("not_before, not_after, expired, valid_at", "When it holds."),
        ReturnSpec::new("serial_number, version, signature_algorithm", "A number beyond 64 bits as digits."),
        ReturnSpec::new("subject_alt_name, key_usage, extended_key_usage, basic_constraints, ocsp_must_staple", "What it is for, and each with _critical."),
        ReturnSpec::new("subject_key_identifier, authority_key_identifier, authority_cert_issuer, authority_cert_serial_number", "Names of keys."),
        ReturnSpec::new("issuer_uri, ocsp_uri", "Where more about it is."),
        ReturnSpec::new("extensions_by_oid, fingerprints", "All extensions, as base64, and the hashes of the whole."),
        ReturnSpec::new("public_key, public_key_type, public_key_data, public_key_fingerprints", "Its key; numbers beyond 64 bits as digits."),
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
