//! The copies of the applications' data, and what is left of them without a node. This file only
//! judges; `rules.yml` says how each system shows its copies.

mod machine_loss;
mod read;
mod rules;
#[cfg(test)]
mod tests;

pub use machine_loss::{DataLoss, DataPlacement};
pub use read::CopyReader;
pub use rules::DEFAULT_TIMEOUT;

use crate::volumes::LocalVolume;
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::wording::{count_of, list_some};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The end of a note on copies of which none is known to be current.
const MAY_LAG: &str = ", maybe without the latest writes";

/// One copy of a data set or, if the set is sharded, one of its members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataCopy {
    /// The node's name, or `None` for a Pending pod that is pinned to no node.
    pub node: Option<String>,
    pub is_healthy: bool,
    /// True if it may lack the latest writes, although it is healthy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_lag: bool,
    /// The PersistentVolumeClaims with the data, as `namespace/name`. Without any, the data are on
    /// the node's machine.
    pub claims: Vec<String>,
    /// What the member does, such as `broker`. Only a member with the same role can stand for it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub roles: BTreeSet<String>,
}

/// A volume, a database or a storage cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSet {
    /// The name of the rule, such as `Longhorn`.
    pub system: String,
    /// The name that people know, such as `shop/db`.
    pub name: String,
    /// True if each member has only a part of the data, so that another member can't stand for it.
    pub is_sharded: bool,
    /// The roles that work only while more than half of their members do.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub majorities: BTreeSet<String>,
    /// The limits of the rule, as a sentence for plans.
    pub note: Option<String>,
    /// The desired number of copies, or `None` if the object doesn't say it.
    pub wanted: Option<usize>,
    pub copies: Vec<DataCopy>,
    /// The system's own verdict.
    pub is_safe: bool,
    pub warnings: BTreeSet<String>,
    /// The system's own words. They are not recorded, because they may be any text of a tenant.
    #[serde(skip)]
    pub status: String,
    /// A text that changes whenever the system checks itself, if it does that only now and then.
    pub checked_at: Option<String>,
    /// The time in seconds for which a rebuild may stand still.
    pub timeout: u64,
}

/// The reason why a system could not be read. It is not recorded, because it may quote a login.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreadReason(#[serde(skip)] pub String);

/// All data sets of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplicationData {
    /// The sets, by their system and their object.
    pub sets: BTreeMap<String, DataSet>,
    /// The systems that are installed, but whose sets are unknown.
    pub unread: BTreeMap<String, UnreadReason>,
    /// The names of the systems and sets that the inventory excludes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub ignored: BTreeSet<String>,
    /// A sentence for each setting of the inventory that has no effect, and may be mistyped. They
    /// are not recorded, because they quote the inventory.
    #[serde(skip)]
    pub unused_settings: Vec<String>,
}

/// The machines of some nodes.
#[derive(Debug, Clone, Default)]
pub struct NodeDisks {
    pub nodes: BTreeSet<String>,
    /// The claims whose volumes are on these machines, as `namespace/name`.
    claims: BTreeSet<String>,
}

impl NodeDisks {
    /// `volumes` are those on the machines of `nodes`.
    pub fn new<'a>(
        nodes: impl IntoIterator<Item = &'a str>,
        volumes: impl IntoIterator<Item = &'a LocalVolume>,
    ) -> Self {
        let claims = volumes.into_iter().filter_map(LocalVolume::name_claim);
        Self {
            nodes: nodes.into_iter().map(str::to_owned).collect(),
            claims: claims.collect(),
        }
    }
}

/// What is left of a data set without some of its copies. The worse one is the smaller.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SetRemainder<'a> {
    /// The number of healthy copies. It is 0 if a role is missing, because the rest is of no use then.
    count: usize,
    missing_role: Option<MissingRole<'a>>,
}

/// A role that too few members are left for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MissingRole<'a> {
    NoMember(&'a str),
    NoMajority(&'a str),
}

impl fmt::Display for SetRemainder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.missing_role {
            Some(MissingRole::NoMember(role)) => write!(f, "no {role}"),
            Some(MissingRole::NoMajority(role)) => write!(f, "no majority of {role}s"),
            None => write!(f, "{}", self.count),
        }
    }
}

impl DataCopy {
    fn is_on(&self, node: &str) -> bool {
        self.node.as_deref() == Some(node)
    }

    fn is_stored_on(&self, disks: &NodeDisks) -> bool {
        if self.claims.is_empty() {
            return self.node.iter().any(|node| disks.nodes.contains(node));
        }
        self.claims.iter().any(|claim| disks.claims.contains(claim))
    }
}

impl DataSet {
    pub fn count_healthy(&self) -> usize {
        self.copies.iter().filter(|copy| copy.is_healthy).count()
    }

    pub fn is_on(&self, node: &str) -> bool {
        self.copies.iter().any(|copy| copy.is_on(node))
    }

    pub fn is_stored_on(&self, disks: &NodeDisks) -> bool {
        self.copies.iter().any(|copy| copy.is_stored_on(disks))
    }

    /// Returns what is left without the copies for which `is_gone` is true.
    fn find_remainder(&self, is_gone: impl Fn(&DataCopy) -> bool) -> SetRemainder<'_> {
        let mut gone_roles = BTreeSet::new();
        let mut healthy = Vec::new();
        for copy in &self.copies {
            if is_gone(copy) {
                gone_roles.extend(&copy.roles);
            } else if copy.is_healthy {
                healthy.push(copy);
            }
        }

        let missing_role = gone_roles.into_iter().filter_map(|role| {
            let members = self.copies.iter().filter(|copy| copy.roles.contains(role));
            let kept = healthy.iter().filter(|copy| copy.roles.contains(role));
            match kept.count() {
                0 => Some(MissingRole::NoMember(role)),
                kept if self.majorities.contains(role) && kept * 2 <= members.count() => {
                    Some(MissingRole::NoMajority(role))
                }
                _ => None,
            }
        });
        let missing_role = missing_role.min();
        SetRemainder {
            count: missing_role.map_or(healthy.len(), |_| 0),
            missing_role,
        }
    }

    fn find_running_beside(&self, node: &str) -> SetRemainder<'_> {
        self.find_remainder(|copy| copy.is_on(node))
    }

    fn find_survivors(&self, disks: &NodeDisks) -> SetRemainder<'_> {
        self.find_remainder(|copy| copy.is_stored_on(disks))
    }

    /// Returns true if data may be lost when copies go and only so many healthy ones stay. Any
    /// member of a sharded set that is not safe may have the last copy of a shard.
    fn may_be_lost(&self, survivors: usize) -> bool {
        survivors == 0 || self.is_sharded && !self.is_safe
    }

    /// Returns true if a healthy copy beside these disks is known to have the latest writes.
    fn has_current_copy_beside(&self, disks: &NodeDisks) -> bool {
        let mut others = self.copies.iter().filter(|copy| !copy.is_stored_on(disks));
        others.any(|copy| copy.is_healthy && !copy.may_lag)
    }

    /// Returns true if no copy beside these disks is known to have all data.
    fn needs_disks(&self, disks: &NodeDisks) -> bool {
        self.may_be_lost(self.find_survivors(disks).count) || !self.has_current_copy_beside(disks)
    }

    /// Returns true if any member may have the last copy of a shard, and the set doesn't show which.
    /// Nothing would tell when it has recovered from the outage of one more.
    pub fn has_unknown_shards(&self) -> bool {
        self.is_sharded && !self.is_safe && self.copies.len() > 1
    }

    /// Returns true if the set has all its copies, and its system sees no fault.
    pub fn is_complete(&self) -> bool {
        let wanted = self.wanted.unwrap_or(self.copies.len());
        self.is_safe && self.warnings.is_empty() && self.count_healthy() >= wanted
    }

    /// Returns true if the set is less safe than `before`. One that is new must be complete.
    pub fn is_worse_than(&self, before: Option<&Self>) -> bool {
        let Some(before) = before else {
            return !self.is_complete();
        };
        // The set may have been scaled down since.
        let needed = before
            .count_healthy()
            .min(self.wanted.unwrap_or(usize::MAX));
        self.count_healthy() < needed
            || before.is_safe && !self.is_safe
            || !self.warnings.is_subset(&before.warnings)
    }

    /// Returns a text such as `3 copies`, or `2 of 3 copies`.
    pub fn describe_count(&self) -> String {
        let healthy = self.count_healthy();
        let wanted = self.wanted.unwrap_or(self.copies.len()).max(healthy);
        let all = match (self.is_sharded, wanted) {
            (true, _) => count_of(wanted, "member"),
            (false, 1) => "1 copy".to_owned(),
            (false, _) => format!("{wanted} copies"),
        };
        if healthy == wanted {
            all
        } else {
            format!("{healthy} of {all}")
        }
    }

    /// Returns a text such as `shop/db has 2 of 3 copies (attached and degraded, 40% rebuilt)`.
    pub fn describe(&self) -> String {
        let mut details: Vec<&str> = self.warnings.iter().map(String::as_str).collect();
        if !self.status.is_empty() && !self.warnings.contains(&self.status) {
            details.push(&self.status);
        }

        let text = format!("{} has {}", self.name, self.describe_count());
        if details.is_empty() {
            return text;
        }
        format!("{text} ({})", list_some(details))
    }

    /// Returns the fewest copies that work while one of these nodes is down, and the words for that
    /// case. Returns `None` if none of the nodes has a copy.
    fn find_worst_outage(&self, nodes: &BTreeSet<&str>) -> Option<(SetRemainder<'_>, String)> {
        let own = self.copies.iter().filter_map(|copy| copy.node.as_deref());
        let own: BTreeSet<&str> = own.filter(|node| nodes.contains(node)).collect();
        let left = own
            .iter()
            .map(|node| self.find_running_beside(node))
            .min()?;

        let is_worst = |node: &&str| self.find_running_beside(node) == left;
        let worst: Vec<&str> = own.into_iter().filter(is_worst).collect();
        let which = match worst.as_slice() {
            [node] => node,
            _ => "one of its nodes",
        };
        Some((left, format!("while {which} is down")))
    }
}

impl ApplicationData {
    pub fn is_empty(&self) -> bool {
        self.sets.is_empty() && self.unread.is_empty()
    }

    /// Returns the plan's notes for nodes that are down one at a time, and keep their disks.
    pub fn describe_outages(&self, nodes: &[&str]) -> Vec<String> {
        let nodes: BTreeSet<&str> = nodes.iter().copied().collect();
        self.describe_sets(|set| {
            let (left, case) = set.find_worst_outage(&nodes)?;
            let impact = (left.count == 0).then_some(PlanImpact::Downtime);
            Some((impact, format!("{left} {case}")))
        })
    }

    /// Returns the plan's notes for a node whose disks leave the cluster.
    pub fn describe_removal(&self, disks: &NodeDisks) -> Vec<String> {
        self.describe_sets(|set| {
            if !set.is_stored_on(disks) {
                return None;
            }
            let left = set.find_survivors(disks);
            let impact = set.needs_disks(disks).then_some(PlanImpact::Lost);
            let mut fate = format!("{left} without {}", list_some(&disks.nodes));
            if left.count > 0 && !set.has_current_copy_beside(disks) {
                fate.push_str(MAY_LAG);
            }
            Some((impact, fate))
        })
    }

    /// Returns one note for all sets with the same fate. `find_fate` gives the impact and the end
    /// of a set's note, or `None` if the plan doesn't touch the set.
    fn describe_sets(
        &self,
        find_fate: impl Fn(&DataSet) -> Option<(Option<PlanImpact>, String)>,
    ) -> Vec<String> {
        let mut alike = BTreeMap::<_, Vec<&str>>::new();
        let mut unhealthy = Vec::new();
        let mut awaited = Vec::new();
        let mut limits = BTreeSet::new();
        for set in self.sets.values() {
            let Some((impact, fate)) = find_fate(set) else {
                continue;
            };
            let fate = format!("{}, {fate}", set.describe_count());
            alike.entry((impact, fate)).or_default().push(&set.name);
            limits.extend(set.note.clone());
            if set.has_unknown_shards() {
                awaited.push(set.describe());
            } else if !set.is_complete() {
                unhealthy.push(set.describe());
            }
        }

        let mut notes = Vec::new();
        for ((impact, fate), names) in alike.into_iter().rev() {
            let note = format!("{}: {fate}", list_some(names));
            notes.push(match impact {
                Some(impact) => impact.describe(note),
                None => note,
            });
        }
        if !unhealthy.is_empty() {
            notes.push(format!(
                "unhealthy already, and waited for only if an earlier try has caused it: {}",
                list_some(unhealthy)
            ));
        }
        if !awaited.is_empty() {
            notes.push(format!(
                "no node with a healthy member goes down before this is safe again: {}",
                list_some(awaited)
            ));
        }
        notes.extend(limits);
        notes.extend(self.unread.keys().map(|one| self.describe_unread(one)));
        notes
    }

    pub fn describe_unread(&self, system: &str) -> String {
        let text = format!("the copies that {system} keeps are unknown");
        match self.unread.get(system) {
            Some(why) if !why.0.is_empty() => format!("{text}: {}", why.0),
            _ => text,
        }
    }

    /// Returns the names of the sets that have a copy on these disks, and no healthy, current one elsewhere.
    pub fn list_last_copies(&self, disks: &NodeDisks) -> Vec<&str> {
        let stored = self.sets.values().filter(|set| set.is_stored_on(disks));
        let last = stored.filter(|set| set.needs_disks(disks));
        last.map(|set| set.name.as_str()).collect()
    }

    /// Returns a text such as `shop/db has no majority of monitors` for each set that would lack
    /// one without these disks.
    pub fn list_lost_majorities(&self, disks: &NodeDisks) -> Vec<String> {
        let describe = |set: &DataSet| {
            let left = set.find_survivors(disks);
            matches!(left.missing_role, Some(MissingRole::NoMajority(_)))
                .then(|| format!("{} has {left}", set.name))
        };
        self.sets.values().filter_map(describe).collect()
    }

    /// Returns the set that has a copy in this claim and a whole, healthy one beside these disks.
    pub fn find_spare_copy(&self, claim: &str, disks: &NodeDisks) -> Option<&DataSet> {
        let has_claim = |copy: &DataCopy| copy.claims.iter().any(|own| own == claim);
        self.sets.values().find(|set| {
            !set.is_sharded && set.copies.iter().any(has_claim) && !set.needs_disks(disks)
        })
    }

    /// Returns the sets that lack copies, and that can only be rebuilt from this node.
    pub fn list_rebuilt_from(&self, node: &str) -> Vec<&DataSet> {
        let needs_node = |set: &&DataSet| {
            // A copy that has failed is no source, so its node may be repaired.
            let left = set.find_remainder(|copy| copy.is_healthy && copy.is_on(node));
            let healthy = set.count_healthy();
            healthy > 0 && set.wanted > Some(healthy) && left.count == 0
        };
        self.sets.values().filter(needs_node).collect()
    }

    /// Returns those of the `waiting` nodes that share no set with a `running` node or with each
    /// other. Earlier ones go first. While a system is unknown, any two nodes may share a set.
    pub fn keep_apart<'a>(&self, waiting: &[&'a str], running: &[&str]) -> Vec<&'a str> {
        let mut by_node = BTreeMap::<&str, BTreeSet<&String>>::new();
        for (key, set) in &self.sets {
            for node in set.copies.iter().filter_map(|copy| copy.node.as_deref()) {
                by_node.entry(node).or_default().insert(key);
            }
        }
        let list_sets = |node: &str| -> BTreeSet<&String> {
            let own = by_node.get(node).into_iter().flatten().copied();
            own.chain(self.unread.keys()).collect()
        };

        let mut taken: BTreeSet<_> = running.iter().flat_map(|node| list_sets(node)).collect();
        let mut chosen = Vec::new();
        for node in waiting {
            let sets = list_sets(node);
            if taken.is_disjoint(&sets) {
                taken.extend(sets);
                chosen.push(*node);
            }
        }
        chosen
    }

    /// Raises this baseline to the `earlier` one of an interrupted run, so that the copies which
    /// that run has cost are still waited for.
    pub fn keep_better(&mut self, earlier: Self) {
        for (key, then) in earlier.sets {
            let is_worse = match self.sets.get(&key) {
                Some(now) => now.is_worse_than(Some(&then)),
                None => self.unread.contains_key(&then.system),
            };
            if is_worse {
                self.sets.insert(key, then);
            }
        }
        self.unread
            .retain(|system, _| earlier.unread.contains_key(system));
    }
}
