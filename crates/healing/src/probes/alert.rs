//! The check `alert`, which fails while Alertmanager reports an alert for the node.

use super::{WatchedNode, names};
use crate::notify::FiringAlerts;
use crate::policy::CheckResult;
use jiff::Timestamp;

pub(super) fn evaluate_alert(
    alerts: &FiringAlerts,
    watched: &WatchedNode,
    alert: &str,
) -> (CheckResult, Option<Timestamp>) {
    let mut names = names(watched).into_iter();
    match names.find_map(|name| alerts.alert_for_node(name, alert)) {
        Some(firing) => (
            CheckResult::Bad(format!("{alert} is firing")),
            Some(firing.since),
        ),
        None => (CheckResult::Fine, None),
    }
}
