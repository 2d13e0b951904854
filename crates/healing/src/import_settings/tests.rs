//! Imports settings of the three tools, written as in their documentation.

use super::*;
use crate::settings::{HealSettings, RemedyKind};
use jiff::SignedDuration;
use kopsrun_language::yaml;
use std::path::Path;
use std::sync::Arc;

fn imported(text: &str) -> (HealSettings, Vec<String>) {
    let file: Arc<Path> = Arc::from(Path::new("theirs"));
    let text = environment(text).map_or_else(|| text.to_owned(), |value| value.to_string());
    let root = yaml::parse_one(&text, &file, &mut Vec::new()).expect("YAML");
    let imported = import(&root).expect("somebody's settings");
    let settings: HealSettings =
        serde_json::from_value(imported.settings).expect("settings of ours");
    assert_eq!(settings.contradictions(), [], "{settings:?}");
    for (name, cloud) in &settings.clouds {
        let cloud = serde_json::from_value::<crate::clouds::CloudSettings>(cloud.clone());
        assert!(cloud.is_ok(), "{name}: {cloud:?}");
    }
    (settings, imported.notes)
}

#[test]
fn digital_mobius() {
    let (settings, notes) = imported(
        "DIGITAL_OCEAN_TOKEN=secret\nDIGITAL_OCEAN_CLUSTER_ID=c1\nDELAY_NODE_CREATION=15m\nSLACK=x\n",
    );
    let rule = &settings.rules[0];
    assert_eq!(rule.checks[0].lasting, SignedDuration::from_mins(15));
    assert_eq!(
        rule.steps[0].remedy,
        RemedyKind::Replace("digitalocean".to_owned())
    );
    assert!(notes.iter().any(|note| note.contains("SLACK")), "{notes:?}");
    let written = serde_json::to_string(&settings).expect("writes");
    assert!(!written.contains("secret"), "{written}");
}

#[test]
fn the_node_service_checker_by_its_chart_and_by_its_environment() {
    let chart = "checker:\n  nodeCheckScriptPath: /nsc/check.sh\n  scriptPeriodSec: 10\n  failureThreshold: 3\n  drainNodeOnFailure: false\n  nodeTaint: {key: nodeServiceCheckFailed, value: 'true', effect: NoSchedule}\nnodeSelector: {role: web}\n";
    let (settings, _) = imported(chart);
    let rule = &settings.rules[0];
    assert_eq!(rule.nodes.as_deref(), Some("role=web"));
    assert_eq!(rule.checks[0].fail_after, 3);
    let isolate = rule.isolate.as_ref().expect("it isolates");
    assert_eq!(
        isolate.taint.as_deref(),
        Some("nodeServiceCheckFailed=true:NoSchedule")
    );
    assert!(isolate.cordon && isolate.drain.is_none());

    let (settings, notes) = imported(
        "CHECKER_CMD=/nsc/checker.sh\nCHECKER_OK_RETURN_CODES_CSV=\"0,3\"\nCHECKER_ENABLED=false\n",
    );
    let text = serde_json::to_value(&settings.rules[0].checks[0]).expect("writes");
    assert_eq!(text["ok_codes"], json!([0, 3]));
    assert!(
        notes.iter().any(|note| note.contains("paused")),
        "{notes:?}"
    );
}

#[test]
fn magnum_auto_healer() {
    let text = "cluster-name: c418\nmonitor-interval: 15s\ncheck-delay-after-add: 20m\nleader-elect: true\nhealthcheck:\n  master:\n    - type: Endpoint\n      params: {unhealthy-duration: 30s, protocol: HTTPS, port: 6443, endpoints: [/healthz], ok-codes: [200]}\n  worker:\n    - type: NodeCondition\n      params: {unhealthy-duration: 1m, types: [Ready], ok-values: ['True']}\n    - type: Smell\nopenstack:\n  auth-url: https://ks:5000/v3\n  user-id: u\n  password: secret\n  project-id: p\n  region: RegionOne\n";
    let (settings, notes) = imported(text);
    let names: Vec<&str> = settings
        .rules
        .iter()
        .map(|rule| rule.name.as_str())
        .collect();
    assert_eq!(names, ["masters", "workers"]);
    assert_eq!(
        settings.rules[1].checks[0].lasting,
        SignedDuration::from_mins(1)
    );
    assert!(notes.iter().any(|note| note.contains("Smell")), "{notes:?}");
    assert!(
        !serde_json::to_string(&settings)
            .expect("writes")
            .contains("secret")
    );
}
