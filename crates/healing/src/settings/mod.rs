//! The settings in `heal.yml`: the nodes to watch, their health checks and their remediations.

mod check;
mod count_or_percent;
mod maintenance_window;
mod read;
mod step;

pub use check::{HealthCheck, ProbeKind, StderrMeaning};
pub use count_or_percent::CountOrPercent;
pub use maintenance_window::MaintenanceWindow;
pub use read::read;
pub use step::{RemedyKind, RemedyStep, StepKind};

use jiff::SignedDuration;
use kopsrun_language::settings::ContradictionCheck;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;

/// All settings of `kopsrun heal`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HealSettings {
    /// Healing only plans remediations unless this is `act`.
    pub mode: HealMode,
    /// How often the nodes are probed.
    #[schemars(with = "String")]
    pub every: SignedDuration,
    pub election: ElectionBackendKind,
    /// Namespace for the lease and the cluster-wide healing state.
    pub namespace: String,
    /// Audit log file, with one hash-chained line per decision and outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<PathBuf>,
    /// Address and port that serve metrics and receive Alertmanager alerts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// A file with the token that Alertmanager has to send.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notify: Vec<NotifySettings>,
    pub brake: CircuitBreaker,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<MaintenanceWindow>,
    /// No remediation starts while this query returns a result or fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gate: Option<PrometheusGate>,
    /// Cloud providers that can replace machines. Remediations refer to them by name.
    pub clouds: BTreeMap<String, serde_json::Value>,
    pub rules: Vec<HealingRule>,
    /// The action to take while no API server answers.
    pub api_down: ApiDown,
    /// How long the API must be down before that action is taken.
    #[schemars(with = "String")]
    pub api_down_for: SignedDuration,
    /// Also write the annotation and the metric of the node service checker.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub compat: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HealMode {
    #[default]
    Plan,
    Act,
}

/// The action while the API is down. Incidents can't be recorded then, so no node is healed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ApiDown {
    #[default]
    Wait,
    /// Start control-plane services that should be running, at most one every ten minutes.
    RestartServices,
}

/// Leader election among several daemons.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ElectionBackendKind {
    #[default]
    Kubernetes,
    /// A lease in etcd. It also works while the API is down.
    Etcd,
    /// A file lock on the controller.
    None,
}

/// A receiver of notifications.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NotifySettings {
    pub to: ReceiverSettings,
    pub url: String,
    /// A file with a bearer token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// The events that are sent to this receiver.
    // Not `on`: YAML 1.1 takes that for a boolean.
    #[serde(default = "default_notify_occasions")]
    pub about: Vec<NotifyOccasion>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReceiverSettings {
    Alertmanager,
    Webhook,
    Slack,
}

/// An event that causes a notification.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum NotifyOccasion {
    NeedsHuman,
    Storm,
    CheckBroken,
    /// The node is running but can't reach the API server.
    Network,
    Acted,
    Recovered,
}

fn default_notify_occasions() -> Vec<NotifyOccasion> {
    vec![
        NotifyOccasion::NeedsHuman,
        NotifyOccasion::Storm,
        NotifyOccasion::CheckBroken,
        NotifyOccasion::Network,
    ]
}

/// Safety limits. Healing stops when too many nodes are unhealthy at the same time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct CircuitBreaker {
    pub sick: CountOrPercent,
    /// Limit of unhealthy nodes per zone. It applies to zones with at least three nodes.
    pub zone: CountOrPercent,
    /// How long the cluster must stay below the limits before healing resumes.
    #[schemars(with = "String")]
    pub cooldown: SignedDuration,
    /// Maximum number of nodes per rule on which remediation starts within an hour.
    pub per_hour: usize,
    /// Maximum number of nodes per rule that are remediated at the same time.
    pub at_once: usize,
}

/// A Prometheus query that blocks all new remediations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PrometheusGate {
    pub url: String,
    #[serde(default = "default_gate_query")]
    pub query: String,
}

fn default_gate_query() -> String {
    kopsrun_health::prometheus::CRITICAL_ALERTS.to_owned()
}

/// A rule: a set of nodes, their checks and their remediations.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HealingRule {
    pub name: String,
    /// Host pattern, as for `--limit`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hosts: Option<String>,
    /// Label selector, such as `role=worker,!spot`. Use it for nodes that are not in the inventory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<String>,
    /// Nodes younger than this are ignored.
    #[serde(default = "grace")]
    #[schemars(with = "String")]
    pub grace: SignedDuration,
    pub checks: Vec<HealthCheck>,
    /// How long all checks must pass before the node counts as healthy.
    #[serde(default = "healthy_for")]
    #[schemars(with = "String")]
    pub healthy_for: SignedDuration,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isolate: Option<IsolateSettings>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<RemedyStep>,
    #[serde(default)]
    pub attempts: AttemptLimit,
    /// Maximum age of the verified backup that is required to reprovision or replace a control-plane node.
    #[serde(default = "backup_age")]
    #[schemars(with = "String")]
    pub backup_age: SignedDuration,
}

fn grace() -> SignedDuration {
    SignedDuration::from_mins(10)
}

fn healthy_for() -> SignedDuration {
    SignedDuration::from_mins(2)
}

fn backup_age() -> SignedDuration {
    SignedDuration::from_hours(24)
}

/// How an unhealthy node is kept out of service until it recovers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IsolateSettings {
    #[serde(default = "yes")]
    pub cordon: bool,
    /// A taint, such as `key=value:NoSchedule`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taint: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<HealDrainSettings>,
}

fn yes() -> bool {
    true
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HealDrainSettings {
    #[schemars(with = "String")]
    pub deadline: SignedDuration,
    pub on_blocked: WhenDrainBlocked,
    /// Evict pods with emptyDir volumes. Their data will be lost.
    pub delete_emptydir_data: bool,
    /// Evict pods that no controller recreates. They will be lost.
    pub force: bool,
}

/// The action when the drain times out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WhenDrainBlocked {
    /// Uncordon the node and send a notification.
    #[default]
    Undo,
    /// Keep the node cordoned with its remaining pods, and continue with the remediation.
    GoOn,
}

impl Default for HealDrainSettings {
    fn default() -> Self {
        Self {
            deadline: SignedDuration::from_mins(10),
            on_blocked: WhenDrainBlocked::default(),
            delete_emptydir_data: false,
            force: false,
        }
    }
}

/// Limits for repeated attempts on the same host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AttemptLimit {
    pub max: usize,
    #[schemars(with = "String")]
    pub within: SignedDuration,
    /// Delay after the first attempt. It doubles after each further attempt.
    #[schemars(with = "String")]
    pub backoff: SignedDuration,
    #[schemars(with = "String")]
    pub backoff_max: SignedDuration,
}

impl Default for AttemptLimit {
    fn default() -> Self {
        Self {
            max: 3,
            within: SignedDuration::from_hours(24),
            backoff: SignedDuration::from_mins(5),
            backoff_max: SignedDuration::from_hours(2),
        }
    }
}

impl Default for CircuitBreaker {
    fn default() -> Self {
        Self {
            sick: CountOrPercent::Percent(30),
            zone: CountOrPercent::Percent(55),
            cooldown: SignedDuration::from_mins(10),
            per_hour: 4,
            at_once: 1,
        }
    }
}

impl Default for HealSettings {
    fn default() -> Self {
        Self {
            mode: HealMode::default(),
            every: SignedDuration::from_secs(15),
            election: ElectionBackendKind::default(),
            namespace: "kube-system".to_owned(),
            audit: None,
            listen: None,
            token_file: None,
            notify: Vec::new(),
            brake: CircuitBreaker::default(),
            window: None,
            gate: None,
            clouds: BTreeMap::new(),
            rules: Vec::new(),
            api_down: ApiDown::default(),
            api_down_for: SignedDuration::from_mins(5),
            compat: false,
        }
    }
}

impl HealSettings {
    /// Returns the settings that parse but are invalid or inconsistent, each as its key path and a
    /// message.
    pub fn contradictions(&self) -> ContradictionCheck {
        let mut found = Vec::new();
        let mut wrong = |at: &[&str], what: String| {
            found.push((at.iter().map(ToString::to_string).collect(), what));
        };

        if self.rules.is_empty() {
            wrong(&["rules"], "at least one rule is required".to_owned());
        }
        if self.every < SignedDuration::from_secs(1) {
            wrong(&["every"], "must be at least 1s".to_owned());
        }
        if let Some(window) = &self.window
            && let Err(why) = window.is_open(jiff::Timestamp::UNIX_EPOCH)
        {
            wrong(&["window"], why);
        }

        let mut names = BTreeSet::new();
        for (index, rule) in self.rules.iter().enumerate() {
            let index = index.to_string();
            if !names.insert(&rule.name) {
                let what = format!("duplicate rule name: {}", rule.name);
                wrong(&["rules", &index, "name"], what);
            }
            if rule.hosts.is_some() == rule.nodes.is_some() {
                let what = "a rule needs exactly one of `hosts` (an inventory pattern) and `nodes` (a label selector)";
                wrong(&["rules", &index], what.to_owned());
            }
            if rule.checks.is_empty() {
                let what = "a rule needs at least one check".to_owned();
                wrong(&["rules", &index, "checks"], what);
            }

            if let Some(taint) = rule.isolate.as_ref().and_then(|i| i.taint.as_ref())
                && taint.split_once(':').is_none_or(|(key, effect)| {
                    key.is_empty()
                        || !["NoSchedule", "PreferNoSchedule", "NoExecute"].contains(&effect)
                })
            {
                let what = format!(
                    "{taint} is not a valid taint: expected a value like key=value:NoSchedule"
                );
                wrong(&["rules", &index, "isolate", "taint"], what);
            }

            for (position, step) in rule.steps.iter().enumerate() {
                if let RemedyKind::Replace(cloud) | RemedyKind::Reboot(Some(cloud)) = &step.remedy
                    && !self.clouds.contains_key(cloud)
                {
                    let what = format!("cloud {cloud} is not defined in `clouds`");
                    wrong(&["rules", &index, "steps", &position.to_string()], what);
                }
            }
        }

        found
    }
}
