//! `openssl_privatekey`, `openssl_privatekey_pipe` and `openssl_privatekey_info`.

use super::der;
use super::key::{self, PrivateKeyText, describe_public_key, fingerprints};
use super::output::{self, OutputFile};
use crate::modules::ownership;
use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec,
};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use serde::Deserialize;
use serde_json::{Value, json};

/// What a key is to be.
#[derive(Deserialize)]
struct WantedKey {
    #[serde(rename = "type")]
    kind: String,
    size: u64,
    curve: Option<String>,
    passphrase: Option<String>,
    cipher: String,
    format: String,
    format_mismatch: String,
    regenerate: String,
}

#[derive(Deserialize)]
pub struct PrivateKey {
    #[serde(flatten)]
    wanted: WantedKey,
    #[serde(flatten)]
    target: OutputFile,
}

#[derive(Deserialize)]
pub struct PrivateKeyPipe {
    #[serde(flatten)]
    wanted: WantedKey,
    content: Option<String>,
    content_base64: bool,
    return_current_key: bool,
}

const CURVES: &[&str] = &[
    "secp224r1",
    "secp256k1",
    "secp256r1",
    "secp384r1",
    "secp521r1",
    "secp192r1",
    "brainpoolP256r1",
    "brainpoolP384r1",
    "brainpoolP512r1",
    "sect163k1",
    "sect163r2",
    "sect233k1",
    "sect233r1",
    "sect283k1",
    "sect283r1",
    "sect409k1",
    "sect409r1",
    "sect571k1",
    "sect571r1",
];

const OWN: [ArgSpec; 8] = [
    ArgSpec::new("type", ArgKind::Str, "Type of the key.")
        .choices(&["ECC", "Ed25519", "Ed448", "RSA", "X25519", "X448"])
        .default("RSA"),
    ArgSpec::new("size", ArgKind::Int, "Size of an RSA key, in bits.").default("4096"),
    ArgSpec::new("curve", ArgKind::Str, "Curve of an ECC key.").choices(CURVES),
    ArgSpec::new("passphrase", ArgKind::Str, "Passphrase that encrypts the key with AES-256."),
    ArgSpec::new("cipher", ArgKind::Str, "Only auto is supported: AES-256 if there is a passphrase.").default("auto"),
    ArgSpec::new("format", ArgKind::Str, "pkcs1: openssl's traditional format. auto: pkcs1 if the key type supports it. auto_ignore: like auto, but an existing key may have any format.")
        .choices(&["pkcs1", "pkcs8", "auto", "auto_ignore"])
        .default("auto_ignore"),
    ArgSpec::new("format_mismatch", ArgKind::Str, "What to do with an existing key in a different format.")
        .choices(&["regenerate", "convert"])
        .default("regenerate"),
    ArgSpec::new("regenerate", ArgKind::Str, "When to replace an existing key. never: always keep it. fail: fail if it differs. partial_idempotence: replace it if it differs, fail if it is unreadable. full_idempotence: replace it in both cases. always: every time.")
        .choices(&["never", "fail", "partial_idempotence", "full_idempotence", "always"])
        .default("full_idempotence"),
];

const RULES: &[ArgRule] = &[ArgRule::If("type", "ECC", &["curve"])];
const ALL: [ArgSpec; 23] = join(OWN, join::<7, 8, 15>(output::ARGS, ownership::ARGS));

impl Module for PrivateKey {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "openssl_privatekey",
        "Generates a private key with the host's openssl. The default file mode is 0600.",
        &ALL,
    )
    .rules(RULES)
    .with_return_values(&[
        ReturnSpec::new(
            "filename, size, type, curve",
            "The values of these arguments.",
        ),
        ReturnSpec::new(
            "fingerprint",
            "Fingerprints of the public key, by algorithm. None for a new key in check mode.",
        ),
        ReturnSpec::new("backup_file", "Path of the backup file, with backup: true."),
        ReturnSpec::new("privatekey", "The key, with return_content."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        self.target.check_directory(cx)?;
        let (content, public) = if self.target.state == "absent" {
            (None, None)
        } else {
            let now = self
                .target
                .current_content(cx)?
                .filter(|_| !self.target.force);
            self.wanted.content(cx, now)?
        };
        let mut outcome = self
            .target
            .ensure_file(cx, content.as_deref(), 0o600, "privatekey")?;
        // Of the file, not of the key.
        outcome.data.shift_remove("size");
        Ok(self.wanted.add_return_values(outcome, public.as_deref()))
    }
}

const PIPE: [ArgSpec; 4] = [
    ArgSpec::new("content", ArgKind::Str, "The existing key."),
    ArgSpec::new(
        "content_base64",
        ArgKind::Bool,
        "Whether content is base64-encoded.",
    )
    .default("no"),
    ArgSpec::new(
        "return_current_key",
        ArgKind::Bool,
        "Return the key even if it is unchanged.",
    )
    .default("no"),
    output::BACKEND,
];

impl Module for PrivateKeyPipe {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "openssl_privatekey_pipe",
        "Generates a private key and returns it without writing a file. Always runs on the controller, with its openssl. The result is secret: use no_log.",
        &join::<8, 4, 12>(OWN, PIPE),
    )
    .rules(RULES)
    .with_return_values(&[
        ReturnSpec::new("size, type, curve", "The values of these arguments."),
        ReturnSpec::new("fingerprint", "Fingerprints of the public key, by algorithm. None for a new key in check mode."),
        ReturnSpec::new("privatekey", "The key, if it is new or with return_current_key."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let now = match (self.content, self.content_base64) {
            (Some(text), true) => {
                let bytes = BASE64.decode(text.trim_end()).map_err(|error| {
                    ModuleFailure::new(format!("Cannot decode Base64 encoded data: {error}"))
                })?;
                Some(String::from_utf8_lossy(&bytes).into_owned())
            }
            (now, _) => now,
        };
        let (content, public) = self.wanted.content(cx, now.clone())?;
        let outcome = ModuleOutcome::changed(content.is_some());
        let mut outcome = self.wanted.add_return_values(outcome, public.as_deref());
        if outcome.changed || self.return_current_key {
            let content = content.filter(|_| !cx.check()).or(now);
            outcome = outcome.with("privatekey", content);
        }
        Ok(outcome)
    }
}

impl WantedKey {
    /// What is returned of the key.
    fn add_return_values(&self, outcome: ModuleOutcome, public: Option<&[u8]>) -> ModuleOutcome {
        let mut outcome = outcome
            .with("size", self.size)
            .with("type", self.kind.as_str());
        if let (Some(curve), "ECC") = (&self.curve, self.kind.as_str()) {
            outcome = outcome.with("curve", curve.as_str());
        }
        outcome.with("fingerprint", public.map_or(Value::Null, fingerprints))
    }

    /// The key's text if it is to be another one than `now`, and its public half if that is known.
    fn content(
        &self,
        cx: &ModuleContext,
        now: Option<String>,
    ) -> Result<(Option<String>, Option<Vec<u8>>), ModuleFailure> {
        if self.cipher != "auto" {
            return Err(ModuleFailure::new("Cipher must be set to \"auto\""));
        }
        let Some(text) = now.filter(|_| self.regenerate != "always") else {
            return self.make(cx);
        };
        let is_encrypted = text.contains("ENCRYPTED");
        let key = PrivateKeyText {
            text,
            passphrase: self.passphrase.clone(),
        };
        let public = match key.public(cx) {
            Ok(public) if is_encrypted == self.passphrase.is_some() => public,
            Ok(_) | Err(_) if self.regenerate == "full_idempotence" => return self.make(cx),
            Ok(_) => {
                return Err(ModuleFailure::new(
                    "Unable to read the key. The key is protected with a another passphrase / no passphrase or broken. Will not proceed. To force regeneration, call the module with `generate` set to `full_idempotence` or `always`, or with `force=true`.",
                ));
            }
            Err(failure) => return Err(failure.with_context("Unable to read the key")),
        };
        let known = describe_public_key(&public);
        let is_same = known["type"] == self.kind.as_str()
            && (self.kind != "RSA" || known["data"]["size"] == self.size)
            && (self.kind != "ECC" || known["data"]["curve"].as_str() == self.curve.as_deref());
        if !is_same && self.regenerate != "never" {
            if self.regenerate == "fail" {
                return Err(ModuleFailure::new(
                    "Key has wrong type and/or size. Will not proceed. To force regeneration, call the module with `generate` set to `partial_idempotence`, `full_idempotence` or `always`, or with `force=true`.",
                ));
            }
            return self.make(cx);
        }
        let traditional = !key.text.contains("-----BEGIN PRIVATE KEY")
            && !key.text.contains("-----BEGIN ENCRYPTED");
        if self.format == "auto_ignore"
            || traditional == self.traditional()
            || self.regenerate == "never"
        {
            return Ok((None, Some(public)));
        }
        if self.format_mismatch == "convert" {
            let text = key.convert_key(cx, self.traditional(), self.passphrase.as_deref())?;
            return Ok((Some(text), Some(public)));
        }
        if self.regenerate == "fail" {
            return Err(ModuleFailure::new(
                "Key has wrong format. Will not proceed.",
            ));
        }
        self.make(cx)
    }

    fn traditional(&self) -> bool {
        self.format != "pkcs8" && matches!(self.kind.as_str(), "RSA" | "ECC")
    }

    fn make(&self, cx: &ModuleContext) -> Result<(Option<String>, Option<Vec<u8>>), ModuleFailure> {
        if cx.check() {
            return Ok((Some(String::new()), None));
        }
        let key = key::generate(cx, &self.kind, self.size, self.curve.as_deref())?;
        let text = key.convert_key(cx, self.traditional(), self.passphrase.as_deref())?;
        Ok((Some(text), Some(key.public(cx)?)))
    }
}

#[derive(Deserialize)]
pub struct PrivateKeyInfo {
    path: Option<String>,
    content: Option<String>,
    passphrase: Option<String>,
    return_private_key_data: bool,
    check_consistency: bool,
}

impl Module for PrivateKeyInfo {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "openssl_privatekey_info",
        "Returns information about a private key, but never its private data.",
        &[
            ArgSpec::new("path", ArgKind::Path, "Path of the private key."),
            ArgSpec::new("content", ArgKind::Str, "The private key, as text."),
            ArgSpec::new("passphrase", ArgKind::Str, "Passphrase of the private key."),
            ArgSpec::new(
                "return_private_key_data",
                ArgKind::Bool,
                "Not supported: the task fails if this is true.",
            )
            .default("no"),
            ArgSpec::new(
                "check_consistency",
                ArgKind::Bool,
                "No effect: openssl checks what it reads.",
            )
            .default("no"),
            output::BACKEND,
        ],
    )
    .rules(&[
        ArgRule::OneOf(&["path", "content"]),
        ArgRule::Exclusive(&["path", "content"]),
    ])
    .with_return_values(&[
        ReturnSpec::new(
            "can_load_key, can_parse_key",
            "Whether the key could be read and parsed.",
        ),
        ReturnSpec::new(
            "type, public_data",
            "The key type and its public data. Numbers over 64 bits are returned as strings.",
        ),
        ReturnSpec::new(
            "public_key, public_key_fingerprints",
            "The public key in PEM format, and its fingerprints.",
        ),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        if self.return_private_key_data {
            return Err(ModuleFailure::new(
                "return_private_key_data isn't supported: private key data would end up in results and run records",
            ));
        }
        let key = PrivateKeyText::read(
            cx,
            self.path.as_deref(),
            self.content.as_deref(),
            self.passphrase.as_deref(),
        )
        .map_err(|failure| {
            failure
                .with("can_load_key", false)
                .with("can_parse_key", false)
        })?;
        let public = key.public(cx).map_err(|failure| {
            failure
                .with("can_load_key", true)
                .with("can_parse_key", false)
        })?;
        let known = describe_public_key(&public);
        let consistent = if self.check_consistency {
            Value::Bool(true)
        } else {
            Value::Null
        };
        Ok(ModuleOutcome::ok()
            .with("can_load_key", true)
            .with("can_parse_key", true)
            .with("key_is_consistent", consistent)
            .with("type", known["type"].clone())
            .with("public_data", known["data"].clone())
            .with("public_key", der::to_pem("PUBLIC KEY", &public))
            .with("public_key_fingerprints", fingerprints(&public)))
    }
}

/// What results say of a public key.
pub(super) fn of_public(public: &[u8]) -> Value {
    let known = describe_public_key(public);
    json!({
        "public_key": der::to_pem("PUBLIC KEY", public),
        "public_key_type": known["type"],
        "public_key_data": known["data"],
        "public_key_fingerprints": fingerprints(public),
    })
}
