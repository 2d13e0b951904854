//! `rpm_key`: keys that rpm trusts.

use super::fetch_content;
use super::gpg::{ArmoredKey, GpgCommand};
use crate::modules::http::RequestDirectory;
use crate::process::missing_program_words;
use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use serde::Deserialize;
use std::fs;

#[derive(Deserialize)]
pub struct RpmKey {
    key: String,
    state: String,
    fingerprint: Option<Vec<String>>,
    validate_certs: bool,
}

impl Module for RpmKey {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "rpm_key",
        "Manages a key in the rpm database, with the host's rpm and gpg.",
        &[
            ArgSpec::new(
                "key",
                ArgKind::Str,
                "URL of the key, or a file on the host. With state absent, also a key id or fingerprint.",
            )
            .required(),
            ArgSpec::new("state", ArgKind::Str, "Whether the key should exist.")
                .choices(&["absent", "present"])
                .default("present"),
            ArgSpec::new(
                "fingerprint",
                ArgKind::List,
                "Allowed fingerprints of the key. Any other key is refused.",
            ),
            ArgSpec::new(
                "validate_certs",
                ArgKind::Bool,
                "Verify the server's TLS certificate.",
            )
            .default("yes"),
        ],
    );

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        if cx.find_program("rpm").is_none() {
            return Err(ModuleFailure::new(
                "rpm is not installed on this host: rpm_key works only on Red Hat-based systems",
            )
            .words(missing_program_words(cx, "rpm")));
        }
        let named = self.key_number();
        let (numbers, content) = match named {
            Some(number) => (vec![number], None),
            None => self.of_content(cx)?,
        };
        let output = cx
            .process("rpm")
            .args(["-q", "gpg-pubkey", "--qf", "%{VERSION}\n"])
            .system()
            .run()?;
        let known = installed_key_ids(&output.stdout_text());
        let there: Vec<&String> = numbers
            .iter()
            .filter(|number| known.contains(&short_key_id(number)))
            .collect();
        let present = self.state == "present";
        let changed = if present {
            there.len() < numbers.len()
        } else {
            !there.is_empty()
        };
        // As in Ansible, a key that is there already isn't looked at again.
        if let (true, Some((_, keys))) = (changed && present, &content) {
            self.check_fingerprint(keys)?;
        }
        if !changed || cx.check() {
            return Ok(ModuleOutcome::changed(changed));
        }
        if !present {
            for number in there {
                cx.process("rpm")
                    .args(["--erase", "--allmatches"])
                    .arg(format!("gpg-pubkey-{}", short_key_id(number)))
                    .system()
                    .run()?
                    .check("cannot remove the key")?;
            }
            return Ok(ModuleOutcome::changed(true));
        }
        let Some((content, _)) = content else {
            return Err(ModuleFailure::new(
                "When importing a key, a valid file must be given",
            ));
        };
        let scratch = RequestDirectory::new()?;
        let file = scratch.file("key");
        fs::write(&file, content)
            .map_err(|error| ModuleFailure::io("cannot write", &file, &error))?;
        cx.process("rpm")
            .arg("--import")
            .arg(&file)
            .system()
            .run()?
            .check("cannot import the key")
            .map_err(|failure| failure.stderr_words(str::to_owned))?;
        Ok(ModuleOutcome::changed(true))
    }
}

/// What a file or URL held, and the keys in it.
type GivenKeys = (Vec<u8>, Vec<ArmoredKey>);

impl RpmKey {
    /// The number of a key, when that is what `key` is.
    fn key_number(&self) -> Option<String> {
        let text: String = self.key.split_whitespace().collect();
        let digits = text.strip_prefix("0x").unwrap_or(&text);
        let hex = digits.chars().all(|digit| digit.is_ascii_hexdigit());
        (hex && matches!(digits.len(), 8 | 16 | 40)).then(|| digits.to_lowercase())
    }

    fn check_fingerprint(&self, keys: &[ArmoredKey]) -> Result<(), ModuleFailure> {
        if let Some(wanted) = &self.fingerprint {
            let wanted: Vec<String> = wanted
                .iter()
                .map(|text| text.split_whitespace().collect::<String>().to_uppercase())
                .collect();
            if !keys.iter().any(|key| wanted.contains(&key.fingerprint)) {
                return Err(ModuleFailure::new(format!(
                    "The specified fingerprint, '{}', does not match any key fingerprints in '{}'",
                    wanted.join(", "),
                    self.key
                )));
            }
        }
        Ok(())
    }

    /// The keys in a file or behind a URL.
    fn of_content(
        &self,
        cx: &ModuleContext,
    ) -> Result<(Vec<String>, Option<GivenKeys>), ModuleFailure> {
        let content = fetch_content(cx, &self.key, self.validate_certs)?;
        let keys = GpgCommand::new(cx)?.keys_in(&content)?;
        if keys.is_empty() {
            return Err(ModuleFailure::new(format!("Not a valid key {}", self.key)));
        }
        let numbers = keys.iter().map(|key| key.id.to_lowercase()).collect();
        Ok((numbers, Some((content, keys))))
    }
}

/// The last eight digits, by which rpm names a key.
fn short_key_id(number: &str) -> String {
    number[number.len().saturating_sub(8)..].to_owned()
}

/// `%{VERSION}` of every `gpg-pubkey`; without one rpm says so in words.
fn installed_key_ids(text: &str) -> Vec<String> {
    text.lines()
        .map(str::trim)
        .filter(|line| line.len() >= 8 && line.chars().all(|digit| digit.is_ascii_hexdigit()))
        .map(short_key_id)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_of_rpm_are_read() {
        // As rpm 4.16 of Rocky Linux 9 answers, with two keys and without any.
        assert_eq!(
            installed_key_ids("350d275d\n3228467c\n"),
            ["350d275d", "3228467c"]
        );
        assert!(installed_key_ids("package gpg-pubkey is not installed\n").is_empty());
        let key = |key: &str| {
            RpmKey {
                key: key.to_owned(),
                state: "absent".to_owned(),
                fingerprint: None,
                validate_certs: true,
            }
            .key_number()
        };
        assert_eq!(key("0x350D275D").as_deref(), Some("350d275d"));
        assert_eq!(key("/etc/pki/rpm-gpg/RPM-GPG-KEY-Rocky-9"), None);
        assert_eq!(short_key_id("702d426d350d275d"), "350d275d");
    }
}
