//! What people write in `heal.yml`: which nodes are watched, what says that one is sick, and what is done then.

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
    /// Only plans until `act` is written here.
    pub mode: HealMode,
    /// How often the nodes are looked at.
    #[schemars(with = "String")]
    pub every: SignedDuration,
    pub election: ElectionBackendKind,
    /// Where the lease and the fleet's record lie.
    pub namespace: String,
    /// Every decision and its outcome, a line each, chained by hashes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<PathBuf>,
    /// Where metrics are served, and where Alertmanager may send alerts.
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
    /// Nothing begins while this query has a result, or can't be asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gate: Option<PrometheusGate>,
    /// What can replace machines, by the names that steps use.
    pub clouds: BTreeMap<String, serde_json::Value>,
    pub rules: Vec<HealingRule>,
    /// What is done while no API server answers.
    pub api_down: ApiDown,
    /// How long that has to last.
    #[schemars(with = "String")]
    pub api_down_for: SignedDuration,
    /// Also write what the node service checker writes: its annotation and its metric.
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

/// Without the API nothing can be written down, so no node is healed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ApiDown {
    #[default]
    Wait,
    /// Services of the control plane that are meant to run and don't are started, one in ten minutes.
    RestartServices,
}

/// Who decides which of several daemons acts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ElectionBackendKind {
    #[default]
    Kubernetes,
    /// Works while the API is down.
    Etcd,
    /// A file lock on this machine.
    None,
}

/// Where people are told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NotifySettings {
    pub to: ReceiverSettings,
    pub url: String,
    /// A file with a bearer token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// Of what. (Not `on`: YAML 1.1 takes that for a boolean.)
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

/// What people are told about.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum NotifyOccasion {
    NeedsHuman,
    Storm,
    CheckBroken,
    /// The node lives and can't reach the API server.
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

/// When too much is sick at once, healing makes it worse: then it stops.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct CircuitBreaker {
    pub sick: CountOrPercent,
    /// The same in one zone, where it has three nodes or more.
    pub zone: CountOrPercent,
    /// How long it has to be calm after a storm.
    #[schemars(with = "String")]
    pub cooldown: SignedDuration,
    /// Nodes of a rule on which something is begun within an hour.
    pub per_hour: usize,
    /// Nodes of a rule that are worked on at the same time.
    pub at_once: usize,
}

/// A query to Prometheus that keeps everything from beginning.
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

/// Which nodes, what says that they are sick, and what is done about it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HealingRule {
    pub name: String,
    /// A pattern of the inventory, as `--limit` takes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hosts: Option<String>,
    /// Labels that the nodes have: `role=worker,!spot`. Where the inventory doesn't know the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<String>,
    /// A node younger than this is left alone.
    #[serde(default = "grace")]
    #[schemars(with = "String")]
    pub grace: SignedDuration,
    pub checks: Vec<HealthCheck>,
    /// How long all checks have to be fine before the node counts as well.
    #[serde(default = "healthy_for")]
    #[schemars(with = "String")]
    pub healthy_for: SignedDuration,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isolate: Option<IsolateSettings>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<RemedyStep>,
    #[serde(default)]
    pub attempts: AttemptLimit,
    /// How old a proven backup may be before a control plane is set up anew or replaced.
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

/// How a sick node is kept out of service until it is well.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IsolateSettings {
    #[serde(default = "yes")]
    pub cordon: bool,
    /// `key=value:NoSchedule`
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
    /// Pods may lose what is in their emptyDir volumes.
    pub delete_emptydir_data: bool,
    /// Pods that no controller makes anew may be lost.
    pub force: bool,
}

/// What follows when pods can't leave the node in time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WhenDrainBlocked {
    /// The node goes back into service, and people are told.
    #[default]
    Undo,
    /// It stays cordoned with the pods that are left, and the next step follows.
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

/// How often the same host may be tried.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AttemptLimit {
    pub max: usize,
    #[schemars(with = "String")]
    pub within: SignedDuration,
    /// After the first attempt; doubled after each further one.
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
    /// What can't be meant, although each value can be read: where it is written, and a sentence.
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
            for (step, one) in rule.steps.iter().enumerate() {
                if let RemedyKind::Replace(cloud) | RemedyKind::Reboot(Some(cloud)) = &one.remedy
                    && !self.clouds.contains_key(cloud)
                {
                    let what = format!("cloud {cloud} is not defined in `clouds`");
                    wrong(&["rules", &index, "steps", &step.to_string()], what);
                }
            }
        }
        found
    }
}
