//! Replays the node states in an audit log, to show what given settings would have done.

use super::environment::{ClusterReading, Environment, HealingEvent, NodeReading};
use super::policy::{
    ActionResult, ApiStatus, CheckResult, CordonStatus, EtcdCount, FleetState, HealingAction,
    IncidentPhase, NodeIncident, NodeObservation, SshStatus,
};
use super::reconciler::Reconciler;
use super::reporter::describe;
use super::settings::{HealMode, HealSettings};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The state of a node at one moment. The audit log has one, under `"seen"`, for each change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSnapshot {
    pub node: String,
    pub rule: String,
    /// `True`, `False`, `Unknown`, or `Gone`.
    pub ready: String,
    /// `open`, `closed`, or `unasked`.
    pub ssh: String,
    #[serde(default = "yes", skip_serializing_if = "is_true")]
    pub kubelet: bool,
    #[serde(default = "yes", skip_serializing_if = "is_true")]
    pub reaches_api: bool,
    /// The results of the checks that didn't pass, by name. Each begins with `bad` or `broken`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub checks: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cordoned: Option<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub control_plane: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<bool>,
}

fn yes() -> bool {
    true
}

fn is_true(value: &bool) -> bool {
    *value
}

impl NodeSnapshot {
    pub fn from_observation(observation: &NodeObservation, rule: &str) -> Self {
        let (ssh, kubelet, reaches_api) = match &observation.ssh {
            SshStatus::Unasked => ("unasked", true, true),
            SshStatus::Closed(_) => ("closed", true, true),
            SshStatus::Open {
                kubelet,
                reaches_api,
                ..
            } => ("open", *kubelet, *reaches_api),
        };
        let checks = observation.findings.iter().filter_map(|finding| {
            let result = match &finding.look {
                CheckResult::Fine => return None,
                CheckResult::Bad(why) => format!("bad: {why}"),
                CheckResult::Broken(why) => format!("broken: {why}"),
            };
            Some((finding.check.clone(), result))
        });

        Self {
            node: observation.node.clone(),
            rule: rule.to_owned(),
            ready: match observation.api {
                ApiStatus::Ready => "True",
                ApiStatus::NotReady => "False",
                ApiStatus::Silent => "Unknown",
                ApiStatus::Gone => "Gone",
            }
            .to_owned(),
            ssh: ssh.to_owned(),
            kubelet,
            reaches_api,
            checks: checks.collect(),
            cordoned: match &observation.cordon {
                CordonStatus::Others(by) => Some(by.clone()),
                _ => None,
            },
            zone: observation.zone.clone(),
            control_plane: observation.control_plane,
            member: observation.member,
        }
    }
}

/// One line of an audit log. Lines about other events have no `seen`.
#[derive(Debug, Deserialize)]
struct HistoryLine {
    at: Timestamp,
    event: HistoryEvent,
}

#[derive(Debug, Deserialize)]
struct HistoryEvent {
    seen: Option<NodeSnapshot>,
}

/// Parses an audit log and returns its node states, sorted by time.
///
/// # Errors
/// A line can't be parsed. The error holds the number of the first such line and the reason.
pub fn read(text: &str) -> Result<Vec<(Timestamp, NodeSnapshot)>, (usize, String)> {
    let mut changes = Vec::new();
    for (index, line) in text.lines().enumerate() {
        if line.trim().is_empty() {
            continue;
        }
        let line: HistoryLine =
            serde_json::from_str(line).map_err(|error| (index + 1, error.to_string()))?;
        if let Some(seen) = line.event.seen {
            changes.push((line.at, seen));
        }
    }
    changes.sort_by_key(|(at, _)| *at);
    Ok(changes)
}

/// An action or decision that would have happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SimulatedAction {
    pub at: Timestamp,
    pub node: String,
    pub what: String,
}

/// Replays the changes with these settings, and returns what healing would have done. Every action
/// succeeds at once and has no effect on the recorded states.
pub async fn replay(
    mut settings: HealSettings,
    changes: &[(Timestamp, NodeSnapshot)],
) -> Vec<SimulatedAction> {
    let Some((begin, _)) = changes.first() else {
        return Vec::new();
    };

    settings.mode = HealMode::Act;
    let step = settings.every.max(SignedDuration::from_secs(1));
    let settings = Arc::new(settings);
    let world = Arc::new(ReplayState {
        settings: Arc::clone(&settings),
        begin: *begin,
        state: Mutex::new(NodeReplay::new(*begin)),
    });
    let mut healer = Reconciler::new(settings, Arc::clone(&world));

    let mut changes = changes.iter().peekable();
    // Continue for an hour after the last change, so that failures that last have their effect.
    let mut left = SignedDuration::from_hours(1);
    while left > SignedDuration::ZERO {
        let now = world.state().now;
        while let Some((_, node_snapshot)) = changes.next_if(|(at, _)| *at <= now) {
            world
                .state()
                .nodes
                .insert(node_snapshot.node.clone(), node_snapshot.clone());
        }
        healer.round_and_acts().await;
        if changes.peek().is_none() {
            left -= step;
        }
        let mut state = world.state();
        state.now = state.now.saturating_add(step).unwrap_or(Timestamp::MAX);
    }
    std::mem::take(&mut world.state().simulated_actions)
}

struct ReplayState {
    settings: Arc<HealSettings>,
    begin: Timestamp,
    state: Mutex<NodeReplay>,
}

struct NodeReplay {
    now: Timestamp,
    nodes: BTreeMap<String, NodeSnapshot>,
    records: BTreeMap<String, NodeIncident>,
    fleet_state: FleetState,
    /// The guard that was last reported as blocking, by node.
    held: BTreeMap<String, String>,
    simulated_actions: Vec<SimulatedAction>,
}

impl NodeReplay {
    fn new(now: Timestamp) -> Self {
        Self {
            now,
            nodes: BTreeMap::new(),
            records: BTreeMap::new(),
            fleet_state: FleetState::default(),
            held: BTreeMap::new(),
            simulated_actions: Vec::new(),
        }
    }

    fn reading_from_snapshot(
        &self,
        settings: &HealSettings,
        node_snapshot: &NodeSnapshot,
    ) -> Option<NodeReading> {
        let rule = settings
            .rules
            .iter()
            .position(|rule| rule.name == node_snapshot.rule)?;
        let check_results = settings.rules[rule].checks.iter().map(|check| {
            let recorded = node_snapshot.checks.get(&check.name);
            let check_result = recorded.map_or(CheckResult::Fine, |text| {
                match text.strip_prefix("broken: ") {
                    Some(why) => CheckResult::Broken(why.to_owned()),
                    None => CheckResult::Bad(text.trim_start_matches("bad: ").to_owned()),
                }
            });
            Some((check_result, None))
        });
        let ours = self
            .records
            .get(&node_snapshot.node)
            .is_some_and(|r| r.ours.cordon);
        let ready = match node_snapshot.ready.as_str() {
            "True" => CheckResult::Fine,
            other => CheckResult::Bad(format!("Ready is {other}")),
        };

        Some(NodeReading {
            ready: (ready, None),
            check_results: check_results.collect(),
            observation: NodeObservation {
                node: node_snapshot.node.clone(),
                rule,
                zone: node_snapshot.zone.clone(),
                control_plane: node_snapshot.control_plane,
                member: node_snapshot.member,
                created: None,
                api: match node_snapshot.ready.as_str() {
                    "True" => ApiStatus::Ready,
                    "False" => ApiStatus::NotReady,
                    "Gone" => ApiStatus::Gone,
                    _ => ApiStatus::Silent,
                },
                is_long_unready: false,
                ssh: match node_snapshot.ssh.as_str() {
                    "open" => SshStatus::Open {
                        boot: String::new(),
                        kubelet: node_snapshot.kubelet,
                        reaches_api: node_snapshot.reaches_api,
                    },
                    "closed" => SshStatus::Closed("the host was unreachable".to_owned()),
                    _ => SshStatus::Unasked,
                },
                findings: Vec::new(),
                cordon: match &node_snapshot.cordoned {
                    Some(by) => CordonStatus::Others(by.clone()),
                    None if ours => CordonStatus::Ours,
                    None => CordonStatus::None,
                },
                has_other_daemon: false,
                skip_reason: None,
            },
        })
    }
}

impl ReplayState {
    fn state(&self) -> MutexGuard<'_, NodeReplay> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Environment for ReplayState {
    fn now(&self) -> Timestamp {
        self.state().now
    }

    fn monotonic_now(&self) -> Duration {
        let passed = self.state().now.duration_since(self.begin);
        Duration::try_from(passed).unwrap_or_default()
    }

    fn leadership_left(&self) -> Option<SignedDuration> {
        Some(SignedDuration::MAX)
    }

    async fn leadership_lost(&self) {
        std::future::pending::<()>().await;
    }

    async fn read_cluster(&self) -> Result<ClusterReading, String> {
        let state = self.state();
        let members = state
            .nodes
            .values()
            .filter_map(|node_snapshot| node_snapshot.member);
        let etcd = EtcdCount {
            total: members.clone().count(),
            healthy: members.filter(|healthy| *healthy).count(),
            learners: 0,
        };

        let nodes = state.nodes.values();
        Ok(ClusterReading {
            nodes: nodes
                .filter_map(|node_snapshot| {
                    state.reading_from_snapshot(&self.settings, node_snapshot)
                })
                .collect(),
            records: state.records.clone(),
            fleet_state: state.fleet_state.clone(),
            busy: None,
            unsure: None,
            gate: Ok(()),
            etcd: (etcd.total > 0).then_some(etcd),
            backup: Ok(()),
        })
    }

    async fn reread_node(&self, node: &str) -> Result<Option<NodeReading>, String> {
        let state = self.state();
        let node_snapshot = state.nodes.get(node);
        Ok(node_snapshot
            .and_then(|node_snapshot| state.reading_from_snapshot(&self.settings, node_snapshot)))
    }

    async fn write(
        &self,
        node: &str,
        before: Option<&NodeIncident>,
        record: Option<&NodeIncident>,
    ) -> Result<bool, String> {
        let mut state = self.state();
        let reported =
            before.is_some_and(|record| matches!(record.phase, IncidentPhase::NeedsHuman { .. }));
        match record {
            Some(record) => {
                if let IncidentPhase::NeedsHuman { why } = &record.phase
                    && !reported
                {
                    let at = state.now;
                    let node = node.to_owned();
                    let what = format!("needs manual action: {why}");
                    state
                        .simulated_actions
                        .push(SimulatedAction { at, node, what });
                }
                state.records.insert(node.to_owned(), record.clone());
            }
            None => {
                state.records.remove(node);
            }
        }
        Ok(true)
    }

    async fn update_fleet_state(
        &self,
        change: impl Fn(&mut FleetState) + Send + Sync,
    ) -> Result<(), String> {
        change(&mut self.state().fleet_state);
        Ok(())
    }

    async fn perform_action(
        &self,
        _node: &str,
        _record: &NodeIncident,
        _act: HealingAction,
    ) -> ActionResult {
        ActionResult::Done
    }

    fn report(&self, news: HealingEvent<'_>) {
        let mut state = self.state();
        let at = state.now;
        match news {
            HealingEvent::Begins { node, record, act } => {
                let what = format!("{}: {}", describe(&self.settings, record, act), record.why);
                state.held.remove(node);
                state.simulated_actions.push(SimulatedAction {
                    at,
                    node: node.to_owned(),
                    what,
                });
            }
            HealingEvent::Round { round, .. } => {
                for decision in &round.decisions {
                    let Some(blocked) = decision.blocked.first() else {
                        state.held.remove(&decision.node);
                        continue;
                    };

                    let guard = blocked.guard.to_string();
                    let before = state.held.insert(decision.node.clone(), guard.clone());
                    if before.as_ref() != Some(&guard) {
                        state.simulated_actions.push(SimulatedAction {
                            at,
                            node: decision.node.clone(),
                            what: format!("blocked by {guard}: {}", blocked.why),
                        });
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: &str = r#"{"rules": [{"name": "workers", "hosts": "all", "healthy_for": "1m",
        "checks": [{"kind": "condition", "for": "5m"}], "isolate": {},
        "steps": [{"restart-service": "kubelet", "wait": "2m"}, {"notify": {}}]}]}"#;

    fn line(minute: u32, node: &str, ready: &str) -> String {
        let check = match ready {
            "True" => "{}".to_owned(),
            _ => format!(r#"{{"Ready": "bad: Ready is {ready}"}}"#),
        };
        format!(
            r#"{{"at": "2026-12-01T10:{minute:02}:00Z", "event": {{"seen": {{"node": "{node}", "rule": "workers", "ready": "{ready}", "ssh": "open", "kubelet": false, "checks": {check}}}}}}}"#
        )
    }

    #[tokio::test]
    async fn replay_shows_what_settings_would_do() {
        let settings: HealSettings = serde_json::from_str(SETTINGS).expect("settings");
        let lines = [
            line(0, "a", "True"),
            line(0, "b", "True"),
            line(0, "c", "True"),
            line(1, "a", "Unknown"),
            line(12, "a", "True"),
        ];

        let changes = read(&lines.join("\n")).expect("a history");
        let simulated_actions = replay(settings, &changes).await;
        let reported: Vec<String> = simulated_actions
            .iter()
            .map(|simulated_action| {
                format!(
                    "{} {}",
                    simulated_action.at.strftime("%M"),
                    simulated_action.what
                )
            })
            .collect();
        assert_eq!(
            reported,
            [
                "06 isolate the node: Ready is Unknown",
                "06 restart kubelet: Ready is Unknown",
                "08 notify operators: Ready is Unknown",
                "08 needs manual action: no remediation step is left to try",
                "13 return the node to service: Ready is Unknown",
            ]
        );

        let (number, _) = read("{}").expect_err("no line of a history");
        assert_eq!(number, 1);
    }

    /// Regression: after a change of its labels or the settings, a node stayed out of service, and
    /// nobody was notified.
    #[tokio::test]
    async fn a_node_that_no_rule_is_about_any_more_is_given_back() {
        let settings: HealSettings = serde_json::from_str(SETTINGS).expect("settings");
        let lines = [
            line(0, "a", "True"),
            line(0, "b", "True"),
            line(0, "c", "True"),
            line(1, "a", "Unknown"),
            line(7, "a", "Unknown").replace("workers", "others"),
        ];
        let changes = read(&lines.join("\n")).expect("a history");
        let simulated_actions = replay(settings, &changes).await;
        let last = simulated_actions.last().expect("it was isolated");
        assert_eq!(last.at.strftime("%M").to_string(), "07");
        assert!(
            last.what.starts_with("return the node to service"),
            "{simulated_actions:?}"
        );
    }
}
