//! What an earlier kopsrun has written down (records of runs, manifests of backup sets, incidents on nodes) is read, and means the same:
//! written again it is what it was. Names of types may change, names of fields and variants may not.

use kopsrun::backup::manifest::SetManifest;
use kopsrun::backup::retention::RetentionPolicy;
use kopsrun::healing::policy::{FleetState, NodeIncident};
use kopsrun::journal::{EventRecord, RunMeta};
use kopsrun::operations::OperationRequest;
use kopsrun::operations::restore_etcd::RestoreEtcdOptions;
use kopsrun::step_engine::shared_history::RunEntry;
use kopsrun::tools::backup::schedule::JobDirectory;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;

fn stored(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors/stored");
    fs::read_to_string(path.join(name)).expect("a file")
}

#[track_caller]
fn stays<T: Serialize + DeserializeOwned>(text: &str) -> T {
    let value: T = serde_json::from_str(text).expect("it is read");
    let before: Value = serde_json::from_str(text).expect("JSON");
    assert_eq!(serde_json::to_value(&value).expect("JSON"), before);
    value
}

#[test]
fn records_of_runs() {
    let meta: RunMeta = stays(&stored("run/meta.json"));
    let (request, mode) = OperationRequest::from_record(&meta).expect("an upgrade");
    assert_eq!(request.to_record(mode), meta.options);
    let events = stored("run/events.jsonl");
    for line in events.lines() {
        stays::<EventRecord>(line);
    }
    assert!(events.lines().count() > 15);
}

#[test]
fn entries_of_the_shared_history() {
    stays::<RunEntry>(&stored("history-entry.json"));
}

#[test]
fn manifests_of_backup_sets() {
    stays::<SetManifest>(&stored("manifest.json"));
}

#[test]
fn backup_jobs() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors/stored/jobs");
    let jobs = JobDirectory(stored).list().expect("they are read");
    assert_eq!(jobs.len(), 2);
    let dir = tempfile::tempdir().expect("a directory");
    let copies = JobDirectory(dir.path().to_owned());

    for job in jobs {
        let prune = job.prune.as_ref().expect("it prunes");
        let keep = prune.iter().find_map(|word| word.strip_prefix("--keep="));
        let keep = keep.expect("a policy").parse::<RetentionPolicy>();
        assert_eq!(keep, "last=4,daily=14,weekly=8,monthly=12".parse());

        // The parser stops at the first option that it doesn't know.
        for words in [&job.create, job.drill.as_ref().expect("it drills"), prune] {
            let mut kopsrun = Command::new(env!("CARGO_BIN_EXE_kopsrun"));
            let output = kopsrun
                .args(words)
                .arg("--help")
                .output()
                .expect("it starts");
            assert!(output.status.success(), "{words:?}: {output:?}");
        }

        copies.write(&job).expect("written");
        assert_eq!(copies.read(&job.name).expect("read"), job);
    }

    fs::write(dir.path().join("later.json"), r#"{"version": 2}"#).expect("written");
    let refusal = copies.read("later").expect_err("an unknown version");
    assert!(refusal.to_string().contains("a newer kopsrun"), "{refusal}");
}

#[test]
fn incidents_on_nodes() {
    let incidents: Vec<Value> = serde_json::from_str(&stored("incidents.json")).expect("JSON");
    assert_eq!(incidents.len(), 7);
    for incident in incidents {
        stays::<NodeIncident>(&incident.to_string());
    }
}

#[test]
fn renamed_fields_keep_their_stored_names() {
    let options = serde_json::to_value(RestoreEtcdOptions::default()).expect("JSON");
    assert!(options["wishes"].is_object(), "{options}");
    // A name that isn't known would be ignored.
    assert!(serde_json::from_str::<FleetState>(r#"{"wishes": {}}"#).is_ok());
    assert!(serde_json::from_str::<FleetState>(r#"{"wishes": 1}"#).is_err());
}
