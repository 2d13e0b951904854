//! `cert_info`, kopsrun's own: the certificates of a host, and which of them end soon.

mod der;
mod document;
mod names;

use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
    globs,
};
use document::X509Document;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use names::{SubjectParts, short_name};
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Longer files hold no certificate.
const MAX_SIZE: u64 = 1 << 20;

#[derive(Deserialize)]
pub struct CertInfo {
    paths: Vec<String>,
    recurse: bool,
    expiring_within: i64,
    fail: bool,
}

impl Module for CertInfo {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "cert_info",
        "Lists the certificates on a host and reports those that expire soon. Keys and other files are skipped.",
        &[
            ArgSpec::new("paths", ArgKind::List, "Files, directories and patterns.").with_elements(ArgKind::Path).aliases(&["path"]).required(),
            ArgSpec::new("recurse", ArgKind::Bool, "Also search subdirectories.").default("no"),
            ArgSpec::new("expiring_within", ArgKind::Int, "Report certificates that expire within this many days.").default("30"),
            ArgSpec::new("fail", ArgKind::Bool, "Fail if a certificate expires soon or has expired.").default("no"),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("certificates", "Sorted by expiry, each with path, subject, issuer, sans, ca, not_before, not_after, days_left, expired, expiring and sha256. Only the first certificate of a file is listed."),
        ReturnSpec::new("expiring", "Paths of the certificates that expire soon or have expired."),
        ReturnSpec::new("days_left", "Days until the first certificate expires. None if there are no certificates."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let mut files = BTreeSet::new();
        for path in &self.paths {
            let full = cx.expand(path);
            let found = globs::glob(&full.to_string_lossy());
            if found.is_empty() && !path.contains(['*', '?', '[']) {
                return Err(ModuleFailure::new(format!(
                    "{} does not exist",
                    full.display()
                )));
            }
            for path in found {
                self.add(&path, true, &mut files)?;
            }
        }
        let mut all = Vec::new();
        for path in &files {
            cx.check_cancelled()?;
            all.extend(self.read(path)?);
        }
        all.sort_by_key(|certificate| certificate["days_left"].as_i64());
        let soon: Vec<Value> = all
            .iter()
            .filter(|certificate| certificate["expiring"] == true)
            .map(|certificate| certificate["path"].clone())
            .collect();
        let first = all
            .first()
            .map_or(Value::Null, |first| first["days_left"].clone());
        let outcome = ModuleOutcome::ok()
            .with("certificates", all)
            .with("expiring", soon.clone())
            .with("days_left", first);
        if self.fail && !soon.is_empty() {
            let paths: Vec<&str> = soon.iter().filter_map(Value::as_str).collect();
            let message = format!(
                "certificates that expire within {} days: {}",
                self.expiring_within,
                paths.join(", ")
            );
            return Err(ModuleFailure {
                data: outcome.data,
                ..ModuleFailure::new(message)
            });
        }
        Ok(outcome)
    }
}

impl CertInfo {
    fn add(
        &self,
        path: &Path,
        named: bool,
        files: &mut BTreeSet<PathBuf>,
    ) -> Result<(), ModuleFailure> {
        let failed = |error: std::io::Error| ModuleFailure::io("cannot read", path, &error);
        // Links are followed to files, not to directories: they could lead in a circle.
        let meta = if named {
            fs::metadata(path)
        } else {
            fs::symlink_metadata(path)
        };
        let meta = match meta {
            Ok(meta) if meta.is_symlink() => match fs::metadata(path) {
                Ok(there) if there.is_file() => there,
                _ => return Ok(()),
            },
            Ok(meta) => meta,
            Err(error) => return Err(failed(error)),
        };
        if meta.is_file() && meta.len() <= MAX_SIZE {
            files.insert(path.to_path_buf());
        }
        if meta.is_dir() && (named || self.recurse) {
            for entry in fs::read_dir(path).map_err(failed)? {
                self.add(&entry.map_err(failed)?.path(), false, files)?;
            }
        }
        Ok(())
    }

    /// None for a file that holds no certificate.
    fn read(&self, path: &Path) -> Result<Option<Value>, ModuleFailure> {
        let bytes =
            fs::read(path).map_err(|error| ModuleFailure::io("cannot read", path, &error))?;
        let text = String::from_utf8_lossy(&bytes);
        if !text.contains("-----BEGIN CERTIFICATE-----") {
            return Ok(None);
        }
        let broken = |failure: ModuleFailure| {
            failure.with_context(format!("{} can't be read", path.display()))
        };
        let certificate = X509Document::parse(&text).map_err(broken)?;
        let seconds = seconds_until(&certificate.not_after).map_err(broken)?;
        let days = seconds.div_euclid(24 * 3600);
        Ok(Some(json!({
            "path": path.to_string_lossy(),
            "subject": line(&certificate.subject), "issuer": line(&certificate.issuer),
            "sans": certificate.alternative_names, "ca": certificate.is_ca,
            "not_before": certificate.not_before, "not_after": certificate.not_after,
            "days_left": days, "expired": seconds < 0, "expiring": days < self.expiring_within,
            "sha256": fingerprint(&certificate.bytes),
        })))
    }
}

/// `CN=etcd-ca, O=x`.
fn line(subject: &SubjectParts) -> String {
    let parts: Vec<String> = subject
        .iter()
        .map(|(oid, value)| format!("{}={value}", short_name(oid)))
        .collect();
    parts.join(", ")
}

/// Seconds from now until a time that is written as `YYYYMMDDHHMMSSZ`.
fn seconds_until(time: &str) -> Result<i64, ModuleFailure> {
    let end = DateTime::strptime("%Y%m%d%H%M%SZ", time)
        .and_then(|end| end.to_zoned(TimeZone::UTC))
        .map_err(|error| ModuleFailure::new(format!("the time {time} is invalid: {error}")))?;
    Ok(end.timestamp().as_second() - Timestamp::now().as_second())
}

/// SHA-256, with colons between the bytes.
fn fingerprint(bytes: &[u8]) -> String {
    let digest = Sha256::digest(bytes);
    let pairs: Vec<String> = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    pairs.join(":")
}

#[cfg(test)]
mod tests {
    use crate::modules::test::run;
    use serde_json::json;
    use std::fs;
    use std::path::Path;
    use std::process::Command;

    fn write_certificate(path: &Path, days: &str) {
        let output = Command::new("openssl")
            .args(["req", "-x509", "-newkey", "ed25519", "-nodes"])
            .args(["-subj", "/CN=ca/O=x", "-days", days])
            .args(["-addext", "subjectAltName=DNS:a,IP:10.0.0.1", "-keyout"])
            .arg(path.with_extension("key"))
            .arg("-out")
            .arg(path)
            .output()
            .expect("openssl");
        assert!(output.status.success(), "{output:?}");
    }

    #[test]
    fn certificates_that_end_soon_are_told_in_order() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir(dir.path().join("sub")).expect("made");
        for (name, days) in [("later", "90"), ("soon", "10"), ("sub/first", "1")] {
            write_certificate(&dir.path().join(name), days);
        }

        let top = run("cert_info", json!({"path": dir.path()}));
        assert!(
            matches!(top.data["days_left"].as_i64(), Some(9 | 10)),
            "{top:?}"
        );
        assert_eq!(top.data["expiring"], json!([dir.path().join("soon")]));
        let first = &top.data["certificates"][0];
        assert_eq!(first["subject"], "CN=ca, O=x");
        assert_eq!(first["sans"], json!(["DNS:a", "IP:10.0.0.1"]));
        assert_eq!(first["ca"], true);

        let all = run(
            "cert_info",
            json!({"paths": [dir.path().join("*")], "recurse": true, "fail": true}),
        );
        assert!(
            all.failed && all.data["certificates"].as_array().map(Vec::len) == Some(3),
            "{all:?}"
        );
        assert!(run("cert_info", json!({"path": "/no/such"})).failed);
    }
}
