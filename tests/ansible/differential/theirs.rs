//! Ansible's outcomes: from the driver, or kept from an earlier run of the same case.

use super::case::DifferentialCase;
use super::outcome::ProgramRun;
use crate::oracle::{self, answers::RecordedAnswers};
use serde::Deserialize;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const DRIVER: &str = include_str!("driver.py");
const RECORD: &str = include_str!("record.py");

#[derive(Deserialize)]
struct KeptRun {
    runs: Vec<ProgramRun>,
}

/// What Ansible makes of the cases, by name; those that aren't known are asked for, `width` at the same time.
///
/// # Panics
/// When the driver itself fails.
pub fn outcomes(
    cases: &[DifferentialCase],
    answers: &RecordedAnswers,
    below: &Path,
    width: usize,
) -> HashMap<String, Vec<ProgramRun>> {
    let unknown = cases
        .iter()
        .filter(|case| answers.get(&key(case)).is_none());
    ask(unknown, answers, below, width);
    let outcome = |case: &DifferentialCase| {
        let text = answers.get(&key(case)).expect("the driver wrote it");
        let text = super::outcome::placeless(&text, &dir(case, below).to_string_lossy());
        let kept: KeptRun = serde_json::from_str(&text).expect("the driver's own form");
        (case.name.clone(), kept.runs)
    };
    cases.iter().map(outcome).collect()
}

/// Has Ansible run the cases here, whatever is known of them.
pub fn ask<'a>(
    cases: impl Iterator<Item = &'a DifferentialCase>,
    answers: &RecordedAnswers,
    below: &Path,
    width: usize,
) {
    let job = |case: &DifferentialCase| {
        let dir = dir(case, below);
        case.lay_out(&dir);
        let env: HashMap<_, _> = case.env.iter().cloned().collect();
        json!({
            "dir": dir,
            "runs": case.runs,
            "env": env,
            "fresh": case.has_settings(),
            "out": answers.file(&key(case)),
        })
    };
    let jobs: Vec<serde_json::Value> = cases.map(job).collect();
    if !jobs.is_empty() {
        drive(&jobs, below, width);
    }
}

fn dir(case: &DifferentialCase, below: &Path) -> PathBuf {
    below.join("ansible").join(case.name.replace('/', "-"))
}

/// Names the case, and who recorded with which Ansible.
pub fn key(case: &DifferentialCase) -> String {
    let by = Sha256::digest(format!("{DRIVER}{RECORD}{}", oracle::ANSIBLE));
    format!("{}-{}", case.key(), hex::encode(&by[..4]))
}

fn drive(jobs: &[serde_json::Value], below: &Path, width: usize) {
    let plugins = below.join("plugins");
    let home = below.join("home");
    for dir in [&plugins, &home] {
        fs::create_dir_all(dir).expect("target/tmp can be written");
    }
    fs::write(plugins.join("record.py"), RECORD).expect("target/tmp can be written");
    let driver: PathBuf = below.join("driver.py");
    fs::write(&driver, DRIVER).expect("target/tmp can be written");
    let mut child = Command::new(oracle::program("python"))
        .arg(&driver)
        .arg(width.to_string())
        .current_dir(below)
        .env_clear()
        .envs([
            ("LC_ALL", "C.UTF-8"),
            ("USER", "root"),
            ("ANSIBLE_NOCOLOR", "1"),
        ])
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("HOME", &home)
        .env("ANSIBLE_CALLBACK_PLUGINS", &plugins)
        .env("ANSIBLE_CALLBACKS_ENABLED", "record")
        .stdin(Stdio::piped())
        .spawn()
        .expect("the virtualenv's python");
    let mut stdin = child.stdin.take().expect("it is piped");
    let text = serde_json::to_vec(&jobs).expect("plain data");
    stdin.write_all(&text).expect("the driver reads");
    drop(stdin);
    let status = child.wait().expect("the driver ends");
    assert!(status.success(), "the driver failed: {status}");
}
