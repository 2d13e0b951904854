//! `kopsrun doctor --report`. The report has only the fields that this file lists, so a field that
//! is added elsewhere can't leak into it.

use crate::cli::failure::{CliFailure, ExitKind};
use crate::journal::{self, RunEvent, RunSummary};
use crate::reports::doctor::{DoctorFinding, FindingCheck, FindingSeverity, FindingSubject};
use crate::state::StateRecording;
use crate::step_engine::cluster_site::ClusterSite;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::Path;
use tempfile::NamedTempFile;

/// The number of most recent runs in the report.
const MAX_RUNS: usize = 10;
/// With more hosts than this, the report is not indented. That halves its size.
const MAX_INDENTED_HOSTS: usize = 500;
/// When one of these checks fails, its message quotes variables: a user, an address, options of ssh.
const ACCESS_CHECKS: [FindingCheck; 3] = [
    FindingCheck::Inventory,
    FindingCheck::Ssh,
    FindingCheck::Root,
];

/// The messages of these checks may quote variables, or the failure of a login.
const QUOTING_CHECKS: [FindingCheck; 4] = [
    FindingCheck::Copies,
    FindingCheck::Fence,
    FindingCheck::Loss,
    FindingCheck::Upgrade,
];

/// Fails if [`write_report`] would fail for this path, so that nobody waits for the checks in vain.
pub(super) fn check_path(path: &Path) -> Result<(), CliFailure> {
    let checked = if path.symlink_metadata().is_ok() {
        Err(io::Error::from(io::ErrorKind::AlreadyExists))
    } else {
        create_file_beside(path).map(drop)
    };
    checked.map_err(|why| describe_unwritten(path, &why))
}

fn create_file_beside(path: &Path) -> io::Result<NamedTempFile> {
    NamedTempFile::new_in(path.parent().unwrap_or(path))
}

fn describe_unwritten(path: &Path, why: &io::Error) -> CliFailure {
    let message = format!("{} was not written: {}", path.display(), why.kind());
    CliFailure::new(ExitKind::Input, message).hint("name a new file in a directory that exists")
}

/// Writes the report to a file that only its owner can read. Fails if the file exists.
pub(super) fn write_report(
    path: &Path,
    site: &ClusterSite,
    findings: &[DoctorFinding],
    recording: &StateRecording,
) -> Result<(), CliFailure> {
    let report = build_report(site, findings, recording);
    let text = if site.inventory.hosts().len() > MAX_INDENTED_HOSTS {
        format!("{report}\n")
    } else {
        format!("{report:#}\n")
    };

    let written = create_file_beside(path).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.persist_noclobber(path)
            .map(drop)
            .map_err(|why| why.error)
    });
    written.map_err(|why| describe_unwritten(path, &why))
}

fn build_report(
    site: &ClusterSite,
    findings: &[DoctorFinding],
    recording: &StateRecording,
) -> Json {
    let mut variables = BTreeSet::new();
    for host in site.inventory.hosts().iter() {
        if let Ok(all) = site.inventory.vars(host) {
            variables.extend(all.keys().map(ToString::to_string));
        }
    }
    // Drop unusual names: in an INI file, the last line of a pasted key is read as a variable name.
    variables.retain(|name| !name.contains(|c: char| !matches!(c, 'a'..='z' | '0'..='9' | '_')));

    let closed = findings.iter().filter(|finding| {
        ACCESS_CHECKS.contains(&finding.check) && finding.severity != FindingSeverity::Fine
    });
    let mut closed: BTreeSet<_> = closed.map(|finding| &finding.subject).collect();
    // Findings about the whole cluster repeat why hosts were unreachable.
    if !closed.is_empty() {
        closed.insert(&FindingSubject::Cluster);
    }
    let findings = findings.iter().map(|finding| {
        let message = (!QUOTING_CHECKS.contains(&finding.check) && !closed.contains(&finding.subject))
            .then(|| journal::scrub(std::slice::from_ref(&finding.message)).concat());
        json!({ "about": finding.subject, "what": finding.check, "state": finding.severity, "message": message })
    });

    let runs = journal::list(&site.runs).unwrap_or_default();
    let runs = runs
        .iter()
        .rev()
        .take(MAX_RUNS)
        .map(|run| describe_run(site, run));

    json!({
        "kopsrun": env!("CARGO_PKG_VERSION"),
        "controller": [std::env::consts::OS, std::env::consts::ARCH],
        "at": jiff::Timestamp::now(),
        "variables": variables,
        "findings": findings.collect::<Json>(),
        "runs": runs.collect::<Json>(),
        "cluster": recording,
    })
}

fn describe_run(site: &ClusterSite, run: &RunSummary) -> Json {
    let records = journal::open(&site.runs, &run.meta.id)
        .map(|(_, records)| records)
        .unwrap_or_default();
    let steps = records.iter().filter_map(|record| match &record.event {
        RunEvent::StepStarted { step, .. } => Some(format!("{:.0} started {step}", record.time)),
        RunEvent::StepFailed { step, .. } => Some(format!("{:.0} failed {step}", record.time)),
        RunEvent::UndoFinished { step, .. } => Some(format!("{:.0} undone {step}", record.time)),
        _ => None,
    });
    json!({
        "id": run.meta.id,
        "command": run.meta.command,
        "plan_only": run.meta.only_plans(),
        "state": run.state.name(),
        "steps": steps.collect::<Json>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_file_in_a_directory_that_exists_is_accepted() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("report.json");

        assert!(check_path(&path).is_ok());
        assert!(!path.exists());
        assert!(check_path(&directory.path().join("missing/report.json")).is_err());
        std::fs::write(&path, "").expect("written");
        assert!(check_path(&path).is_err());
    }
}
