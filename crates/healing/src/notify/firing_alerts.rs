//! Alerts received from Alertmanager, which the check `alert` uses to detect unhealthy nodes.

use jiff::Timestamp;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Labels that name a node, in order of preference. `instance` usually includes a port.
const NAMES: [&str; 2] = ["node", "instance"];
/// Maximum number of stored alerts, which is more than any cluster should produce.
const MAX_ALERTS: usize = 10_000;

type AlertLabels = BTreeMap<String, String>;

/// An alert that is currently firing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FiringAlert {
    /// The value of the label `alertname`.
    pub name: String,
    /// The name or address of the node, taken from the labels.
    pub node: String,
    pub labels: AlertLabels,
    pub since: Timestamp,
}

/// All alerts that Alertmanager has reported as firing. Clones share them.
#[derive(Debug, Clone)]
pub struct FiringAlerts {
    known: Arc<Mutex<BTreeMap<AlertLabels, (FiringAlert, Instant)>>>,
    lasts: Duration,
}

/// The body of a webhook request from Alertmanager.
#[derive(Deserialize)]
pub(super) struct AlertmanagerMessage {
    version: String,
    alerts: Vec<SentAlert>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SentAlert {
    status: String,
    labels: AlertLabels,
    starts_at: Timestamp,
}

/// The reason for rejecting a message from Alertmanager.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AlertRejection {
    Version,
    TooMany,
}

impl FiringAlerts {
    /// Creates an empty set. An alert that isn't repeated within `lasts` counts as resolved, so
    /// `lasts` must be longer than the `repeat_interval` of Alertmanager's route to this daemon.
    pub fn new(lasts: Duration) -> Self {
        Self {
            known: Arc::default(),
            lasts,
        }
    }

    /// Returns all firing alerts, sorted by node and name. Alerts that name no node aren't kept.
    pub fn firing_alerts(&self) -> Vec<FiringAlert> {
        let mut all: Vec<FiringAlert> = self
            .lock_current()
            .values()
            .map(|(firing, _)| firing.clone())
            .collect();
        all.sort_by(|a, b| (&a.node, &a.name).cmp(&(&b.node, &b.name)));
        all
    }

    /// Returns the firing alert `name` for `node`, if any. If there are several, such as one per
    /// disk, returns the oldest.
    pub fn alert_for_node(&self, node: &str, name: &str) -> Option<FiringAlert> {
        let known = self.lock_current();
        let all = known.values().map(|(firing, _)| firing);
        let matching = all.filter(|firing| firing.node == node && firing.name == name);
        matching.min_by_key(|firing| firing.since).cloned()
    }

    /// Stores the firing alerts of a message and removes the resolved ones.
    pub(super) fn take(&self, message: AlertmanagerMessage) -> Result<(), AlertRejection> {
        if message.version != "4" {
            return Err(AlertRejection::Version);
        }

        let mut known = self.lock_current();
        for alert in message.alerts {
            if alert.status != "firing" {
                known.remove(&alert.labels);
                continue;
            }

            let name = alert.labels.get("alertname").cloned().unwrap_or_default();
            let Some(node) = node(&alert.labels) else {
                continue;
            };
            if known.len() >= MAX_ALERTS && !known.contains_key(&alert.labels) {
                return Err(AlertRejection::TooMany);
            }

            let firing = FiringAlert {
                name,
                node,
                labels: alert.labels.clone(),
                since: alert.starts_at,
            };
            known.insert(alert.labels, (firing, Instant::now()));
        }
        Ok(())
    }

    /// Locks the alerts and drops those that were not repeated in time.
    fn lock_current(&self) -> MutexGuard<'_, BTreeMap<AlertLabels, (FiringAlert, Instant)>> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, (_, sent_at)| sent_at.elapsed() < self.lasts);
        known
    }
}

/// Returns the name or address of the node in the labels, without a port.
fn node(labels: &AlertLabels) -> Option<String> {
    let name = NAMES
        .iter()
        .find_map(|name| labels.get(*name).filter(|value| !value.is_empty()))?;
    let without_port = match name.rsplit_once(':') {
        Some((host, port))
            if port.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']')) =>
        {
            host
        }
        _ => name,
    };
    Some(without_port.trim_matches(['[', ']']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(alerts: &[(&str, &str, &str)]) -> AlertmanagerMessage {
        let sent = |(status, name, disk): &(&str, &str, &str)| {
            format!(
                r#"{{"status":"{status}","labels":{{"alertname":"{name}","node":"node1","disk":"{disk}"}},
                "startsAt":"2026-12-18T10:00:00.5Z","endsAt":"0001-01-01T00:00:00Z"}}"#
            )
        };
        let alerts: Vec<String> = alerts.iter().map(sent).collect();
        let text = format!(r#"{{"version":"4","alerts":[{}]}}"#, alerts.join(","));
        serde_json::from_str(&text).expect("as Alertmanager writes it")
    }

    #[test]
    fn an_alert_is_over_when_all_of_its_kind_are() {
        let alerts = FiringAlerts::new(Duration::from_secs(60));
        let both = [("firing", "DiskFails", "a"), ("firing", "DiskFails", "b")];
        alerts.take(message(&both)).expect("taken");
        assert_eq!(alerts.firing_alerts().len(), 2);
        alerts
            .take(message(&[("resolved", "DiskFails", "a")]))
            .expect("taken");
        let left = alerts
            .alert_for_node("node1", "DiskFails")
            .expect("the other disk");
        assert_eq!(left.labels["disk"], "b");
        assert_eq!(alerts.alert_for_node("node2", "DiskFails"), None);
        alerts
            .take(message(&[("resolved", "DiskFails", "b")]))
            .expect("taken");
        assert_eq!(alerts.alert_for_node("node1", "DiskFails"), None);
    }

    #[test]
    fn an_alert_that_is_not_repeated_dies() {
        let alerts = FiringAlerts::new(Duration::from_millis(50));
        alerts
            .take(message(&[("firing", "DiskFails", "a")]))
            .expect("taken");
        assert_eq!(alerts.firing_alerts().len(), 1);
        std::thread::sleep(Duration::from_millis(60));
        assert_eq!(alerts.firing_alerts(), []);
    }

    #[test]
    fn nodes_are_found_by_name_or_address() {
        let find_node = |pairs: &[(&str, &str)]| {
            let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
            node(&pairs.iter().map(own).collect())
        };
        assert_eq!(
            find_node(&[("instance", "10.0.0.1:9100"), ("node", "a")]).as_deref(),
            Some("a")
        );
        assert_eq!(
            find_node(&[("instance", "10.0.0.1:9100")]).as_deref(),
            Some("10.0.0.1")
        );
        assert_eq!(
            find_node(&[("instance", "[fd00::1]:9100")]).as_deref(),
            Some("fd00::1")
        );
        assert_eq!(
            find_node(&[("instance", "fd00::1")]).as_deref(),
            Some("fd00::1")
        );
        assert_eq!(find_node(&[("job", "x")]), None);
    }
}
