//! Chooses among the backup sets of the cluster, and names those that a recovery can't choose by
//! itself: those that can't be read, and on a new controller those of any cluster.

use super::DisasterFacts;
use jiff::Timestamp;
use kopsrun_backup::{ClusterFingerprint, KnownCluster};
use kopsrun_cluster::etcd::wal::WalIdentity;
use kopsrun_facts::backup_catalog::ListedSet;
use kopsrun_state::{PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::hint::{OperatorHint, suggest_command, suggest_options};
use kopsrun_step_engine::{OperationError, groups};

impl<'a> DisasterFacts<'a> {
    /// Returns the sets of the cluster, the oldest first. On a new controller, the disks identify it.
    pub(super) fn list_sets(&self) -> PlanResult<Vec<&'a ListedSet>> {
        let identify = |(_, identity): &(_, WalIdentity)| ClusterFingerprint {
            etcd_cluster_id: format!("{:x}", identity.cluster),
            ..ClusterFingerprint::default()
        };
        let catalog = self.state.all_sets()?;
        Ok(match self.known {
            Some(_) => catalog.list_history(self.known, &[]),
            None => catalog.list_history(None, &self.data.iter().map(identify).collect::<Vec<_>>()),
        })
    }

    /// Returns the set that `choose` takes from those of which an intact copy can be had. Only a
    /// chosen set is read. Each damaged one gets a note.
    pub(super) fn choose_intact_set(
        &self,
        choose: impl Fn(&[&'a ListedSet]) -> Option<&'a ListedSet>,
        notes: &mut Vec<String>,
    ) -> PlanResult<Option<&'a ListedSet>> {
        let mut sets = self.list_sets()?;
        while let Some(set) = choose(&sets) {
            let Some(damage) = self.state.set_damage(&set.name)? else {
                return Ok(Some(set));
            };
            let note = format!("backup set {} has no intact copy: {damage}", set.name);
            if !notes.contains(&note) {
                notes.push(note);
            }
            sets.retain(|other| other.name != set.name);
        }
        Ok(None)
    }

    /// Returns a LOST note for each set or store that has, or may have, data beyond `revision`.
    pub(super) fn describe_newer_data(&self, revision: i64) -> PlanResult<Vec<String>> {
        let catalog = self.state.all_sets()?;
        Ok(catalog.describe_newer_data(&self.list_sets()?, revision))
    }

    /// Returns the refusal for a cluster of which no disk and no known set has data.
    pub(super) fn refuse_without_data(&self) -> PlanResult<OperationError> {
        let catalog = self.state.all_sets()?;
        let sets = match self.known {
            Some(_) => self.list_sets()?,
            None => catalog.list_later_sets(Timestamp::MIN),
        };

        let mut why = OperationError::new(
            "no voter has usable data, and no verified backup of the cluster is known",
        );
        if sets.is_empty() {
            return Ok(why.hints(catalog.advise_on_stores()).hints(advise_search()));
        }
        if self.known.is_none() {
            why = why.hint(
                "this controller has never seen the cluster, so you must choose its backup set",
            );
        }

        Ok(why
            .hints(suggest_sets(&sets, self.is_control_plane_empty()?))
            .hints(catalog.advise_on_stores())
            .hint(suggest_command("list all sets", "kopsrun backup list")))
    }

    /// Returns true unless a control-plane machine shows a trace of a cluster.
    fn is_control_plane_empty(&self) -> PlanResult<bool> {
        let (hosts, _) = self
            .state
            .split_reachable(groups::control_plane_hosts(self.site))?;
        let machines = hosts.iter();
        let machines = machines.map(|host| self.state.host(host).creation_state().attempt());
        let mut machines = collect_all(machines)?.into_iter().flatten();
        Ok(machines.all(|machine| machine.traces.is_empty()))
    }
}

/// Returns a command for the best set of each cluster. `is_empty` is true if the control-plane
/// machines are empty.
fn suggest_sets(sets: &[&ListedSet], is_empty: bool) -> Vec<OperatorHint> {
    let can_rebuild = |set: &ListedSet| is_empty && set.has_stacked_control_plane;
    let rank = |set: &ListedSet| {
        (
            can_rebuild(set),
            set.verification.is_some(),
            set.rank_data(),
        )
    };

    let mut ranked = sets.to_vec();
    ranked.sort_by_key(|set| std::cmp::Reverse(rank(set)));
    let mut best: Vec<&ListedSet> = Vec::new();
    for set in ranked {
        let cluster = KnownCluster::from(set.cluster.clone());
        let is_same = |other: &&ListedSet| cluster.matches_fingerprint(&other.cluster);
        if !best.iter().any(is_same) {
            best.push(set);
        }
    }

    let mut hints = Vec::new();
    let has_several = best.len() > 1;
    if has_several {
        let text = format!("the sets are from {} different clusters", best.len());
        hints.push(OperatorHint::from(text));
    }
    for set in best {
        let purpose = format!(
            "see the plan for the {} backup of {}",
            match set.verification {
                Some(_) => "verified",
                None => "unverified",
            },
            set.taken.strftime("%F %T UTC")
        );
        let purpose = if has_several {
            format!("cluster {}: {purpose}", set.cluster.describe_cluster())
        } else {
            purpose
        };
        let command = if can_rebuild(set) {
            suggest_command(purpose, "kopsrun rebuild")
        } else {
            suggest_command(purpose, "kopsrun restore etcd")
        };
        hints.push(command.value(&set.name).words("--plan"));
    }
    hints
}

fn advise_search() -> [OperatorHint; 3] {
    [
        suggest_options("if a store has a backup, add", "--store STORE"),
        suggest_options("if you have copied a set, add", "--backups-dir DIR"),
        suggest_options("on a new controller, add the backup key", "--identity FILE"),
    ]
}
