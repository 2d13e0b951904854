//! Prometheus metrics. They are replaced as a whole after each reconcile pass, so a scrape never
//! sees a partial update.

use prometheus_client::encoding::{EncodeLabelSet, text::encode};
use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The content type of [`HealingMetrics::text`].
pub const KIND: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The result of a check on a node, as a metric value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckHealth {
    Well = 0,
    Sick = 1,
    /// The check itself is broken.
    Unknown = 2,
}

/// The metrics of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeMetrics {
    /// The state of the node, as `heal status` names it.
    pub state: String,
    /// The result of each check, by check name.
    pub checks: BTreeMap<String, CheckHealth>,
}

/// The metrics of all nodes after one reconcile pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FleetMetrics {
    pub nodes: BTreeMap<String, NodeMetrics>,
    /// The number of nodes whose remediation is blocked, by guard.
    pub blocked: BTreeMap<String, u32>,
    /// The number of nodes that need manual action.
    pub needs_human: u32,
    /// The number of receivers that did not accept the last notification.
    pub untold: u32,
    pub storm: bool,
    pub leader: bool,
}

/// The current gauges, and the counters since the daemon started.
#[derive(Default)]
pub struct HealingMetrics {
    /// Also export the metric of the node service checker.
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

    /// Replaces all gauges with these values.
    pub fn show(&self, fleet: FleetMetrics) {
        self.state().fleet = fleet;
    }

    /// Counts a finished action by its kind and result, such as `reboot` and `done`.
    pub fn count_action(&self, step: &str, result: &str) {
        let key = (step.to_owned(), result.to_owned());
        *self.state().actions.entry(key).or_default() += 1;
    }

    fn state(&self) -> MutexGuard<'_, MetricsState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns all metrics in the OpenMetrics text format.
    pub fn text(&self) -> String {
        let mut registry = Registry::with_prefix("kopsrun_heal");
        let mut text = String::new();
        let state = self.state();
        register(&mut registry, &state);
        // Encoding fails only if the writer does, and writing to a `String` can't fail.
        encode(&mut text, &registry).unwrap_or_default();

        if self.compat {
            let mut registry = Registry::default();
            let status = checker(&state.fleet);
            registry.register(
                "node_svc_checker_check_status",
                "0: ok, 1: failed, 127: unknown",
                status,
            );
            // The output must have only one end marker.
            text.truncate(text.trim_end_matches("# EOF\n").len());
            encode(&mut text, &registry).unwrap_or_default();
        }
        text
    }
}

fn register(registry: &mut Registry, state: &MetricsState) {
    let fleet = &state.fleet;
    let states = Family::<NodeState, Gauge>::default();
    let checks = Family::<NodeCheck, Gauge>::default();
    for (node, shown) in &fleet.nodes {
        let state = shown.state.clone();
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
        let step = step.clone();
        let result = result.clone();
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

/// Returns the metric of the node service checker, which has one value per node. The worst result
/// wins, and a failed check is worse than a broken one.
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

    /// Returns the lines that have values, sorted because a metric family has no order.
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
        fleet.storm = true;
        fleet.needs_human = 3;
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
