//! Says what the loss of machines would do to the applications' data, for any number of cases.

use super::{ApplicationData, DataCopy, DataSet};
use crate::volumes::LocalVolume;
use std::collections::{BTreeMap, BTreeSet};

/// The data sets and the volumes on the machine of each node.
pub struct DataPlacement<'a> {
    data: &'a ApplicationData,
    /// The keys of the data sets, by the name of the node.
    sets: BTreeMap<String, BTreeSet<&'a String>>,
    /// The names of the volumes that are no whole copy of a data set, by the name of the node.
    single_volumes: BTreeMap<String, Vec<String>>,
    /// The node of each claim whose volume is on a machine.
    claim_nodes: BTreeMap<String, String>,
}

/// The effects of losing some machines.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DataLoss {
    /// The names of the data sets and volumes that have no known copy elsewhere.
    pub lost: BTreeSet<String>,
    /// A text such as `shop/db keeps 2 of 3` for each other set that loses a copy.
    pub reduced: Vec<String>,
}

impl<'a> DataPlacement<'a> {
    /// `volumes` is the result of [`group_local`](crate::volumes::ClaimedVolumes::group_local).
    pub fn new(data: &'a ApplicationData, volumes: BTreeMap<String, Vec<LocalVolume>>) -> Self {
        let whole_sets = data.sets.values().filter(|set| !set.is_sharded);
        let copies = whole_sets.flat_map(|set| &set.copies);
        let copied: BTreeSet<&String> = copies.flat_map(|copy| &copy.claims).collect();

        let mut placement = Self {
            data,
            sets: BTreeMap::new(),
            single_volumes: BTreeMap::new(),
            claim_nodes: BTreeMap::new(),
        };
        for (node, volumes) in volumes {
            for volume in volumes {
                let claim = volume.name_claim();
                let claimed = claim.iter().map(|claim| (claim.clone(), node.clone()));
                placement.claim_nodes.extend(claimed);
                if !claim.as_ref().is_some_and(|claim| copied.contains(claim)) {
                    let single = placement.single_volumes.entry(node.clone()).or_default();
                    // A tenant chooses a hostPath, which may be very long or have line breaks.
                    let name = claim.unwrap_or(volume.name);
                    single.push(format!("{:.100}", name.escape_debug().to_string()));
                }
            }
        }

        let mut sets = BTreeMap::<String, BTreeSet<&String>>::new();
        for (key, set) in &data.sets {
            for node in set
                .copies
                .iter()
                .flat_map(|copy| placement.list_machines(copy))
            {
                sets.entry(node.to_owned()).or_default().insert(key);
            }
        }
        Self { sets, ..placement }
    }

    /// Returns the nodes whose machines store the copy. A network volume is on none.
    fn list_machines<'s>(&'s self, copy: &'s DataCopy) -> Vec<&'s str> {
        if copy.claims.is_empty() {
            return copy.node.as_deref().into_iter().collect();
        }
        let nodes = copy
            .claims
            .iter()
            .filter_map(|claim| self.claim_nodes.get(claim));
        nodes.map(String::as_str).collect()
    }

    fn count_survivors(&self, set: &DataSet, nodes: &BTreeSet<&str>) -> usize {
        let is_lost = |copy: &DataCopy| {
            self.list_machines(copy)
                .iter()
                .any(|one| nodes.contains(one))
        };
        let copies = set.copies.iter();
        copies
            .filter(|copy| copy.is_healthy && !is_lost(copy))
            .count()
    }

    /// Returns what happens if the machines of all these nodes are lost at once.
    pub fn predict_loss(&self, nodes: &BTreeSet<&str>) -> DataLoss {
        let volumes = nodes
            .iter()
            .filter_map(|node| self.single_volumes.get(*node));
        let mut loss = DataLoss {
            lost: volumes.flatten().cloned().collect(),
            reduced: Vec::new(),
        };

        let keys = nodes.iter().filter_map(|node| self.sets.get(*node));
        let keys: BTreeSet<&String> = keys.flatten().copied().collect();
        for set in keys.into_iter().map(|key| &self.data.sets[key]) {
            let left = self.count_survivors(set, nodes);
            if set.may_be_lost(left) {
                loss.lost.insert(set.name.clone());
                continue;
            }
            let all = set.wanted.unwrap_or(set.copies.len()).max(left);
            let unit = if set.is_sharded { " members" } else { "" };
            loss.reduced
                .push(format!("{} keeps {left} of {all}{unit}", set.name));
        }
        loss
    }
}
