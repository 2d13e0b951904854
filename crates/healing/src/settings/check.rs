//! The health checks of a healing rule.

use jiff::SignedDuration;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::path::PathBuf;

/// One check of a rule, with the thresholds at which its failure counts.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct HealthCheck {
    /// The name shown by `explain`, in events and in metrics.
    pub name: String,
    #[serde(flatten)]
    pub probe: ProbeKind,
    /// The minimum interval between probes. With zero, the probe runs in every reconcile loop.
    pub every: SignedDuration,
    /// The time limit of one probe. A probe that times out says nothing about the node's health.
    pub timeout: SignedDuration,
    /// The number of consecutive failed probes that is required before the failure counts.
    pub fail_after: u32,
    /// The time for which the check must also have been failing before the failure counts.
    #[serde(rename = "for")]
    pub lasting: SignedDuration,
}

/// The part of a check that differs by its kind.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum ProbeKind {
    /// A node condition. The check fails when its status is in `is`, or is not in `not`.
    Condition {
        #[serde(rename = "type", default = "ready")]
        condition: String,
        #[serde(default)]
        is: Vec<String>,
        #[serde(default)]
        not: Vec<String>,
    },
    /// An HTTP request whose status code must be in `ok`. The URL can contain `{ip}` and `{node}`.
    Http {
        url: String,
        #[serde(default = "default_ok_codes")]
        ok: Vec<u16>,
        /// The CA to trust: `cluster` (from the kubeconfig), `system`, or a PEM file.
        #[serde(default = "system")]
        ca: String,
        /// A file that holds a bearer token.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        token_file: Option<PathBuf>,
    },
    /// A TCP port that must accept connections.
    Tcp { port: u16 },
    /// A program on the node's host, run as root over SSH.
    Script {
        /// A shell command line.
        run: String,
        #[serde(default = "zero")]
        ok_codes: Vec<i64>,
        #[serde(default)]
        stderr: StderrMeaning,
    },
    /// A systemd unit that must be active.
    Unit { unit: String },
    /// The etcd member on the host must answer a linearizable read.
    Etcd {},
    /// Fails when the file system at `path` has less than this percentage free.
    Disk {
        #[serde(default = "root")]
        path: String,
        free_below: u8,
    },
    /// Fails when new pods of several workloads have not started for this long, and no other pod has started since.
    Pods {
        #[schemars(with = "String")]
        stuck: SignedDuration,
    },
    /// Fails when less than this percentage of memory is available.
    Memory { free_below: u8 },
    /// Fails when the host's clock is off by more than this.
    Clock {
        #[schemars(with = "String")]
        off_by: SignedDuration,
    },
    /// Fails when the certificate served on this port expires within this time.
    Certificate {
        port: u16,
        #[schemars(with = "String")]
        within: SignedDuration,
    },
    /// Fails while this Prometheus query returns a series for the node (label `node` or `instance`).
    Prometheus { url: String, query: String },
    /// Fails while this Alertmanager alert fires for the node. Alerts must be sent to the `listen` address.
    Alert { alert: String },
}

/// How to interpret output on standard error.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StderrMeaning {
    /// The check itself is broken: send a notification and do not heal. The node service checker does the same.
    #[default]
    Broken,
    Ignored,
}

fn ready() -> String {
    "Ready".to_owned()
}

fn default_ok_codes() -> Vec<u16> {
    vec![200]
}

fn system() -> String {
    "system".to_owned()
}

fn zero() -> Vec<i64> {
    vec![0]
}

fn root() -> String {
    "/".to_owned()
}

/// What every check has, whatever its kind.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
struct CommonCheckFields {
    name: Option<String>,
    #[schemars(with = "String")]
    every: SignedDuration,
    #[schemars(with = "Option<String>")]
    timeout: Option<SignedDuration>,
    fail_after: Option<u32>,
    #[serde(rename = "for")]
    #[schemars(with = "String")]
    lasting: SignedDuration,
}

/// One check of a rule.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct HealthCheckText {
    #[serde(flatten)]
    common: CommonCheckFields,
    #[serde(flatten)]
    probe: ProbeKind,
}

impl JsonSchema for HealthCheck {
    fn schema_name() -> Cow<'static, str> {
        "Check".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        HealthCheckText::json_schema(generator)
    }
}

const COMMON: [&str; 5] = ["name", "every", "timeout", "fail_after", "for"];
const TIMEOUT: SignedDuration = SignedDuration::from_secs(5);

impl<'de> Deserialize<'de> for HealthCheck {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut map = Map::deserialize(deserializer)?;
        let common = COMMON
            .iter()
            .filter_map(|key| Some(((*key).to_owned(), map.shift_remove(*key)?)));
        let common: CommonCheckFields =
            serde_json::from_value(Value::Object(common.collect())).map_err(de::Error::custom)?;

        let mut probe: ProbeKind =
            serde_json::from_value(Value::Object(map)).map_err(de::Error::custom)?;
        if let ProbeKind::Condition { is, not, .. } = &mut probe
            && is.is_empty()
            && not.is_empty()
        {
            not.push("True".to_owned());
        }

        Ok(Self {
            name: common.name.unwrap_or_else(|| probe.name()),
            probe,
            every: common.every,
            timeout: common.timeout.unwrap_or(TIMEOUT),
            fail_after: common.fail_after.unwrap_or(1),
            lasting: common.lasting,
        })
    }
}

impl ProbeKind {
    /// Returns the default name of a check of this kind.
    fn name(&self) -> String {
        match self {
            Self::Condition { condition, .. } => condition.clone(),
            Self::Http { url, .. } => format!("http {url}"),
            Self::Tcp { port } => format!("port {port}"),
            Self::Script { run, .. } => {
                let program = run.split_whitespace().next().unwrap_or_default();
                program.rsplit('/').next().unwrap_or_default().to_owned()
            }
            Self::Unit { unit } => unit.clone(),
            Self::Etcd {} => "etcd".to_owned(),
            Self::Disk { path, .. } => format!("disk {path}"),
            Self::Pods { .. } => "pods".to_owned(),
            Self::Memory { .. } => "memory".to_owned(),
            Self::Clock { .. } => "clock".to_owned(),
            Self::Certificate { port, .. } => format!("certificate {port}"),
            Self::Prometheus { query, .. } => query.clone(),
            Self::Alert { alert } => alert.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<HealthCheck, serde_json::Error> {
        serde_json::from_str(text)
    }

    #[test]
    fn a_check_is_read_with_what_all_have_and_what_its_kind_has() {
        let check = read(r#"{"kind": "condition", "not": ["True"], "for": "10m"}"#);
        let check = check.expect("a check");
        assert_eq!(check.name, "Ready");
        assert_eq!(check.lasting, SignedDuration::from_mins(10));

        let script =
            r#"{"kind": "script", "run": "/opt/nsc/check.sh -v", "every": "5s", "fail_after": 4}"#;
        let script = read(script).expect("a check");
        assert_eq!((script.name.as_str(), script.fail_after), ("check.sh", 4));

        let wrong = read(r#"{"kind": "tcp", "port": 22, "path": "/"}"#).expect_err("a typo");
        assert!(wrong.to_string().contains("path"), "{wrong}");
        assert!(read(r#"{"kind": "smell"}"#).is_err());
    }
}
