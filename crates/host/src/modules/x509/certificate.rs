//! `x509_certificate` and `x509_certificate_pipe`: a certificate for a request, signed by its own key or by a CA's.

use super::der;
use super::document::{X509Document, X509Extension};
use super::extensions::{self, normalize_extensions};
use super::key::{self, PrivateKeyText};
use super::names;
use super::oids::{AUTHORITY_KEY, SUBJECT_KEY};
use super::output::{self, OutputFile};
use super::time::{CertificateTime, moment};
use crate::modules::ownership;
use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec,
};
use serde::Deserialize;

/// What a certificate is to say, and who signs it.
#[derive(Deserialize)]
struct CertificateRequest {
    provider: Option<String>,
    csr_path: Option<String>,
    csr_content: Option<String>,
    privatekey_path: Option<String>,
    privatekey_content: Option<String>,
    privatekey_passphrase: Option<String>,
    ignore_timestamps: bool,
    selfsigned_digest: String,
    selfsigned_not_before: String,
    selfsigned_not_after: String,
    selfsigned_create_subject_key_identifier: String,
    ownca_path: Option<String>,
    ownca_content: Option<String>,
    ownca_privatekey_path: Option<String>,
    ownca_privatekey_content: Option<String>,
    ownca_privatekey_passphrase: Option<String>,
    ownca_digest: String,
    ownca_not_before: String,
    ownca_not_after: String,
    ownca_create_subject_key_identifier: String,
    ownca_create_authority_key_identifier: bool,
}

#[derive(Deserialize)]
pub struct CertificateArgs {
    #[serde(flatten)]
    wanted: CertificateRequest,
    #[serde(flatten)]
    target: OutputFile,
}

#[derive(Deserialize)]
pub struct CertificatePipe {
    #[serde(flatten)]
    wanted: CertificateRequest,
    content: Option<String>,
    force: bool,
}

const CREATE: &[&str] = &["create_if_not_provided", "always_create", "never_create"];

const PROVIDER: ArgSpec = ArgSpec::new("provider", ArgKind::Str, "selfsigned: sign with the certificate's own key. ownca: sign with a CA whose key is on this host. Without provider, only mode and owner of an existing file are set.")
    .choices(&["ownca", "selfsigned"]);

const OWN: [ArgSpec; 22] = [
    ArgSpec::new("csr_path", ArgKind::Path, "Path of the CSR."),
    ArgSpec::new("csr_content", ArgKind::Str, "The CSR, as text."),
    ArgSpec::new(
        "privatekey_path",
        ArgKind::Path,
        "Path of the private key, for selfsigned.",
    ),
    ArgSpec::new(
        "privatekey_content",
        ArgKind::Str,
        "The private key, as text.",
    ),
    ArgSpec::new(
        "privatekey_passphrase",
        ArgKind::Str,
        "Passphrase of the private key.",
    ),
    ArgSpec::new(
        "ignore_timestamps",
        ArgKind::Bool,
        "Do not regenerate a certificate only because its dates differ.",
    )
    .default("yes"),
    ArgSpec::new(
        "selfsigned_version",
        ArgKind::Int,
        "X.509 version. Only 3 is supported.",
    )
    .default("3"),
    ArgSpec::new(
        "selfsigned_digest",
        ArgKind::Str,
        "Signature digest: sha1, sha224, sha256, sha384 or sha512.",
    )
    .default("sha256"),
    ArgSpec::new(
        "selfsigned_not_before",
        ArgKind::Str,
        "Start of the validity period: YYYYMMDDHHMMSSZ, or relative to now (+2w3d, -1h, +0s).",
    )
    .aliases(&["selfsigned_notBefore"])
    .default("+0s"),
    ArgSpec::new(
        "selfsigned_not_after",
        ArgKind::Str,
        "When the certificate expires, in the same format as selfsigned_not_before.",
    )
    .aliases(&["selfsigned_notAfter"])
    .default("+3650d"),
    ArgSpec::new(
        "selfsigned_create_subject_key_identifier",
        ArgKind::Str,
        "Create a subject key identifier from the hash of the key.",
    )
    .choices(CREATE)
    .default("create_if_not_provided"),
    ArgSpec::new("ownca_path", ArgKind::Path, "Path of the CA certificate."),
    ArgSpec::new(
        "ownca_content",
        ArgKind::Str,
        "The CA certificate, as text.",
    ),
    ArgSpec::new(
        "ownca_privatekey_path",
        ArgKind::Path,
        "Path of the CA's private key.",
    ),
    ArgSpec::new(
        "ownca_privatekey_content",
        ArgKind::Str,
        "The CA's private key, as text.",
    ),
    ArgSpec::new(
        "ownca_privatekey_passphrase",
        ArgKind::Str,
        "Passphrase of the CA's private key.",
    ),
    ArgSpec::new(
        "ownca_version",
        ArgKind::Int,
        "X.509 version. Only 3 is supported.",
    )
    .default("3"),
    ArgSpec::new(
        "ownca_digest",
        ArgKind::Str,
        "Like selfsigned_digest, for ownca.",
    )
    .default("sha256"),
    ArgSpec::new(
        "ownca_not_before",
        ArgKind::Str,
        "Like selfsigned_not_before, for ownca.",
    )
    .default("+0s"),
    ArgSpec::new(
        "ownca_not_after",
        ArgKind::Str,
        "Like selfsigned_not_after, for ownca.",
    )
    .default("+3650d"),
    ArgSpec::new(
        "ownca_create_subject_key_identifier",
        ArgKind::Str,
        "Create a subject key identifier from the hash of the key.",
    )
    .choices(CREATE)
    .default("create_if_not_provided"),
    ArgSpec::new(
        "ownca_create_authority_key_identifier",
        ArgKind::Bool,
        "Add the CA's key identifier (authorityKeyIdentifier).",
    )
    .default("yes"),
];

const PIPE: [ArgSpec; 3] = [
    ArgSpec::new("content", ArgKind::Str, "The existing certificate."),
    ArgSpec::new(
        "force",
        ArgKind::Bool,
        "Regenerate the certificate even if it is up to date.",
    )
    .default("no"),
    output::BACKEND,
];

const FILE: [ArgSpec; 15] = join(output::ARGS, ownership::ARGS);
const RULES: &[ArgRule] = &[
    ArgRule::Exclusive(&["csr_path", "csr_content"]),
    ArgRule::Exclusive(&["privatekey_path", "privatekey_content"]),
    ArgRule::Exclusive(&["ownca_path", "ownca_content"]),
    ArgRule::Exclusive(&["ownca_privatekey_path", "ownca_privatekey_content"]),
];

impl Module for CertificateArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "x509_certificate",
        "Generates a certificate, signed with the host's openssl. It is regenerated if key, subject, extensions or issuer differ from those requested.",
        &join::<23, 15, 38>(join([PROVIDER], OWN), FILE),
    )
    .rules(RULES)
    .with_return_values(&[
        ReturnSpec::new("filename, csr, privatekey, ca_cert, ca_privatekey", "The paths from the arguments."),
        ReturnSpec::new("notBefore, notAfter, serial_number", "Validity period and serial number. A number over 64 bits is returned as a string."),
        ReturnSpec::new("backup_file", "Path of the backup file, with backup: true."),
        ReturnSpec::new("certificate", "The certificate, with return_content."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        self.target.check_directory(cx)?;
        let content = match (&*self.target.state, self.wanted.provider.as_deref()) {
            ("absent", _) => None,
            (_, Some(provider)) => {
                let now = self
                    .target
                    .current_content(cx)?
                    .filter(|_| !self.target.force);
                self.wanted
                    .content(cx, provider == "ownca", now.as_deref())?
            }
            (_, None) if self.target.current_content(cx)?.is_some() => None,
            (_, None) => {
                return Err(ModuleFailure::new(
                    "The certificate does not exist; to create it, set provider to selfsigned or ownca",
                ));
            }
        };
        let mut outcome = self.target.ensure_file(
            cx,
            content.as_deref(),
            0o666 & !crate::files::umask(),
            "certificate",
        )?;
        outcome = self.wanted.add_return_values(outcome);
        if let (true, Some(_)) = (cx.check(), &content) {
            return self.wanted.predict_dates(outcome);
        }
        if let Some(now) = self
            .target
            .current_content(cx)?
            .and_then(|text| X509Document::certificate(&text).ok())
        {
            outcome = dates(outcome, &now);
        }
        Ok(outcome)
    }
}

impl Module for CertificatePipe {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "x509_certificate_pipe",
        "Generates a certificate and returns it without writing a file.",
        &join::<23, 3, 26>(join([PROVIDER.required()], OWN), PIPE),
    )
    .rules(RULES)
    .with_return_values(&[
        ReturnSpec::new(
            "csr, privatekey, ca_cert, ca_privatekey",
            "The paths from the arguments.",
        ),
        ReturnSpec::new(
            "notBefore, notAfter, serial_number",
            "Validity period and serial number. A number over 64 bits is returned as a string.",
        ),
        ReturnSpec::new("certificate", "The certificate, even if it is unchanged."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let by_ca = self.wanted.is_by_ca();
        let now = self.content;
        let known = now.as_deref().filter(|_| !self.force);
        let content = self.wanted.content(cx, by_ca, known)?;
        let outcome = self
            .wanted
            .add_return_values(ModuleOutcome::changed(content.is_some()));
        let text = content.filter(|_| !cx.check()).or(now);
        let said = text.as_deref().map(X509Document::certificate);
        let outcome = match said {
            _ if outcome.changed && cx.check() => self.wanted.predict_dates(outcome)?,
            Some(Ok(now)) => dates(outcome, &now),
            _ => outcome,
        };
        Ok(outcome.with("certificate", text))
    }
}

/// The dates and the number of a certificate.
fn dates(outcome: ModuleOutcome, certificate: &X509Document) -> ModuleOutcome {
    outcome
        .with("notBefore", certificate.not_before.as_str())
        .with("notAfter", certificate.not_after.as_str())
        .with("serial_number", der::number(&certificate.serial))
}

/// Who signs.
struct CertificateIssuer {
    subject: names::SubjectParts,
    key: PrivateKeyText,
    public: Vec<u8>,
    /// The name of its key, for certificates that it signs.
    identifier: Option<Vec<u8>>,
}

impl CertificateRequest {
    fn is_by_ca(&self) -> bool {
        self.provider.as_deref() == Some("ownca")
    }

    /// What a certificate would say that isn't made in check mode.
    fn predict_dates(&self, outcome: ModuleOutcome) -> Result<ModuleOutcome, ModuleFailure> {
        let [before, after] = self.dates(self.is_by_ca())?;
        Ok(outcome
            .with("notBefore", before.text())
            .with("notAfter", after.text())
            .with("serial_number", serde_json::Value::Null))
    }

    /// What is returned of what was given.
    fn add_return_values(&self, outcome: ModuleOutcome) -> ModuleOutcome {
        let outcome = outcome
            .with("csr", self.csr_path.clone())
            .with("privatekey", self.privatekey_path.clone());
        if !self.is_by_ca() {
            return outcome;
        }
        outcome
            .with("ca_cert", self.ownca_path.clone())
            .with("ca_privatekey", self.ownca_privatekey_path.clone())
    }

    /// The new certificate, unless the one that is there now is the same.
    fn content(
        &self,
        cx: &ModuleContext,
        by_ca: bool,
        now: Option<&str>,
    ) -> Result<Option<String>, ModuleFailure> {
        // In check mode an earlier task may be the one that makes what isn't there.
        let paths = [
            &self.csr_path,
            &self.privatekey_path,
            &self.ownca_path,
            &self.ownca_privatekey_path,
        ];
        let missing = paths
            .iter()
            .copied()
            .flatten()
            .find(|path| !cx.expand(path).exists());
        if let (true, Some(missing)) = (cx.check(), missing) {
            cx.warn(format!(
                "{missing} does not exist, unless an earlier task creates it"
            ));
            return Ok(Some(String::new()));
        }
        let request = self.request(cx)?;
        let issuer = if by_ca {
            self.ca(cx)?
        } else {
            self.self_signed_issuer(cx, request.as_ref())?
        };
        let (subject, public) = match &request {
            Some(request) => (request.subject.clone(), request.key.clone()),
            None => (Vec::new(), issuer.public.clone()),
        };
        let asked = request
            .map(|request| request.extensions)
            .unwrap_or_default();
        let extensions = self.extensions(asked, &public, &issuer, by_ca);
        let [before, after] = self.dates(by_ca)?;
        if after <= before {
            return Err(ModuleFailure::new(
                "the certificate would expire before it becomes valid: check not_before and not_after",
            ));
        }
        if let Some(old) = now.and_then(|text| X509Document::certificate(text).ok()) {
            let same_dates = self.ignore_timestamps
                || (old.not_before == before.text() && old.not_after == after.text());
            let same = same_dates
                && old.version == 3
                && old.subject == subject
                && old.key == public
                && old.issuer == self.issuer_name(&issuer, &subject, by_ca)
                && normalize_extensions(&old.extensions) == normalize_extensions(&extensions);
            if same
                && key::verify_signature(
                    cx,
                    &issuer.public,
                    &old.algorithm,
                    &old.body,
                    &old.signature,
                )?
            {
                return Ok(None);
            }
        }
        if cx.check() {
            return Ok(Some(String::new()));
        }
        self.sign_certificate(
            cx,
            by_ca,
            &issuer,
            &subject,
            &public,
            &extensions,
            [before, after],
        )
        .map(Some)
    }

    /// From when and until when it holds.
    fn dates(&self, by_ca: bool) -> Result<[CertificateTime; 2], ModuleFailure> {
        let (before, after) = if by_ca {
            (&self.ownca_not_before, &self.ownca_not_after)
        } else {
            (&self.selfsigned_not_before, &self.selfsigned_not_after)
        };
        Ok([moment(before)?, moment(after)?])
    }

    fn issuer_name(
        &self,
        issuer: &CertificateIssuer,
        subject: &names::SubjectParts,
        by_ca: bool,
    ) -> names::SubjectParts {
        if by_ca {
            issuer.subject.clone()
        } else {
            subject.clone()
        }
    }

    #[expect(clippy::too_many_arguments, reason = "all that is in a certificate")]
    fn sign_certificate(
        &self,
        cx: &ModuleContext,
        by_ca: bool,
        issuer: &CertificateIssuer,
        subject: &names::SubjectParts,
        public: &[u8],
        extensions: &[X509Extension],
        dates: [CertificateTime; 2],
    ) -> Result<String, ModuleFailure> {
        let digest = if by_ca {
            &self.ownca_digest
        } else {
            &self.selfsigned_digest
        };
        // 159 bits: positive, and of the 20 bytes that are allowed (RFC 5280, 4.1.2.2).
        let mut serial = key::random::<20>()?;
        serial[0] = serial[0] & 0x7f | 0x40;
        let algorithm = issuer.key.algorithm(&issuer.public, digest)?;
        let mut parts = vec![
            der::encode_constructed(der::context(0, true), &[der::integer(&[2])]),
            der::integer(&serial),
            algorithm,
            names::write(&self.issuer_name(issuer, subject, by_ca)),
            der::encode_constructed(der::SEQUENCE, &dates.map(|date| date.write())),
            names::write(subject),
            public.to_vec(),
        ];
        if !extensions.is_empty() {
            let list: Vec<Vec<u8>> = extensions.iter().map(X509Extension::write).collect();
            parts.push(der::encode_constructed(
                der::context(3, true),
                &[der::encode_constructed(der::SEQUENCE, &list)],
            ));
        }
        let body = der::encode_constructed(der::SEQUENCE, &parts);
        let (algorithm, signature) = issuer.key.sign(cx, &issuer.public, &body, digest)?;
        let whole =
            der::encode_constructed(der::SEQUENCE, &[body, algorithm, der::bits(&signature)]);
        Ok(der::to_pem("CERTIFICATE", &whole))
    }

    fn request(&self, cx: &ModuleContext) -> Result<Option<X509Document>, ModuleFailure> {
        let text = match (&self.csr_path, &self.csr_content) {
            (Some(path), _) => read(cx, path, "the certificate signing request")?,
            (None, Some(text)) => text.clone(),
            (None, None) => return Ok(None),
        };
        let request = X509Document::request(&text).map_err(|failure| {
            failure.with_context("the certificate signing request can't be read")
        })?;
        if !key::verify_signature(
            cx,
            &request.key,
            &request.algorithm,
            &request.body,
            &request.signature,
        )? {
            return Err(ModuleFailure::new(
                "the certificate signing request isn't signed by its own key",
            ));
        }
        Ok(Some(request))
    }

    fn self_signed_issuer(
        &self,
        cx: &ModuleContext,
        request: Option<&X509Document>,
    ) -> Result<CertificateIssuer, ModuleFailure> {
        let key = PrivateKeyText::read(
            cx,
            self.privatekey_path.as_deref(),
            self.privatekey_content.as_deref(),
            self.privatekey_passphrase.as_deref(),
        )?;
        let public = key.public(cx)?;
        if request.is_some_and(|request| request.key != public) {
            return Err(ModuleFailure::new(
                "cannot self-sign the certificate: the signing request does not match the private key",
            ));
        }
        Ok(CertificateIssuer {
            subject: Vec::new(),
            key,
            public,
            identifier: None,
        })
    }

    fn ca(&self, cx: &ModuleContext) -> Result<CertificateIssuer, ModuleFailure> {
        if self.csr_path.is_none() && self.csr_content.is_none() {
            return Err(ModuleFailure::new(
                "csr_path or csr_content is required for ownca provider",
            ));
        }
        let text = match (&self.ownca_path, &self.ownca_content) {
            (Some(path), _) => read(cx, path, "the CA's certificate")?,
            (None, Some(text)) => text.clone(),
            (None, None) => {
                return Err(ModuleFailure::new(
                    "ownca_path or ownca_content is required for ownca provider",
                ));
            }
        };
        let ca = X509Document::certificate(&text)
            .map_err(|failure| failure.with_context("the CA's certificate can't be read"))?;
        let key = PrivateKeyText::read(
            cx,
            self.ownca_privatekey_path.as_deref(),
            self.ownca_privatekey_content.as_deref(),
            self.ownca_privatekey_passphrase.as_deref(),
        )?;
        let public = key.public(cx)?;
        if ca.key != public {
            return Err(ModuleFailure::new(
                "The CA private key does not belong to the CA certificate",
            ));
        }
        let own = ca
            .extension(SUBJECT_KEY)
            .and_then(|extension| der::DerReader(&extension.value).if_tag(der::BYTES));
        let identifier = own.map_or_else(|| key::identifier(&public), |own| own.content.to_vec());
        Ok(CertificateIssuer {
            subject: ca.subject.clone(),
            key,
            public,
            identifier: Some(identifier),
        })
    }

    /// Those that were asked for, with the names of the key and of the CA's.
    fn extensions(
        &self,
        mut all: Vec<X509Extension>,
        public: &[u8],
        issuer: &CertificateIssuer,
        by_ca: bool,
    ) -> Vec<X509Extension> {
        let create = if by_ca {
            &self.ownca_create_subject_key_identifier
        } else {
            &self.selfsigned_create_subject_key_identifier
        };
        if create == "always_create" {
            all.retain(|extension| extension.oid != SUBJECT_KEY);
        }
        let has =
            |all: &[X509Extension], oid: &str| all.iter().any(|extension| extension.oid == oid);
        if create != "never_create" && !has(&all, SUBJECT_KEY) {
            let value = der::item(der::BYTES, &key::identifier(public));
            all.push(X509Extension {
                oid: SUBJECT_KEY.to_owned(),
                critical: false,
                value,
            });
        }
        if let (true, Some(identifier)) = (
            by_ca && self.ownca_create_authority_key_identifier,
            &issuer.identifier,
        ) {
            all.retain(|extension| extension.oid != AUTHORITY_KEY);
            let value = extensions::authority_key(Some(identifier), Vec::new());
            all.push(X509Extension {
                oid: AUTHORITY_KEY.to_owned(),
                critical: false,
                value,
            });
        }
        all
    }
}

fn read(cx: &ModuleContext, path: &str, what: &str) -> Result<String, ModuleFailure> {
    let path = cx.expand(path);
    std::fs::read_to_string(&path).map_err(|error| {
        ModuleFailure::io(&format!("{what} can't be read:"), &path, &error)
            .os_words(|cause| cause.at_text(&path))
    })
}
