//! What an earlier kopsrun has written down (records of runs, manifests of backup sets, incidents on nodes) is read, and means the same:
//! written again it is what it was. Names of types may change, names of fields and variants may not.

use kopsrun::backup::manifest::SetManifest;
use kopsrun::healing::policy::{FleetState, NodeIncident};
use kopsrun::journal::{EventRecord, RunMeta};
use kopsrun::operations::OperationRequest;
use kopsrun::operations::restore_etcd::RestoreEtcdOptions;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fs;
use std::path::Path;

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
fn manifests_of_backup_sets() {
    stays::<SetManifest>(&stored("manifest.json"));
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
