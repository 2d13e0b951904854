//! `openssl_csr` and `openssl_csr_pipe`: a request for a certificate.

use super::der;
use super::document::{X509Document, X509Extension};
use super::extensions::{self, normalize_extensions};
use super::key::{self, PrivateKeyText};
use super::names::{self, SubjectParts, attribute_oid};
use super::oids::{
    AUTHORITY_KEY, BASIC_CONSTRAINTS, CRL_POINTS, EXTENDED_KEY_USAGE, EXTENSION_REQUEST, KEY_USAGE,
    NAME_CONSTRAINTS, SAN, SUBJECT, SUBJECT_KEY, TLS_FEATURE,
};
use super::output::{self, OutputFile};
use super::revocation::{self, DistributionPoint};
use crate::modules::ownership;
use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// What a request is to say.
#[derive(Deserialize)]
struct WantedRequest {
    privatekey_path: Option<String>,
    privatekey_content: Option<String>,
    privatekey_passphrase: Option<String>,
    digest: String,
    subject: Option<Map<String, Value>>,
    subject_ordered: Option<Vec<Map<String, Value>>>,
    country_name: Option<String>,
    state_or_province_name: Option<String>,
    locality_name: Option<String>,
    organization_name: Option<String>,
    organizational_unit_name: Option<String>,
    common_name: Option<String>,
    email_address: Option<String>,
    subject_alt_name: Option<Vec<String>>,
    subject_alt_name_critical: bool,
    use_common_name_for_san: bool,
    key_usage: Option<Vec<String>>,
    key_usage_critical: bool,
    extended_key_usage: Option<Vec<String>>,
    extended_key_usage_critical: bool,
    basic_constraints: Option<Vec<String>>,
    basic_constraints_critical: bool,
    ocsp_must_staple: bool,
    ocsp_must_staple_critical: bool,
    name_constraints_permitted: Option<Vec<String>>,
    name_constraints_excluded: Option<Vec<String>>,
    name_constraints_critical: bool,
    create_subject_key_identifier: bool,
    subject_key_identifier: Option<String>,
    authority_key_identifier: Option<String>,
    authority_cert_issuer: Option<Vec<String>>,
    authority_cert_serial_number: Option<u64>,
    crl_distribution_points: Option<Vec<DistributionPoint>>,
}

#[derive(Deserialize)]
pub struct CsrArgs {
    #[serde(flatten)]
    wanted: WantedRequest,
    #[serde(flatten)]
    target: OutputFile,
}

#[derive(Deserialize)]
pub struct RequestPipe {
    #[serde(flatten)]
    wanted: WantedRequest,
    content: Option<String>,
}

const OWN: [ArgSpec; 30] = [
    ArgSpec::new(
        "privatekey_path",
        ArgKind::Path,
        "Path of the private key for the CSR.",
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
        "digest",
        ArgKind::Str,
        "Signature digest: sha1, sha224, sha256, sha384 or sha512.",
    )
    .default("sha256"),
    ArgSpec::new("version", ArgKind::Int, "CSR version. Only 1 is supported.").default("1"),
    ArgSpec::new(
        "subject",
        ArgKind::Dict,
        "Subject fields by name. Use a list for several values.",
    ),
    ArgSpec::new(
        "subject_ordered",
        ArgKind::List,
        "Subject fields in order, each as a mapping with one key.",
    )
    .with_elements(ArgKind::Dict),
    ArgSpec::new(
        "country_name",
        ArgKind::Str,
        "Subject field: two-letter country code.",
    )
    .aliases(&["C", "countryName"]),
    ArgSpec::new(
        "state_or_province_name",
        ArgKind::Str,
        "Subject field: state or province.",
    )
    .aliases(&["ST", "stateOrProvinceName"]),
    ArgSpec::new("locality_name", ArgKind::Str, "Subject field: locality.")
        .aliases(&["L", "localityName"]),
    ArgSpec::new(
        "organization_name",
        ArgKind::Str,
        "Subject field: organization.",
    )
    .aliases(&["O", "organizationName"]),
    ArgSpec::new(
        "organizational_unit_name",
        ArgKind::Str,
        "Subject field: organizational unit.",
    )
    .aliases(&["OU", "organizationalUnitName"]),
    ArgSpec::new("common_name", ArgKind::Str, "Subject field: common name.")
        .aliases(&["CN", "commonName"]),
    ArgSpec::new(
        "email_address",
        ArgKind::Str,
        "Subject field: email address.",
    )
    .aliases(&["E", "emailAddress"]),
    ArgSpec::new(
        "subject_alt_name",
        ArgKind::List,
        "Subject alternative names (SANs): DNS:, IP:, email:, URI:, RID:, dirName:.",
    )
    .aliases(&["subjectAltName"]),
    ArgSpec::new(
        "subject_alt_name_critical",
        ArgKind::Bool,
        "Mark the extension as critical.",
    )
    .aliases(&["subjectAltName_critical"])
    .default("no"),
    ArgSpec::new(
        "use_common_name_for_san",
        ArgKind::Bool,
        "Use the common name as the SAN if subject_alt_name is not given.",
    )
    .aliases(&["useCommonNameForSAN"])
    .default("yes"),
    ArgSpec::new(
        "key_usage",
        ArgKind::List,
        "Key usages, such as digitalSignature and keyEncipherment.",
    )
    .aliases(&["keyUsage"]),
    ArgSpec::new(
        "key_usage_critical",
        ArgKind::Bool,
        "Mark the extension as critical.",
    )
    .aliases(&["keyUsage_critical"])
    .default("no"),
    ArgSpec::new(
        "extended_key_usage",
        ArgKind::List,
        "Extended key usages, such as serverAuth and clientAuth, or OIDs.",
    )
    .aliases(&["extKeyUsage", "extendedKeyUsage"]),
    ArgSpec::new(
        "extended_key_usage_critical",
        ArgKind::Bool,
        "Mark the extension as critical.",
    )
    .aliases(&["extKeyUsage_critical", "extendedKeyUsage_critical"])
    .default("no"),
    ArgSpec::new(
        "basic_constraints",
        ArgKind::List,
        "CA:TRUE, pathlen:NUMBER.",
    )
    .aliases(&["basicConstraints"]),
    ArgSpec::new(
        "basic_constraints_critical",
        ArgKind::Bool,
        "Mark the extension as critical.",
    )
    .aliases(&["basicConstraints_critical"])
    .default("no"),
    ArgSpec::new(
        "ocsp_must_staple",
        ArgKind::Bool,
        "Add the OCSP Must-Staple extension.",
    )
    .aliases(&["ocspMustStaple"])
    .default("no"),
    ArgSpec::new(
        "ocsp_must_staple_critical",
        ArgKind::Bool,
        "Mark the extension as critical.",
    )
    .aliases(&["ocspMustStaple_critical"])
    .default("no"),
    ArgSpec::new(
        "name_constraints_permitted",
        ArgKind::List,
        "Names that the CA may issue certificates for.",
    ),
    ArgSpec::new(
        "name_constraints_excluded",
        ArgKind::List,
        "Names that the CA must not issue certificates for.",
    ),
    ArgSpec::new(
        "name_constraints_critical",
        ArgKind::Bool,
        "Mark the extension as critical.",
    )
    .default("no"),
    ArgSpec::new(
        "create_subject_key_identifier",
        ArgKind::Bool,
        "Create a subject key identifier from the hash of the key.",
    )
    .default("no"),
    ArgSpec::new(
        "subject_key_identifier",
        ArgKind::Str,
        "The subject key identifier (hexadecimal, with colons).",
    ),
];

const MORE: [ArgSpec; 4] = [
    ArgSpec::new(
        "authority_key_identifier",
        ArgKind::Str,
        "The CA's key identifier (hexadecimal, with colons).",
    ),
    ArgSpec::new(
        "authority_cert_issuer",
        ArgKind::List,
        "Names of the issuer of the CA certificate. Use it with authority_cert_serial_number.",
    ),
    ArgSpec::new(
        "authority_cert_serial_number",
        ArgKind::Int,
        "Serial number of the CA certificate.",
    ),
    ArgSpec::new(
        "crl_distribution_points",
        ArgKind::List,
        "CRL distribution points, each with full_name or relative_name, crl_issuer, reasons.",
    )
    .with_elements(ArgKind::Dict),
];
const PIPE: [ArgSpec; 2] = [
    ArgSpec::new("content", ArgKind::Str, "The existing CSR."),
    output::BACKEND,
];

const WANTED: [ArgSpec; 34] = join(OWN, MORE);
const FILE: [ArgSpec; 15] = join(output::ARGS, ownership::ARGS);
const RULES: &[ArgRule] = &[
    ArgRule::Exclusive(&["privatekey_path", "privatekey_content"]),
    ArgRule::Exclusive(&["subject", "subject_ordered"]),
    ArgRule::Together(&["authority_cert_issuer", "authority_cert_serial_number"]),
];
const SUBJECT_DOC: ReturnSpec = ReturnSpec::new("subject", "Pairs of names and values.");
const EXTENSIONS_DOC: ReturnSpec = ReturnSpec::new(
    "subjectAltName, keyUsage, extendedKeyUsage, basicConstraints, ocspMustStaple, name_constraints_permitted, name_constraints_excluded",
    "The values of the arguments, or those derived from the subject.",
);

impl Module for CsrArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "openssl_csr",
        "Generates a certificate signing request (CSR), signed with the host's openssl. It is regenerated if it differs from the arguments.",
        &join::<34, 15, 49>(WANTED, FILE),
    )
    .rules(RULES)
    .with_return_values(&[
        SUBJECT_DOC,
        EXTENSIONS_DOC,
        ReturnSpec::new("privatekey, filename", "Paths of the private key and the CSR."),
        ReturnSpec::new("backup_file", "Path of the backup file, with backup: true."),
        ReturnSpec::new("csr", "The CSR, with return_content."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        self.target.check_directory(cx)?;
        let (subject, shown) = self.wanted.subject()?;
        let names = self.wanted.names(&shown);
        let content = if self.target.state == "absent" {
            None
        } else {
            let now = self
                .target
                .current_content(cx)?
                .filter(|_| !self.target.force);
            self.wanted
                .content(cx, &subject, names.as_deref(), now.as_deref())?
        };
        let outcome = self.target.ensure_file(
            cx,
            content.as_deref(),
            0o666 & !crate::files::umask(),
            "csr",
        )?;
        Ok(self.wanted.add_return_values(outcome, &shown, names))
    }
}

impl Module for RequestPipe {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "openssl_csr_pipe",
        "Generates a certificate signing request (CSR) and returns it without writing a file.",
        &join::<34, 2, 36>(WANTED, PIPE),
    )
    .rules(RULES)
    .with_return_values(&[
        SUBJECT_DOC,
        EXTENSIONS_DOC,
        ReturnSpec::new("privatekey", "Path of the private key."),
        ReturnSpec::new("csr", "The CSR, even if it is unchanged."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let (subject, shown) = self.wanted.subject()?;
        let names = self.wanted.names(&shown);
        let now = self.content;
        let content = self
            .wanted
            .content(cx, &subject, names.as_deref(), now.as_deref())?;
        let outcome =
            self.wanted
                .add_return_values(ModuleOutcome::changed(content.is_some()), &shown, names);
        Ok(outcome.with("csr", content.filter(|_| !cx.check()).or(now)))
    }
}

impl WantedRequest {
    /// What is returned of the request.
    fn add_return_values(
        &self,
        outcome: ModuleOutcome,
        shown: &[(String, String)],
        names: Option<Vec<String>>,
    ) -> ModuleOutcome {
        let list = |list: &Option<Vec<String>>| list.clone().unwrap_or_default();
        outcome
            .with("privatekey", self.privatekey_path.clone())
            .with(
                "subject",
                shown
                    .iter()
                    .map(|(name, value)| json!([name, value]))
                    .collect::<Vec<_>>(),
            )
            .with("subjectAltName", names)
            .with("keyUsage", self.key_usage.clone())
            .with("extendedKeyUsage", self.extended_key_usage.clone())
            .with("basicConstraints", self.basic_constraints.clone())
            .with("ocspMustStaple", self.ocsp_must_staple)
            .with(
                "name_constraints_permitted",
                list(&self.name_constraints_permitted),
            )
            .with(
                "name_constraints_excluded",
                list(&self.name_constraints_excluded),
            )
    }

    /// The parts of the subject, by identifier and by the names that they were given by.
    fn subject(&self) -> Result<(SubjectParts, Vec<(String, String)>), ModuleFailure> {
        let plain = [
            ("C", &self.country_name),
            ("ST", &self.state_or_province_name),
            ("L", &self.locality_name),
            ("O", &self.organization_name),
            ("OU", &self.organizational_unit_name),
            ("CN", &self.common_name),
            ("emailAddress", &self.email_address),
        ];
        let mut shown: Vec<(String, String)> = Vec::new();
        let given = plain
            .iter()
            .filter_map(|(name, value)| Some((*name, value.as_ref()?)));
        shown.extend(given.map(|(name, value)| (name.to_owned(), value.clone())));
        let ordered = self.subject_ordered.iter().flatten().flatten();
        for (name, value) in self.subject.iter().flatten().chain(ordered) {
            match value {
                Value::Array(values) => {
                    shown.extend(values.iter().map(|value| (name.clone(), text(value))));
                }
                value => shown.push((name.clone(), text(value))),
            }
        }
        let subject = shown
            .iter()
            .map(|(name, value)| Ok((attribute_oid(name)?, value.clone())));
        Ok((subject.collect::<Result<_, ModuleFailure>>()?, shown))
    }

    /// What it is for; the common name where nothing is said.
    fn names(&self, subject: &[(String, String)]) -> Option<Vec<String>> {
        if self.subject_alt_name.is_some() || !self.use_common_name_for_san {
            return self.subject_alt_name.clone();
        }
        let is_name = |name: &str| SUBJECT[0].1 == name || SUBJECT[0].2 == name;
        let (_, name) = subject.iter().find(|(name, _)| is_name(name))?;
        Some(vec![format!("DNS:{name}")])
    }

    fn extensions(
        &self,
        names: Option<&[String]>,
        public: &[u8],
    ) -> Result<Vec<X509Extension>, ModuleFailure> {
        let mut all = Vec::new();
        let mut add = |oid: &str, critical: bool, value: Vec<u8>| {
            all.push(X509Extension {
                oid: oid.to_owned(),
                critical,
                value,
            });
        };
        if let Some(names) = names {
            add(
                SAN,
                self.subject_alt_name_critical,
                extensions::names(names)?,
            );
        }
        if let Some(list) = &self.key_usage {
            add(
                KEY_USAGE,
                self.key_usage_critical,
                extensions::key_usage(list)?,
            );
        }
        if let Some(list) = &self.extended_key_usage {
            add(
                EXTENDED_KEY_USAGE,
                self.extended_key_usage_critical,
                extensions::purposes(list)?,
            );
        }
        if let Some(list) = &self.basic_constraints {
            add(
                BASIC_CONSTRAINTS,
                self.basic_constraints_critical,
                extensions::basic_constraints(list)?,
            );
        }
        if self.ocsp_must_staple {
            add(
                TLS_FEATURE,
                self.ocsp_must_staple_critical,
                extensions::must_staple(),
            );
        }
        let (permitted, excluded) = (
            &self.name_constraints_permitted,
            &self.name_constraints_excluded,
        );
        if permitted.is_some() || excluded.is_some() {
            let list = |list: &Option<Vec<String>>| list.clone().unwrap_or_default();
            add(
                NAME_CONSTRAINTS,
                self.name_constraints_critical,
                extensions::name_constraints(&list(permitted), &list(excluded))?,
            );
        }
        if self.create_subject_key_identifier {
            add(
                SUBJECT_KEY,
                false,
                der::item(der::BYTES, &key::identifier(public)),
            );
        } else if let Some(text) = &self.subject_key_identifier {
            add(
                SUBJECT_KEY,
                false,
                der::item(der::BYTES, &hexadecimal(text)?),
            );
        }
        if let Some(value) = self.authority()? {
            add(AUTHORITY_KEY, false, value);
        }
        if let Some(list) = &self.crl_distribution_points {
            add(CRL_POINTS, false, revocation::points(list)?);
        }
        Ok(all)
    }

    /// Which CA is to sign, where anything is said of it.
    fn authority(&self) -> Result<Option<Vec<u8>>, ModuleFailure> {
        let key = self.authority_key_identifier.as_deref().map(hexadecimal);
        let key = key.transpose()?;
        let issuer = match (
            &self.authority_cert_issuer,
            self.authority_cert_serial_number,
        ) {
            (Some(issuer), Some(serial)) => extensions::authority_issuer(issuer, serial)?,
            _ => Vec::new(),
        };
        let said = key.is_some() || !issuer.is_empty();
        Ok(said.then(|| extensions::authority_key(key.as_deref(), issuer)))
    }

    /// The new request, unless the one that is there now says the same.
    fn content(
        &self,
        cx: &ModuleContext,
        subject: &SubjectParts,
        names: Option<&[String]>,
        now: Option<&str>,
    ) -> Result<Option<String>, ModuleFailure> {
        let key = PrivateKeyText::read(
            cx,
            self.privatekey_path.as_deref(),
            self.privatekey_content.as_deref(),
            self.privatekey_passphrase.as_deref(),
        );
        let key = match key {
            Err(_) if cx.check() && self.privatekey_path.is_some() => {
                cx.warn("the private key can't be read, unless an earlier task creates it");
                return Ok(Some(String::new()));
            }
            key => key?,
        };
        let public = key.public(cx)?;
        let extensions = self.extensions(names, &public)?;
        if let Some(old) = now.and_then(|text| X509Document::request(text).ok()) {
            let sorted = |subject: &SubjectParts| {
                let mut subject = subject.clone();
                subject.sort();
                subject
            };
            let ordered = self.subject_ordered.is_some();
            let same_subject = if ordered {
                old.subject == *subject
            } else {
                sorted(&old.subject) == sorted(subject)
            };
            if same_subject
                && old.key == public
                && normalize_extensions(&old.extensions) == normalize_extensions(&extensions)
                && key::verify_signature(cx, &public, &old.algorithm, &old.body, &old.signature)?
            {
                return Ok(None);
            }
        }
        let mut attributes = Vec::new();
        if !extensions.is_empty() {
            let list: Vec<Vec<u8>> = extensions.iter().map(X509Extension::write).collect();
            let set =
                der::encode_constructed(der::SET, &[der::encode_constructed(der::SEQUENCE, &list)]);
            let oid = der::oid(EXTENSION_REQUEST).unwrap_or_default();
            attributes.push(der::encode_constructed(der::SEQUENCE, &[oid, set]));
        }
        let body = [
            der::integer(&[0]),
            names::write(subject),
            public.clone(),
            der::encode_constructed(der::context(0, true), &attributes),
        ];
        let body = der::encode_constructed(der::SEQUENCE, &body);
        let (algorithm, signature) = key.sign(cx, &public, &body, &self.digest)?;
        let whole =
            der::encode_constructed(der::SEQUENCE, &[body, algorithm, der::bits(&signature)]);
        Ok(Some(der::to_pem("CERTIFICATE REQUEST", &whole)))
    }
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), ToOwned::to_owned)
}

/// `00:11:22` as bytes.
pub(super) fn hexadecimal(text: &str) -> Result<Vec<u8>, ModuleFailure> {
    let bytes = text
        .split(':')
        .map(|pair| u8::from_str_radix(pair, 16).ok());
    bytes.collect::<Option<_>>().ok_or_else(|| {
        ModuleFailure::new(format!(
            "Cannot parse key identifier {text:?} (expected the form 00:11:22:…)"
        ))
    })
}
