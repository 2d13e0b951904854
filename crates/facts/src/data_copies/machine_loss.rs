//! Says what the loss of machines would do to the applications' data, for any number of cases.

use super::{ApplicationData, MAY_LAG, NodeDisks};
use crate::volumes::LocalVolume;
use std::collections::{BTreeMap, BTreeSet};

/// The data sets and the volumes on the machine of each node.
pub struct DataPlacement<'a> {
    data: &'a ApplicationData,
    /// The volumes, by the name of the node.
    volumes: BTreeMap<String, Vec<LocalVolume>>,
    /// The keys of the data sets, by the nodes and the claims of their copies. Only the name of a
    /// claim has a slash.
    sets: BTreeMap<&'a String, BTreeSet<&'a String>>,
    /// The claims that hold a whole copy of a data set.
    copied_claims: BTreeSet<&'a String>,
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
        let mut sets = BTreeMap::<_, BTreeSet<_>>::new();
        let mut copied_claims = BTreeSet::new();
        for (key, set) in &data.sets {
            for copy in &set.copies {
                for place in copy.claims.iter().chain(&copy.node) {
                    sets.entry(place).or_default().insert(key);
                }
                if !set.is_sharded {
                    copied_claims.extend(&copy.claims);
                }
            }
        }
        Self {
            data,
            volumes,
            sets,
            copied_claims,
        }
    }

    /// Returns what happens if the machines of all these nodes are lost at once.
    pub fn predict_loss(&self, nodes: &BTreeSet<&str>) -> DataLoss {
        let volumes = nodes.iter().filter_map(|node| self.volumes.get(*node));
        let volumes: Vec<&LocalVolume> = volumes.flatten().collect();
        let mut loss = DataLoss::default();
        for volume in &volumes {
            let name = volume.name_claim().unwrap_or_else(|| volume.name.clone());
            if !self.copied_claims.contains(&name) {
                loss.lost.insert(name);
            }
        }

        let disks = NodeDisks::new(nodes.iter().copied(), volumes);
        let places = disks.nodes.iter().chain(&disks.claims);
        let keys = places.filter_map(|place| self.sets.get(place));
        let keys: BTreeSet<&String> = keys.flatten().copied().collect();
        let sets = keys.into_iter().map(|key| &self.data.sets[key]);
        for set in sets.filter(|set| set.is_stored_on(&disks)) {
            let left = set.find_survivors(&disks).count;
            if set.may_be_lost(left) {
                loss.lost.insert(set.name.clone());
                continue;
            }
            let all = set.wanted.unwrap_or(set.copies.len()).max(left);
            let unit = if set.is_sharded { " members" } else { "" };
            let mut text = format!("{} keeps {left} of {all}{unit}", set.name);
            if !set.has_current_copy_beside(&disks) {
                text.push_str(MAY_LAG);
            }
            loss.reduced.push(text);
        }
        loss
    }
}
