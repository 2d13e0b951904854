//! Imports the settings of the node service checker, which runs a script on each node, and cordons,
//! drains and taints the node while the script fails.

use super::{FlatTree, ImportedSettings, duration, finish_import, settings};
use serde_json::{Value, json};

/// The keys that are not reported as unknown.
const KNOWN: [&str; 32] = [
    "nodeCheckScriptPath",
    "CHECKER_CMD",
    "CHECKER_ARGS",
    "scriptPeriodSec",
    "CHECKER_PERIOD",
    "failureThreshold",
    "CHECKER_THRESHOLD",
    "cordonNodeOnFailure",
    "CHECKER_CORDON_NODE",
    "drainNodeOnFailure",
    "CHECKER_DRAIN_NODE",
    "taintNodeOnFailure",
    "CHECKER_TAINT_NODE",
    "key",
    "CHECKER_TAINT_KEY",
    "value",
    "CHECKER_TAINT_VALUE",
    "effect",
    "CHECKER_TAINT_EFFECT",
    "CHECKER_OK_RETURN_CODES_CSV",
    "CHECKER_OK_RETURN_CODES_ARRAY",
    "CHECKER_ENABLED",
    "CHECKER_NODE_NAME",
    "CHECKER_DEBUG",
    "debug",
    "namespace",
    "nodeSelector",
    "repository",
    "tag",
    "pullPolicy",
    "name",
    "image",
];

pub(super) fn import(from: &FlatTree) -> ImportedSettings {
    // Most settings have two names: a Helm value and an environment variable.
    let either = |a: &str, b: &str| from.text(a).or_else(|| from.text(b));
    let flag = |a: &str, b: &str| from.flag(a, from.flag(b, true));

    let command = either("nodeCheckScriptPath", "CHECKER_CMD");
    let mut command = command.unwrap_or_else(|| "/nsc/checker.sh".to_owned());
    if let Some(arguments) = from.text("CHECKER_ARGS") {
        command = format!("{command} {arguments}");
    }
    let period = either("scriptPeriodSec", "CHECKER_PERIOD").unwrap_or_else(|| "5".to_owned());
    let period = duration(&period);
    let threshold = either("failureThreshold", "CHECKER_THRESHOLD");
    let threshold: u32 = threshold.and_then(|text| text.parse().ok()).unwrap_or(4);
    let codes = either(
        "CHECKER_OK_RETURN_CODES_CSV",
        "CHECKER_OK_RETURN_CODES_ARRAY",
    );
    let codes: Vec<i64> = codes
        .unwrap_or_default()
        .split([',', ' ', '(', ')'])
        .filter_map(|code| code.parse().ok())
        .collect();
    let mut check = json!({
        "kind": "script", "run": command, "every": period, "timeout": "30s", "fail_after": threshold,
    });
    if !codes.is_empty() {
        check["ok_codes"] = codes.into();
    }

    let mut isolate = json!({ "cordon": flag("cordonNodeOnFailure", "CHECKER_CORDON_NODE") });
    if flag("drainNodeOnFailure", "CHECKER_DRAIN_NODE") {
        isolate["drain"] = json!({ "delete_emptydir_data": true });
    }
    let key = either("CHECKER_TAINT_KEY", "key");
    if let Some(key) = key
        && flag("taintNodeOnFailure", "CHECKER_TAINT_NODE")
    {
        let value = either("CHECKER_TAINT_VALUE", "value").unwrap_or_default();
        let effect = either("CHECKER_TAINT_EFFECT", "effect");
        let effect = effect.unwrap_or_else(|| "NoSchedule".to_owned());
        isolate["taint"] = format!("{key}={value}:{effect}").into();
    }

    let selector = from.get("nodeSelector").and_then(|node| node.as_map());
    let selector = selector
        .unwrap_or_default()
        .iter()
        .filter_map(|(key, value)| Some(format!("{}={}", key.as_str()?, super::scalar(value)?)));
    let selector: Vec<String> = selector.collect();
    let selector = if selector.is_empty() {
        "kubernetes.io/os=linux".to_owned()
    } else {
        selector.join(",")
    };

    let rule = json!({
        "name": "service",
        "nodes": selector,
        "grace": "0s",
        "healthy_for": "0s",
        "checks": [check],
        "isolate": isolate,
    });
    let mut settings = settings(&period, &[rule]);
    settings.insert("compat".to_owned(), Value::Bool(true));

    let mut notes = vec![
        "kopsrun removes only its own cordon and taint; the checker also removed those set by others"
            .to_owned(),
        "if the check fails on all nodes at once, kopsrun assumes that the check is broken and does nothing"
            .to_owned(),
        "a drain times out after ten minutes; the node then returns to service and a notification is sent"
            .to_owned(),
        "a script that hangs for 30 s counts as broken".to_owned(),
    ];
    if !from.flag("CHECKER_ENABLED", true) {
        notes.push(
            "the checker was paused (CHECKER_ENABLED=false); to pause healing: kopsrun heal pause --message WHY"
                .to_owned(),
        );
    }
    finish_import(
        "the node service checker",
        settings,
        notes,
        &from.unknown_keys(&KNOWN),
    )
}
