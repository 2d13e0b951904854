//! `cert_info`, kopsrun's own: the certificates of a host, and which of them end soon.

use super::document::X509Document;
use super::extensions::describe;
use super::key::fingerprints;
use super::names::{SubjectParts, long_name};
use super::oids::SUBJECT;
use super::time::moment;
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
    globs,
};
use serde::Deserialize;
use serde_json::{Value, json};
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
        let certificate = X509Document::certificate(&text).map_err(broken)?;
        let seconds =
            moment(&certificate.not_after).map_err(broken)?.seconds() - moment("+0s")?.seconds();
        let days = seconds.div_euclid(24 * 3600);
        let about = describe(&certificate);
        let ca = about["basic_constraints"]
            .as_array()
            .is_some_and(|list| list.contains(&"CA:TRUE".into()));
        let sans = match &about["subject_alt_name"] {
            Value::Null => json!([]),
            names => names.clone(),
        };
        Ok(Some(json!({
            "path": path.to_string_lossy(),
            "subject": line(&certificate.subject), "issuer": line(&certificate.issuer),
            "sans": sans, "ca": ca,
            "not_before": certificate.not_before, "not_after": certificate.not_after,
            "days_left": days, "expired": seconds < 0, "expiring": days < self.expiring_within,
            "sha256": fingerprints(&certificate.bytes)["sha256"],
        })))
    }
}

/// `CN=etcd-ca, O=x`.
fn line(subject: &SubjectParts) -> String {
    let short = |oid: &str| {
        let known = SUBJECT.iter().find(|(known, ..)| *known == oid);
        known.map_or_else(|| long_name(oid), |(_, short, _)| (*short).to_owned())
    };
    let parts: Vec<String> = subject
        .iter()
        .map(|(oid, value)| format!("{}={value}", short(oid)))
        .collect();
    parts.join(", ")
}
