//! The forecast of `doctor` as the pages show it: the result of a loss, and the copies of data.

use super::charts::StatusTone;
use kopsrun_facts::data_copies::{ApplicationData, DataSet};
use kopsrun_reports::doctor::{LossForecast, LossScope, RecoveryPath};
use minijinja::value::Serde;
use minijinja::{Value, context};
use serde::Serialize;

/// The data sets that a page lists. Those that lack a copy are first.
const MOST_DATA_SETS: usize = 12;

/// The result of a loss in a few words.
#[derive(Debug, Serialize)]
pub(super) struct LossSummary {
    pub(super) tone: StatusTone,
    text: &'static str,
}

pub(super) fn summarize_loss(loss: &LossForecast) -> LossSummary {
    let loses_data = loss.lost_data.as_ref().map(|lost| !lost.is_empty());
    let (tone, text) = match (&loss.recovery_path, loses_data) {
        (RecoveryPath::Missing(_), _) => (StatusTone::Warn, "no recovery path"),
        (_, Some(true)) => (StatusTone::Warn, "data is lost"),
        (RecoveryPath::Unknown, _) => (StatusTone::Unknown, "not checked"),
        (_, None) => (StatusTone::Unknown, "data unknown"),
        // Several nodes always come back by `recover`, also if the cluster works without them.
        (RecoveryPath::Recover, Some(false)) if matches!(loss.scope, LossScope::Zone(_)) => {
            (StatusTone::Good, "recoverable")
        }
        (RecoveryPath::Recover, Some(false)) => (StatusTone::Warn, "needs recover"),
        (RecoveryPath::ReplaceNode, Some(false)) => (StatusTone::Good, "replaceable"),
    };
    LossSummary { tone, text }
}

/// The reason for a missing recovery path may quote settings, so only an operator gets it.
pub(super) fn describe_loss(loss: &LossForecast, is_operator: bool) -> Value {
    let (path, obstacle) = match &loss.recovery_path {
        RecoveryPath::ReplaceNode => ("replace-node", None),
        RecoveryPath::Recover => ("recover", None),
        RecoveryPath::Missing(why) if is_operator => ("none", Some(why)),
        RecoveryPath::Missing(_) => ("none", None),
        RecoveryPath::Unknown => ("unknown", None),
    };
    context! {
        path => path,
        effects => Serde(&loss.effects),
        obstacle => obstacle.map(|why| why.message.as_str()),
        hints => Serde(obstacle.map(|why| &why.hints)),
        ..Value::from(Serde(summarize_loss(loss)))
    }
}

/// Describes all data sets, or those with a copy on `node`. It leaves out the words of their
/// systems, which may be any text of a tenant.
pub(super) fn describe_copies(data: &ApplicationData, node: Option<&str>) -> Value {
    let is_meant = |set: &&DataSet| node.is_none_or(|node| set.is_on(node));
    let mut sets: Vec<_> = data.sets.values().filter(is_meant).collect();
    sets.sort_by_key(|set| set.is_complete());

    let describe = |set: &&DataSet| {
        let copies = set.copies.iter();
        let copies: Vec<_> = copies.map(|copy| (&copy.node, copy.is_healthy)).collect();
        context! {
            name => set.name.as_str(),
            system => set.system.as_str(),
            count => set.describe_count(),
            is_complete => set.is_complete(),
            copies => Serde(copies),
        }
    };
    context! {
        sets => sets.iter().take(MOST_DATA_SETS).map(describe).collect::<Vec<_>>(),
        more => sets.len().saturating_sub(MOST_DATA_SETS),
        unread => Serde(data.unread.keys().collect::<Vec<_>>()),
    }
}
