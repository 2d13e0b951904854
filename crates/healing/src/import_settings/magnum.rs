//! Imports the settings of magnum-auto-healer, which checks node conditions and endpoints, reboots
//! unhealthy machines, and then replaces them through OpenStack.

use super::{FlatTree, ImportedSettings, duration, finish_import, settings};
use kopsrun_language::yaml::YamlNode;
use serde_json::{Value, json};

/// The keys that are not reported as unknown.
const KNOWN: [&str; 32] = [
    "cluster-name",
    "dry-run",
    "cloud-provider",
    "monitor-interval",
    "master-monitor-enabled",
    "worker-monitor-enabled",
    "check-delay-after-add",
    "rebuild-delay-after-reboot",
    "leader-elect",
    "type",
    "unhealthy-duration",
    "protocol",
    "port",
    "unhealthy-annotation",
    "require-token",
    "auth-url",
    "user-id",
    "username",
    "password",
    "project-id",
    "trust-id",
    "region",
    "ca-file",
    "application-credential-id",
    "application-credential-secret",
    "user-domain-id",
    "user-domain-name",
    "tenant-id",
    "domain-id",
    "domain-name",
    "kubeconfig",
    "token",
];

pub(super) fn import(from: &FlatTree) -> ImportedSettings {
    let mut notes = Vec::new();
    let read_duration =
        |key: &str, default: &str| duration(&from.text(key).unwrap_or_else(|| default.to_owned()));
    let every = read_duration("monitor-interval", "60s");
    let grace = read_duration("check-delay-after-add", "10m");
    let wait = read_duration("rebuild-delay-after-reboot", "5m");

    let mut rules = Vec::new();
    for (name, key, labels, enabled) in [
        (
            "masters",
            "master",
            "node-role.kubernetes.io/control-plane",
            "master-monitor-enabled",
        ),
        (
            "workers",
            "worker",
            "!node-role.kubernetes.io/control-plane",
            "worker-monitor-enabled",
        ),
    ] {
        if !from.flag(enabled, true) {
            continue;
        }

        let written = from.get("healthcheck").and_then(|checks| checks.get(key));
        let written = written.and_then(YamlNode::as_seq).unwrap_or_default();
        let checks: Vec<Value> = written
            .iter()
            .flat_map(|check| import_check(check, name, &mut notes))
            .collect();
        if checks.is_empty() {
            notes.push(format!(
                "no rule was created for the {name}: they have no supported check"
            ));
            continue;
        }

        rules.push(json!({
            "name": name,
            "nodes": labels,
            "grace": grace,
            "checks": checks,
            "isolate": { "cordon": name == "workers" },
            "steps": [{ "reboot": { "cloud": "magnum" }, "wait": wait }, { "replace": "magnum", "wait": "30m" }],
        }));
    }
    let mut settings = settings(&every, &rules);

    let mut auth = json!({ "auth_url": from.text("auth-url").unwrap_or_default() });
    for (theirs, ours) in [
        ("user-id", "user_id"),
        ("username", "username"),
        ("project-id", "project_id"),
        ("trust-id", "trust_id"),
        ("tenant-id", "project_id"),
        ("application-credential-id", "application_credential_id"),
        ("user-domain-id", "user_domain_id"),
        ("user-domain-name", "user_domain_name"),
    ] {
        if let Some(value) = from.text(theirs) {
            auth[ours] = value.into();
        }
    }

    let mut cloud = json!({
        "kind": "magnum",
        "cluster": from.text("cluster-name").unwrap_or_default(),
        "auth": auth,
    });
    for (theirs, ours) in [("region", "region"), ("ca-file", "ca_file")] {
        if let Some(value) = from.text(theirs) {
            cloud[ours] = value.into();
        }
    }
    settings.insert("clouds".to_owned(), json!({ "magnum": cloud }));

    notes.push("the password is not copied: set OS_PASSWORD, OS_APPLICATION_CREDENTIAL_SECRET or `token_file`".to_owned());
    notes.push("nodes are rebooted and replaced one at a time, control-plane nodes only if etcd keeps its quorum".to_owned());
    notes.push("endpoint certificates are verified with the cluster CA".to_owned());
    finish_import(
        "magnum-auto-healer",
        settings,
        notes,
        &from.unknown_keys(&KNOWN),
    )
}

/// Converts one health check of magnum-auto-healer into checks of kopsrun. For an unsupported type,
/// it returns no checks and adds a note. `whose` names the group of nodes in that note.
fn import_check(check: &YamlNode, whose: &str, notes: &mut Vec<String>) -> Vec<Value> {
    let params = check.get("params").unwrap_or(check);
    let text = |key: &str, default: &str| {
        let value = params.get(key).and_then(super::scalar);
        value.unwrap_or_else(|| default.to_owned())
    };
    let list = |key: &str, default: &[&str]| -> Vec<String> {
        let written = params.get(key).and_then(YamlNode::as_seq);
        match written {
            Some(items) => items.iter().filter_map(super::scalar).collect(),
            None => default.iter().map(ToString::to_string).collect(),
        }
    };

    let lasting = duration(&text("unhealthy-duration", "300s"));
    match check
        .get("type")
        .and_then(YamlNode::as_str)
        .unwrap_or_default()
    {
        "Endpoint" => {
            let protocol = text("protocol", "https");
            let port = text("port", "6443");
            let codes: Vec<u16> = list("ok-codes", &["200"])
                .iter()
                .filter_map(|code| code.parse().ok())
                .collect();
            let endpoints = list("endpoints", &["/healthz"]).into_iter();
            let checks = endpoints.map(|path| {
                json!({
                    "kind": "http", "url": format!("{protocol}://{{ip}}:{port}{path}"), "ca": "cluster",
                    "ok": codes, "for": lasting,
                })
            });
            checks.collect()
        }
        "NodeCondition" => {
            let bad = list("error-values", &[]);
            let good = list("ok-values", &["True"]);
            let types = list("types", &["Ready"]).into_iter();
            let checks = types.map(|kind| {
                if bad.is_empty() {
                    json!({ "kind": "condition", "type": kind, "not": good, "for": lasting })
                } else {
                    json!({ "kind": "condition", "type": kind, "is": bad, "for": lasting })
                }
            });
            checks.collect()
        }
        other => {
            notes.push(format!(
                "a check for the {whose} was not imported: type {other} is not supported"
            ));
            Vec::new()
        }
    }
}
