//! `vault` and `unvault`: text that ansible-vault reads and writes, under a password that stands in a variable.

use super::text::{only_text, with_trust_of};
use super::{FilterEntry, filter};
use crate::template::TemplateError;
use crate::template::eval::args::{CallArgs, require_argument, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::value::Value;
use crate::vault::{VaultKeyring, VaultSecret, is_encrypted};
use kopsrun_safe_types::secret::Secret;

pub(super) const FILTERS: &[FilterEntry] = &[
    filter(
        "vault",
        vault,
        (
            "'secret' | vault('password') | unvault('password')",
            "'secret'",
        ),
    ),
    filter(
        "unvault",
        unvault,
        ("'plain' | unvault('password')", "'plain'"),
    ),
];

/// The id of the secret when none is given.
const ID: &str = "filter_default";

fn key(secret: Option<Value>, id: Option<Value>) -> EvalResult<(VaultSecret, Option<String>)> {
    let secret = require_argument("vault", "secret", secret)?;
    let password = only_text("the secret of a vault", &secret)?
        .as_bytes()
        .to_vec();
    let id = match id {
        Some(Value::None) | None => ID.to_owned(),
        Some(id) => text_of(&id)?,
    };
    let named = Some(id.clone()).filter(|id| id != "default");
    Ok((
        VaultSecret {
            id,
            password: Secret::new(password),
        },
        named,
    ))
}

fn vault(interp: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let names = ["secret", "salt", "vault_id", "wrap_object", "vaultid"];
    let [secret, salt, id, wrap, old_id] = args.bind("vault", names)?;

    let salt = salt.filter(|salt| !matches!(salt, Value::None));
    interp.trail.note_volatile(salt.is_none());
    let (key, id) = key(secret, id.or(old_id))?;
    let plain = only_text("vault", value)?;
    let sealed = match salt.map(|salt| salt.to_text()) {
        None => key.seal(plain.as_bytes(), id.as_deref()),
        Some(salt) if salt.is_empty() => {
            return Err(TemplateError::new(
                "Unable to encrypt: Empty or invalid salt passed to encrypt()",
            ));
        }
        Some(salt) => key.seal_with(plain.as_bytes(), id.as_deref(), salt.into_bytes()),
    };
    let sealed =
        sealed.map_err(|error| TemplateError::new(format!("Unable to encrypt: {error}")))?;
    let mut sealed = with_trust_of(value, sealed.to_text());
    if let Value::Str(text) = &mut sealed {
        text.from_vault = wrap.is_some_and(|wrap| wrap.truthy());
    }
    Ok(sealed)
}

fn unvault(interp: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [secret, id, old_id] = args.bind("unvault", ["secret", "vault_id", "vaultid"])?;
    let (key, _) = key(secret, id.or(old_id))?;
    let text = only_text("unvault", value)?;
    if !is_encrypted(text.as_bytes()) {
        return Ok(value.clone());
    }
    let plain = VaultKeyring::new(vec![key], false).open(text.as_bytes());
    let plain = plain.map_err(|error| TemplateError::new(format!("Unable to decrypt: {error}")))?;
    let plain = std::str::from_utf8(&plain)
        .map_err(|_| TemplateError::new("unvault: the decrypted data isn't UTF-8 text"))?;
    interp.taint();
    Ok(Value::untrusted(plain))
}
