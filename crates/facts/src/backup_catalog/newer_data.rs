//! Orders the sets by their data, and names what a restore of older data leaves behind. No I/O.
//!
//! Each restore raises the revision far above all earlier ones. So the revision orders data also
//! across restores, and the time doesn't: the members of a replaced cluster can come back.

use super::{ListedSet, SetCatalog};
use jiff::Timestamp;
use kopsrun_backup::{ClusterFingerprint, KnownCluster, find_stamp};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::wording::list_some;
use std::collections::BTreeSet;

impl ListedSet {
    /// Returns a key that is greatest for the set with the newest data. Among equal data, a
    /// verified set wins.
    pub fn rank_data(&self) -> (i64, bool, Timestamp) {
        (self.revision, self.verification.is_some(), self.taken)
    }

    fn describe_state(&self) -> &'static str {
        match (&self.verification, self.has_failed) {
            (Some(_), _) => "verified",
            (None, true) => "failed its drill",
            (None, false) => "not verified",
        }
    }
}

impl SetCatalog {
    /// Returns the sets of the cluster that is `known` or has one of the `prints`, the oldest first.
    /// They include those from before and after its restores, which have other etcd cluster IDs.
    pub fn list_history(
        &self,
        known: Option<&KnownCluster>,
        prints: &[ClusterFingerprint],
    ) -> Vec<&ListedSet> {
        let mut clusters: Vec<KnownCluster> = known.into_iter().cloned().collect();
        clusters.extend(prints.iter().cloned().map(KnownCluster::from));
        let is_of = |set: &ListedSet| {
            let mut clusters = clusters.iter();
            clusters.any(|cluster| cluster.matches_fingerprint(&set.cluster))
        };

        // A disk shows only an ID, but the sets with that ID show the UID, the CAs and the addresses.
        let mut own: Vec<_> = self.sets.iter().filter(|set| is_of(set)).collect();
        own.sort_by_key(|set| set.cluster.kube_system_uid.is_some());
        let own = own
            .last()
            .map(|set| KnownCluster::from(set.cluster.clone()));
        let uid = own
            .as_ref()
            .and_then(|own| own.fingerprint.kube_system_uid.as_ref());
        let is_related = |set: &ListedSet| {
            uid.is_some() && set.cluster.kube_system_uid.as_ref() == uid
                || own
                    .as_ref()
                    .is_some_and(|own| own.matches_fingerprint(&set.cluster))
        };
        // A cluster that is created again on the same machines has the old ID, but another UID.
        let known_uid = known.and_then(|known| known.fingerprint.kube_system_uid.as_ref());
        let is_other = |set: &ListedSet| {
            let uids = known_uid.zip(set.cluster.kube_system_uid.as_ref());
            uids.is_some_and(|(known, uid)| known != uid)
        };
        let sets = self.sets.iter();
        sets.filter(|set| is_of(set) || is_related(set) && !is_other(set))
            .collect()
    }

    /// Returns a LOST note for each source that has, or may have, data that is not in the data up to
    /// `revision`. `sets` are those of the cluster.
    pub fn describe_newer_data(&self, sets: &[&ListedSet], revision: i64) -> Vec<String> {
        let included = sets.iter().filter(|set| set.revision <= revision);
        let last = included.max_by_key(|set| (set.revision, set.taken));
        let mut notes = Vec::new();

        let mut newer = sets.to_vec();
        newer.retain(|set| {
            set.revision > revision || last.is_some_and(|last| set.taken > last.taken)
        });
        if let Some(newest) = newer.iter().max_by_key(|set| set.rank_data()) {
            let others = match newer.len() - 1 {
                0 => String::new(),
                count => format!(", and {count} more"),
            };
            notes.push(format!(
                "the later writes in backup set {} (revision {}, {}){others}",
                newest.name,
                newest.revision,
                newest.describe_state()
            ));
        }

        let unidentified = self.list_unidentified_sets(sets, revision);
        if !unidentified.is_empty() {
            let names = list_some(unidentified);
            notes.push(format!(
                "newer data, if it is in a snapshot of these machines with another etcd cluster ID: {names}"
            ));
        }

        for why in &self.store_failures {
            let why = &why.message;
            notes.push(format!(
                "newer data, if it is in a store that can't be listed: {why}"
            ));
        }

        let mut unusable = self.list_unusable_sets();
        unusable.retain(|name| last.is_none_or(|last| find_stamp(name) >= find_stamp(&last.name)));
        if !unusable.is_empty() {
            let names = list_some(unusable);
            notes.push(format!(
                "newer data, if it is in a set that is damaged or not trusted: {names}"
            ));
        }

        let notes = notes.iter();
        notes.map(|note| PlanImpact::Lost.describe(note)).collect()
    }

    /// Returns the names of the sets beyond `revision` that may belong with `sets`, the newest first.
    /// They have a member's address in common, but neither a UID nor a CA that could tell.
    fn list_unidentified_sets(&self, sets: &[&ListedSet], revision: i64) -> Vec<&String> {
        let own: BTreeSet<&String> = sets.iter().map(|set| &set.name).collect();
        let urls = sets.iter().flat_map(|set| &set.cluster.peer_urls);
        let urls: BTreeSet<&String> = urls.collect();
        let may_belong = |set: &&ListedSet| {
            let print = &set.cluster;
            set.revision > revision
                && !own.contains(&set.name)
                && print.kube_system_uid.is_none()
                && print.authorities.is_empty()
                && print.peer_urls.iter().any(|url| urls.contains(url))
        };
        let found = self.sets.iter().rev().filter(may_belong);
        found.map(|set| &set.name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_snapshot_that_has_only_an_unknown_id_is_named() {
        let take = |name: &str, host: &str, revision: i64| ListedSet {
            name: name.to_owned(),
            cluster: ClusterFingerprint {
                etcd_cluster_id: name.to_owned(),
                peer_urls: [format!("https://{host}:2380")].into(),
                ..ClusterFingerprint::default()
            },
            revision,
            ..ListedSet::default()
        };
        let catalog = SetCatalog {
            sets: vec![
                take("known", "node1", 5),
                take("restored", "node1", 900),
                take("elsewhere", "node9", 900),
            ],
            ..SetCatalog::default()
        };
        let sets = catalog.list_history(None, &[catalog.sets[0].cluster.clone()]);

        let notes = catalog.describe_newer_data(&sets, 5);

        assert!(
            matches!(&notes[..], [note] if note.ends_with("cluster ID: restored")),
            "{notes:?}"
        );
    }
}
