//! Limits how many nodes may be out of service at once, and groups nodes into waves. Pure.
//!
//! The pods on these nodes are protected by their own PodDisruptionBudgets, which evictions
//! respect.

use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::wording::list_some;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::str::FromStr;

/// A number of nodes (`3`) or a percentage of all nodes (`10%`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BudgetShare {
    Nodes(usize),
    Percent(usize),
}

impl FromStr for BudgetShare {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (digits, percent) = match text.strip_suffix('%') {
            Some(digits) => (digits, true),
            None => (text, false),
        };
        match (digits.parse(), percent) {
            (Ok(share @ 1..=100), true) => Ok(Self::Percent(share)),
            (Ok(count @ 1..), false) => Ok(Self::Nodes(count)),
            _ => Err("expected a number of nodes (3) or a percentage (10%), at least 1".to_owned()),
        }
    }
}

impl BudgetShare {
    /// Returns the share as a number of nodes. It is at least 1, so that the work can finish.
    pub fn count_out_of(self, nodes: usize) -> usize {
        match self {
            Self::Nodes(count) => count,
            Self::Percent(share) => (nodes * share / 100).max(1),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisruptionLimit {
    pub total: BudgetShare,
    /// The limit for each zone. Nodes without a zone label count as one zone.
    pub zone: Option<usize>,
}

impl Default for DisruptionLimit {
    fn default() -> Self {
        Self {
            total: BudgetShare::Nodes(1),
            zone: None,
        }
    }
}

/// The state of a node that matters for the disruption limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BudgetNode {
    pub name: String,
    pub zone: String,
    /// True if the node is in service now.
    pub serves: bool,
    /// True if the node still has to be worked on.
    pub waits: bool,
}

/// Returns a sentence that explains why no further node may go out of service.
pub fn describe_exhausted(nodes: &[BudgetNode]) -> String {
    let out = nodes.iter().filter(|node| !node.serves);
    format!(
        "the limit of unavailable nodes is reached; already unavailable: {}",
        list_some(out.map(|node| &node.name))
    )
}

impl DisruptionLimit {
    /// Returns the nodes that may be worked on next, together. Those that are already out of
    /// service come first, because they cause no further disruption.
    ///
    /// An empty wave although nodes wait means that other unavailable nodes use up the limit.
    pub fn wave(&self, nodes: &[BudgetNode]) -> Vec<String> {
        let most = self.total.count_out_of(nodes.len());
        let mut out = nodes.iter().filter(|node| !node.serves).count();
        let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
        for node in nodes.iter().filter(|node| !node.serves) {
            *zones.entry(&node.zone).or_default() += 1;
        }

        let waiting = |serves| nodes.iter().filter(move |n| n.waits && n.serves == serves);
        let mut wave: Vec<String> = waiting(false).map(|n| n.name.clone()).take(most).collect();
        for node in waiting(true) {
            let out_in_zone = zones.entry(&node.zone).or_default();
            if out < most && self.zone.is_none_or(|most| *out_in_zone < most) {
                out += 1;
                *out_in_zone += 1;
                wave.push(node.name.clone());
            }
        }
        wave
    }

    /// Returns all waves until no node waits, assuming that a node is in service after its wave.
    pub fn waves(&self, mut nodes: Vec<BudgetNode>) -> Result<Vec<Vec<String>>, OperationError> {
        let mut waves = Vec::new();
        while nodes.iter().any(|node| node.waits) {
            let wave = self.wave(&nodes);
            if wave.is_empty() {
                return Err(OperationError::new(describe_exhausted(&nodes)).hint(
                    "repair or uncordon them first, or raise --max-unavailable or --max-per-zone",
                ));
            }
            for node in nodes.iter_mut().filter(|node| wave.contains(&node.name)) {
                node.serves = true;
                node.waits = false;
            }
            waves.push(wave);
        }
        Ok(waves)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(count: usize) -> Vec<BudgetNode> {
        let node = |i: usize| BudgetNode {
            name: format!("node{i}"),
            zone: ["a", "b", "c"][i % 3].to_owned(),
            serves: true,
            waits: true,
        };
        (0..count).map(node).collect()
    }

    fn budget(total: &str, zone: Option<usize>) -> DisruptionLimit {
        DisruptionLimit {
            total: total.parse().expect("a share"),
            zone,
        }
    }

    #[test]
    fn k0sctl_divides_percentages_to_nothing_and_takes_one_node_at_a_time() {
        let sizes = |share: &str| -> Vec<usize> {
            let waves = budget(share, None).waves(nodes(20)).expect("waves");
            waves.iter().map(Vec::len).collect()
        };
        assert_eq!(sizes("10%"), [2; 10]);
        assert_eq!(sizes("25%"), [5; 4]);
        assert_eq!(sizes("1%"), [1; 20]);
        assert_eq!(sizes("100%"), [20]);
        assert_eq!(sizes("7"), [7, 7, 6]);
    }

    #[test]
    fn no_wave_takes_more_than_the_budget_leaves() {
        for (count, total, zone) in [(1, 1, 1), (7, 2, 1), (9, 5, 2), (12, 3, 3), (12, 12, 1)] {
            for down in 0..count {
                let mut all = nodes(count);
                all[down].serves = false;
                let budget = budget(&total.to_string(), Some(zone));
                let wave = budget.wave(&all);
                let out = |node: &&BudgetNode| !node.serves || wave.contains(&node.name);
                assert!(all.iter().filter(out).count() <= total);
                for name in ["a", "b", "c"] {
                    let here = all.iter().filter(|n| n.zone == name).filter(out).count();
                    assert!(here <= zone, "{here} in {name} of {count}, {total}, {zone}");
                }
                let waves = budget.waves(all).expect("it ends");
                assert_eq!(waves.concat().len(), count);
                assert_eq!(waves[0][0], format!("node{down}"), "it costs nothing");
            }
        }
    }

    #[test]
    fn nodes_that_are_out_for_good_stop_it() {
        let mut all = nodes(3);
        all[0].serves = false;
        all[0].waits = false;
        let why = budget("1", None).waves(all.clone()).expect_err("no budget");
        assert!(why.message.contains("node0"));
        assert!(budget("2", None).waves(all).is_ok());
    }

    #[test]
    fn shares_are_read() {
        for wrong in ["", "0", "0%", "101%", "-1", "x", "%"] {
            assert!(wrong.parse::<BudgetShare>().is_err(), "{wrong}");
        }
        assert_eq!("10%".parse(), Ok(BudgetShare::Percent(10)));
    }
}
