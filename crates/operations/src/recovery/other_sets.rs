//! Names the backup sets that a recovery can't choose by itself: those that can't be read, and on a
//! new controller those of any cluster.

use super::DisasterFacts;
use jiff::Timestamp;
use kopsrun_facts::backup_catalog::{ListedSet, SetCatalog};
use kopsrun_state::{PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::hint::{OperatorHint, suggest_command, suggest_options};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanImpact, groups};
use std::collections::{BTreeMap, BTreeSet};

impl DisasterFacts<'_> {
    /// Returns a LOST note for each source that may have newer data than the chosen one.
    pub(super) fn describe_unread_sources(&self) -> PlanResult<Vec<String>> {
        let catalog = self.state.all_sets()?;
        let stores = catalog.store_failures.iter();
        let mut notes: Vec<_> = stores
            .map(|why| {
                format!(
                    "newer data, if it is in a store that can't be listed: {}",
                    why.message
                )
            })
            .collect();

        let sets: BTreeSet<_> = catalog
            .damaged
            .iter()
            .chain(&catalog.unusable_in_stores)
            .collect();
        let usable = catalog.list_later_sets(Timestamp::MIN);
        let mut sets: Vec<_> = sets.into_iter().rev().collect();
        sets.retain(|name| usable.iter().all(|set| set.name != **name));
        if !sets.is_empty() {
            let names = list_some(sets);
            notes.push(format!(
                "newer data, if it is in a set that is damaged or not trusted: {names}"
            ));
        }
        Ok(notes
            .iter()
            .map(|note| PlanImpact::Lost.describe(note))
            .collect())
    }

    /// Returns the refusal for a cluster of which no disk and no known set has data.
    pub(super) fn refuse_without_data(&self) -> PlanResult<OperationError> {
        let catalog = self.state.all_sets()?;
        let sets = match self.known {
            Some(_) => catalog.list_sets_of(self.known),
            None => catalog.list_later_sets(Timestamp::MIN),
        };

        let mut why = OperationError::new(
            "no voter has usable data, and this controller has no verified backup of the cluster",
        );
        if sets.is_empty() {
            return Ok(why.hints(describe_stores(catalog)).hints(advise_search()));
        }
        if self.known.is_none() {
            why = why.hint(
                "this controller has never seen the cluster, so you must choose its backup set",
            );
        }

        Ok(why
            .hints(suggest_sets(&sets, self.is_control_plane_empty()?))
            .hints(describe_stores(catalog))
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
    let rank = |set: &ListedSet| (can_rebuild(set), set.verification.is_some(), set.taken);

    let mut best: BTreeMap<&String, &ListedSet> = BTreeMap::new();
    for &set in sets {
        let uid = set.cluster.kube_system_uid.as_ref();
        let chosen = best.entry(uid.unwrap_or(&set.cluster_id)).or_insert(set);
        if rank(set) > rank(chosen) {
            *chosen = set;
        }
    }

    let mut hints = Vec::new();
    if best.len() > 1 {
        let text = format!("the sets are from {} different clusters", best.len());
        hints.push(OperatorHint::from(text));
    }
    for set in best.into_values() {
        let purpose = format!(
            "see the plan for the {} backup of {}",
            match set.verification {
                Some(_) => "verified",
                None => "unverified",
            },
            set.taken.strftime("%F %T UTC")
        );
        let command = if can_rebuild(set) {
            suggest_command(purpose, "kopsrun rebuild")
        } else {
            suggest_command(purpose, "kopsrun restore etcd")
        };
        hints.push(command.value(&set.name).words("--plan"));
    }
    hints
}

/// Describes the stores that can't be listed, and the sets in stores that can't be used.
fn describe_stores(catalog: &SetCatalog) -> Vec<OperatorHint> {
    let failures = catalog.store_failures.iter();
    let mut hints: Vec<_> = failures
        .map(|why| OperatorHint::from(format!("a store can't be listed: {}", why.message)))
        .collect();
    hints.extend(catalog.describe_unusable_sets());
    hints
}

fn advise_search() -> [OperatorHint; 3] {
    [
        suggest_options("if a store has a backup, add", "--store STORE"),
        suggest_options("if you have copied a set, add", "--backups-dir DIR"),
        suggest_options("on a new controller, add the backup key", "--identity FILE"),
    ]
}
