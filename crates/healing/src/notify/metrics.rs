//! Numbers for Prometheus. They show the fleet as it was after the last round, whole: a scrape never sees half of a change.

use prometheus_client::encoding::{EncodeLabelSet, text::encode};
use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// What [`HealingMetrics::text`] is.
pub const KIND: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// What a check says of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckHealth {
    Well = 0,
    Sick = 1,
    /// The check itself is broken.
    Unknown = 2,
}

/// One node, as it is shown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeMetrics {
    /// Its state in the words of `heal status`.
    pub state: String,
    /// By the name of the check.
    pub checks: BTreeMap<String, CheckHealth>,
}

/// All that is true after a round.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FleetMetrics {
    pub nodes: BTreeMap<String, NodeMetrics>,
    /// How many nodes each guard holds back.
    pub blocked: BTreeMap<String, u32>,
    /// Nodes that only a person can help.
    pub needs_human: u32,
    /// Receivers that refused a notification.
    pub untold: u32,
    pub storm: bool,
    pub leader: bool,
}

/// What is shown now, and what was counted since the start.
#[derive(Default)]
pub struct HealingMetrics {
    /// Also show what the node service checker shows.
    compat: bool,
    state: Mutex<MetricsState>,
}

#[derive(Default)]
struct MetricsState {
    fleet: FleetMetrics,
    actions: BTreeMap<(String, String), u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NodeState {
    node: String,
    state: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NodeCheck {
    node: String,
    check: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ActionLabels {
    step: String,
    result: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GuardLabels {
    guard: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NodeLabels {
    node: String,
}

impl HealingMetrics {
    pub fn new(compat: bool) -> Self {
        Self {
            compat,
            ..Self::default()
        }
    }

    /// The fleet is so from now on.
    pub fn show(&self, fleet: FleetMetrics) {
        self.state().fleet = fleet;
    }

    /// A step has ended: `reboot`, `done`.
    pub fn count_action(&self, step: &str, result: &str) {
        let key = (step.to_owned(), result.to_owned());
        *self.state().actions.entry(key).or_default() += 1;
    }

    fn state(&self) -> MutexGuard<'_, MetricsState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// In the format OpenMetrics.
    pub fn text(&self) -> String {
        let (mut registry, mut text) = (Registry::with_prefix("kopsrun_heal"), String::new());
        let state = self.state();
        register(&mut registry, &state);
        // Only a writer can fail, and a string doesn't.
        encode(&mut text, &registry).unwrap_or_default();
        if self.compat {
            let mut registry = Registry::default();
            let status = checker(&state.fleet);
            registry.register(
                "node_svc_checker_check_status",
                "0: ok, 1: failed, 127: unknown",
                status,
            );
            // The end is reported once.
            text.truncate(text.trim_end_matches("# EOF\n").len());
            encode(&mut text, &registry).unwrap_or_default();
        }
        text
    }
}

fn register(registry: &mut Registry, state: &MetricsState) {
    let fleet = &state.fleet;
    let (states, checks) = (
        Family::<NodeState, Gauge>::default(),
        Family::<NodeCheck, Gauge>::default(),
    );
    for (node, shown) in &fleet.nodes {
        let (node, state) = (node.clone(), shown.state.clone());
        states
            .get_or_create(&NodeState {
                node: node.clone(),
                state,
            })
            .set(1);
        for (check, health) in &shown.checks {
            let labels = NodeCheck {
                node: node.clone(),
                check: check.clone(),
            };
            checks.get_or_create(&labels).set(*health as i64);
        }
    }
    registry.register("node_state", "1 for the current state of the node", states);
    registry.register(
        "check_status",
        "0: ok, 1: failed, 2: the check itself is broken",
        checks,
    );
    let actions = Family::<ActionLabels, Counter>::default();
    for ((step, result), count) in &state.actions {
        let (step, result) = (step.clone(), result.clone());
        actions
            .get_or_create(&ActionLabels { step, result })
            .inc_by(*count);
    }
    registry.register(
        "actions",
        "Remediation steps finished since the daemon started",
        actions,
    );
    let blocked = Family::<GuardLabels, Gauge>::default();
    for (guard, nodes) in &fleet.blocked {
        let guard = guard.clone();
        blocked
            .get_or_create(&GuardLabels { guard })
            .set((*nodes).into());
    }
    registry.register(
        "blocked",
        "Nodes whose remediation is blocked, by guard",
        blocked,
    );
    for (name, help, value) in [
        (
            "storm",
            "1 while healing is suspended because too many nodes are unhealthy",
            fleet.storm.into(),
        ),
        (
            "leader",
            "1 if this daemon is the leader",
            fleet.leader.into(),
        ),
        (
            "needs_human",
            "Nodes that need manual action",
            fleet.needs_human.into(),
        ),
        (
            "untold",
            "Receivers that did not accept the last notification",
            fleet.untold.into(),
        ),
    ] {
        let gauge: Gauge = Gauge::default();
        gauge.set(value);
        registry.register(name, help, gauge);
    }
}

/// The node service checker knows one check a node: the worst counts, and a failure more than what isn't known.
fn checker(fleet: &FleetMetrics) -> Family<NodeLabels, Gauge> {
    let status = Family::<NodeLabels, Gauge>::default();
    for (node, shown) in &fleet.nodes {
        let any = |health| shown.checks.values().any(|found| *found == health);
        let value = match (any(CheckHealth::Sick), any(CheckHealth::Unknown)) {
            (true, _) => 1,
            (_, true) => 127,
            _ => 0,
        };
        status
            .get_or_create(&NodeLabels { node: node.clone() })
            .set(value);
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(state: &str, checks: &[(&str, CheckHealth)]) -> NodeMetrics {
        let checks = checks
            .iter()
            .map(|(name, health)| ((*name).to_owned(), *health));
        NodeMetrics {
            state: state.to_owned(),
            checks: checks.collect(),
        }
    }

    /// Lines with values, sorted: families have no order.
    fn values(text: &str) -> Vec<&str> {
        let mut lines: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        lines.sort_unstable();
        lines
    }

    #[test]
    fn shows_the_fleet_as_it_is_now() {
        let metrics = HealingMetrics::new(false);
        let mut fleet = FleetMetrics {
            nodes: BTreeMap::from([(
                "node1".to_owned(),
                shown("suspect", &[("ready", CheckHealth::Sick)]),
            )]),
            ..FleetMetrics::default()
        };
        metrics.show(fleet.clone());
        let disk = [
            ("ready", CheckHealth::Well),
            ("a \"disk\"\\\n", CheckHealth::Unknown),
        ];
        fleet
            .nodes
            .insert("node1".to_owned(), shown("healthy", &disk));
        fleet.blocked.insert("G6".to_owned(), 2);
        (fleet.storm, fleet.needs_human) = (true, 3);
        metrics.show(fleet);
        metrics.count_action("reboot", "done");
        metrics.count_action("reboot", "done");
        let text = metrics.text();
        assert_eq!(
            values(&text),
            [
                r#"kopsrun_heal_actions_total{step="reboot",result="done"} 2"#,
                r#"kopsrun_heal_blocked{guard="G6"} 2"#,
                r#"kopsrun_heal_check_status{node="node1",check="a \"disk\"\\\n"} 2"#,
                r#"kopsrun_heal_check_status{node="node1",check="ready"} 0"#,
                "kopsrun_heal_leader 0",
                "kopsrun_heal_needs_human 3",
                r#"kopsrun_heal_node_state{node="node1",state="healthy"} 1"#,
                "kopsrun_heal_storm 1",
                "kopsrun_heal_untold 0",
            ]
        );
        assert!(text.ends_with("# EOF\n"));
    }

    #[test]
    fn speaks_as_the_node_service_checker_if_asked() {
        use CheckHealth::{Sick, Unknown, Well};
        let metrics = HealingMetrics::new(true);
        let nodes = [
            ("a", shown("healthy", &[("one", Well)])),
            ("b", shown("suspect", &[("one", Sick), ("two", Unknown)])),
            ("c", shown("suspect", &[("one", Well), ("two", Unknown)])),
        ];
        metrics.show(FleetMetrics {
            nodes: nodes.map(|(name, shown)| (name.to_owned(), shown)).into(),
            ..FleetMetrics::default()
        });
        let text = metrics.text();
        for (node, value) in [("a", 0), ("b", 1), ("c", 127)] {
            let line = format!("\nnode_svc_checker_check_status{{node=\"{node}\"}} {value}\n");
            assert!(text.contains(&line), "{text}");
        }
        assert_eq!(text.matches("# EOF").count(), 1);
        assert!(text.ends_with("# EOF\n"));
    }
}
