//! `apt_key`: keys that apt trusts, through the host's gpg; apt-key itself is gone from newer systems.

use super::fetch_content;
use super::gpg::{ArmoredKey, GpgCommand};
use crate::files::{self, FileAttributes};
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
};
use serde::Deserialize;
use std::fs;
use std::path::{Path, PathBuf};

const KEYRING: &str = "/etc/apt/trusted.gpg";
const PARTS: &str = "/etc/apt/trusted.gpg.d";

#[derive(Deserialize)]
pub struct AptKey {
    id: Option<String>,
    data: Option<String>,
    file: Option<String>,
    url: Option<String>,
    keyserver: Option<String>,
    keyring: Option<String>,
    state: String,
    validate_certs: bool,
}

impl Module for AptKey {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "apt_key",
        "Manages a key that apt trusts for all repositories, with the host's gpg. Prefer deb822_repository with signed_by. Returns id, key_id, fp, short_id, before, after.",
        &[
            ArgSpec::new("id", ArgKind::Str, "Key id (8 or 16 digits) or fingerprint. Default: that of the first key given."),
            ArgSpec::new("data", ArgKind::Str, "The key, as ASCII-armored text."),
            ArgSpec::new("file", ArgKind::Path, "Path of a key file on the host."),
            ArgSpec::new("url", ArgKind::Str, "URL of the key, which the host's curl fetches."),
            ArgSpec::new("keyserver", ArgKind::Str, "Keyserver to fetch id from."),
            ArgSpec::new("keyring", ArgKind::Path, "The keyring file. Default: /etc/apt/trusted.gpg; all files in trusted.gpg.d are searched too."),
            ArgSpec::new("state", ArgKind::Str, "Whether the key should exist.").choices(&["absent", "present"]).default("present"),
            ArgSpec::new("validate_certs", ArgKind::Bool, "Verify the server's TLS certificate.").default("yes"),
        ],
    )
    .rules(&[ArgRule::Exclusive(&["data", "file", "keyserver", "url"])]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let gpg = GpgCommand::new(cx)?;
        let before = self.trusted_keys(&gpg)?;
        let given = self.id.as_deref().map(KeyId::parse).transpose()?;
        if self.state == "absent" {
            let id = given.ok_or_else(|| {
                ModuleFailure::new("Invalid key_id: id is required with state absent")
            })?;
            return self.remove(cx, &gpg, &id, &before);
        }
        // A key that is there needn't be fetched.
        if let Some(id) = given.as_ref().filter(|id| contains_key(&before, id)) {
            return Ok(key_result(false, id, &before));
        }
        let content = self.content(cx, &gpg)?;
        let keys = gpg.keys_in(&content)?;
        let first = keys.first().ok_or_else(|| {
            ModuleFailure::new("Unable to extract key: the input contains no OpenPGP key")
        })?;
        let id = match given {
            Some(id) => id,
            None => KeyId::parse(&first.id)?,
        };
        if contains_key(&before, &id) {
            return Ok(key_result(false, &id, &before));
        }
        if !keys.iter().any(|key| id.matches_key(key)) {
            return Err(ModuleFailure::new(format!(
                "key does not seem to have been added: the input contains {}, not {}",
                numbers(&keys, &id).join(", "),
                id.given
            )));
        }
        let outcome = key_result(true, &id, &before);
        if cx.check() {
            return Ok(outcome);
        }
        self.import(&gpg, &content)?;
        Ok(outcome.with("after", numbers(&self.trusted_keys(&gpg)?, &id)))
    }
}

/// A key as people name it.
#[derive(Debug)]
struct KeyId {
    given: String,
    digits: String,
}

impl KeyId {
    fn parse(text: &str) -> Result<Self, ModuleFailure> {
        let digits: String = text.split_whitespace().collect::<String>().to_uppercase();
        let digits = digits.strip_prefix("0X").unwrap_or(&digits).to_owned();
        let hex = digits.chars().all(|digit| digit.is_ascii_hexdigit());
        if !hex || digits.len() < 8 {
            return Err(ModuleFailure::new(format!(
                "Invalid key_id: {text} (expected 8, 16 or 40 hexadecimal digits)"
            ))
            .with("id", text));
        }
        Ok(Self {
            given: text.to_owned(),
            digits,
        })
    }

    fn matches_key(&self, key: &ArmoredKey) -> bool {
        key.fingerprint.ends_with(&self.digits) || key.id.ends_with(&self.digits)
    }

    fn last(&self, count: usize) -> &str {
        &self.digits[self.digits.len().saturating_sub(count)..]
    }
}

fn contains_key(keys: &[ArmoredKey], id: &KeyId) -> bool {
    keys.iter().any(|key| id.matches_key(key))
}

/// Numbers of keys, as long as the one that was asked for.
fn numbers(keys: &[ArmoredKey], id: &KeyId) -> Vec<String> {
    let skip = if id.digits.len() == 8 { 8 } else { 0 };
    keys.iter()
        .map(|key| key.id[skip.min(key.id.len())..].to_owned())
        .collect()
}

fn key_result(changed: bool, id: &KeyId, before: &[ArmoredKey]) -> ModuleOutcome {
    ModuleOutcome::changed(changed)
        .with("id", id.given.as_str())
        .with("fp", id.last(16))
        .with("key_id", id.last(16))
        .with("short_id", id.last(8))
        .with("before", numbers(before, id))
}

impl AptKey {
    /// The files that count.
    fn files(&self) -> Vec<PathBuf> {
        if let Some(keyring) = &self.keyring {
            return vec![PathBuf::from(keyring)];
        }
        let mut parts: Vec<PathBuf> = fs::read_dir(PARTS)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
            .filter(|path| {
                path.extension()
                    .is_some_and(|extension| extension == "gpg" || extension == "asc")
            })
            .collect();
        parts.sort();
        parts.insert(0, PathBuf::from(KEYRING));
        parts
    }

    fn trusted_keys(&self, gpg: &GpgCommand<'_>) -> Result<Vec<ArmoredKey>, ModuleFailure> {
        let mut keys = Vec::new();
        for file in self.files() {
            let content = match fs::read(&file) {
                Ok(content) if !content.is_empty() => content,
                Ok(_) => continue,
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                Err(error) => return Err(ModuleFailure::io("cannot read", &file, &error)),
            };
            keys.extend(gpg.keys_in(&content)?.into_iter().map(|key| ArmoredKey {
                file: file.clone(),
                ..key
            }));
        }
        Ok(keys)
    }

    fn content(&self, cx: &ModuleContext, gpg: &GpgCommand<'_>) -> Result<Vec<u8>, ModuleFailure> {
        match (&self.data, &self.file, &self.url, &self.keyserver) {
            (Some(data), ..) => Ok(data.clone().into_bytes()),
            (_, Some(file), ..) => fetch_content(cx, file, true),
            (_, _, Some(url), _) => {
                fetch_content(cx, url, self.validate_certs).map_err(|failure| {
                    failure.with_context(format!("Failed to download key at {url}"))
                })
            }
            (.., Some(server)) => gpg.receive(server, self.id.as_deref().unwrap_or_default()),
            _ => Err(ModuleFailure::new(
                "the key is not installed and has no source: set data, file, url or keyserver",
            )),
        }
    }

    fn import(&self, gpg: &GpgCommand<'_>, content: &[u8]) -> Result<(), ModuleFailure> {
        let target = PathBuf::from(self.keyring.as_deref().unwrap_or(KEYRING));
        let before = fs::read(&target).unwrap_or_default();
        let after = gpg.edit_keyring(&before, &["--import", "-"], content)?;
        put(&target, &after)
    }

    fn remove(
        &self,
        cx: &ModuleContext,
        gpg: &GpgCommand<'_>,
        id: &KeyId,
        before: &[ArmoredKey],
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let doomed: Vec<&ArmoredKey> = before.iter().filter(|key| id.matches_key(key)).collect();
        let outcome = key_result(!doomed.is_empty(), id, before);
        if doomed.is_empty() || cx.check() {
            return Ok(outcome);
        }
        for key in doomed {
            let content = fs::read(&key.file)
                .map_err(|error| ModuleFailure::io("cannot read", &key.file, &error))?;
            let others = gpg.keys_in(&content)?.len() > 1;
            if others {
                let delete = ["--yes", "--delete-keys", &key.fingerprint];
                put(&key.file, &gpg.edit_keyring(&content, &delete, &[])?)?;
            } else {
                fs::remove_file(&key.file)
                    .map_err(|error| ModuleFailure::io("cannot remove", &key.file, &error))?;
            }
        }
        Ok(outcome.with("after", numbers(&self.trusted_keys(gpg)?, id)))
    }
}

fn put(path: &Path, content: &[u8]) -> Result<(), ModuleFailure> {
    let attributes = FileAttributes::for_new_file(path, 0o644);
    files::write(path, content, attributes)
        .map_err(|error| ModuleFailure::io("cannot write", path, &error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::modules::test::{check, run};
    use serde_json::json;

    /// A key of Ed25519, made for this test.
    const KEY: &str = include_str!("testdata/a.asc");
    const FINGERPRINT: &str = include_str!("testdata/a.fingerprint");

    #[test]
    fn keys_are_trusted_once_and_go_away() {
        let dir = tempfile::tempdir().expect("a directory");
        let ring = dir.path().join("ring.gpg");
        let args = json!({"data": KEY, "keyring": ring.to_string_lossy()});
        let predicted = check("apt_key", args.clone());
        assert!(predicted.changed && !ring.exists(), "{predicted:?}");
        let done = run("apt_key", args.clone());
        assert!(done.changed, "{done:?}");
        assert_eq!(done.data["before"], json!([]));
        assert_eq!(done.data["after"], json!([done.data["key_id"]]));
        // A keyring in the format that apt reads, not a database.
        assert_eq!(fs::read(&ring).expect("there")[0], 0x98);
        assert!(!run("apt_key", args).changed);
        let id = FINGERPRINT.trim();
        for (id, changed) in [(&id[32..], false), (&id[24..], false), (id, false)] {
            let args = json!({"id": id, "keyring": ring.to_string_lossy()});
            assert_eq!(run("apt_key", args).changed, changed, "{id}");
        }
        let gone = json!({"id": id, "state": "absent", "keyring": ring.to_string_lossy()});
        assert!(check("apt_key", gone.clone()).changed && ring.exists());
        assert!(run("apt_key", gone.clone()).changed);
        assert!(!run("apt_key", gone).changed && !ring.exists());
    }

    #[test]
    fn what_is_no_key_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let ring = dir.path().join("ring.gpg");
        let ring = ring.to_string_lossy();
        for (args, said) in [
            (json!({"data": "nonsense"}), "Unable to extract key"),
            (json!({"id": "ZZZZ", "data": KEY}), "Invalid key_id"),
            (json!({"state": "absent"}), "id is required"),
            (
                json!({"id": "AAAAAAAAAAAAAAAA", "data": KEY}),
                "key does not seem to have been added",
            ),
            (json!({"id": "AAAAAAAAAAAAAAAA"}), "set data, file, url"),
            (json!({"data": KEY, "url": "http://a"}), "only one of these"),
        ] {
            let mut args = args;
            args["keyring"] = (&*ring).into();
            let outcome = run("apt_key", args.clone());
            let msg = outcome.data["msg"].as_str().expect("text");
            assert!(outcome.failed && msg.contains(said), "{args}: {msg}");
        }
    }
}
