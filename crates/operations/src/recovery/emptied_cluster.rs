//! Plans a recovery after etcd has lost its data, and has started again empty.

use super::without_quorum::{choose_newest_data, choose_verified_data};
use super::{DisasterFacts, RecoveryAction, RecoveryPlan, describe_source};
use crate::restore_etcd::emptied_member::{find_emptied_revision, is_emptied_disk};
use crate::restore_etcd::facts::RestoreIntent;
use kopsrun_facts::backup_catalog::ListedSet;
use kopsrun_facts::cluster_identity::has_lost_kube_system;
use kopsrun_facts::etcd::detect_quorum::AnsweringMajority;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_state::{PlanOutcome, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};

impl DisasterFacts<'_> {
    /// Returns the host of the emptied member. Returns `None` if the running etcd is no such member,
    /// or if another reachable host has etcd data.
    pub(super) fn find_emptied_host(
        &self,
        quorum: Option<&AnsweringMajority>,
    ) -> PlanResult<Option<&str>> {
        let [(own, identity)] = self.data.as_slice() else {
            return Ok(None);
        };
        if quorum.is_none_or(|quorum| quorum.cluster_id != identity.cluster)
            || find_emptied_revision(self.site, quorum, self.state)?.is_none()
        {
            return Ok(None);
        }

        for host in self.hosts {
            let member = self.state.host(host).member_host(self.site.etcd_cluster)?;
            if member.and_then(|member| member.data) == Some(DataDirState::Unreadable) {
                return Ok(None);
            }
        }
        Ok(Some(own.name.as_str()))
    }

    /// Refuses an etcd that has lost the known data, as a backup does. It may have several members,
    /// and its revision may have passed the known one.
    pub(super) fn check_kube_system(&self) -> PlanResult<()> {
        let Some(known) = self.known else {
            return Ok(());
        };
        let sign = if known.fingerprint.kube_system_uid.is_some()
            && let Ok(uid) = self.state.kube_system_uid().attempt()?
            && has_lost_kube_system(known, &self.state.disk_fingerprints(self.site)?, uid)
        {
            "the namespace kube-system is missing or has another UID"
        } else if self.state.has_other_data(known).attempt()? == Ok(true) {
            "its history is not the one that the last backup saw"
        } else {
            return Ok(());
        };

        let why = format!("the running etcd has lost the cluster's data: {sign}");
        Err(OperationError::new(why)
            .hint("stop each running member and move its data directory aside, then run this command again")
            .hint(advise_keeping())
            .into())
    }

    /// Returns the restore of the newest verified set over the emptied member on `host`.
    pub(super) fn choose_set_for_emptied(
        &self,
        host: &str,
        notes: &mut Vec<String>,
    ) -> PlanResult<RecoveryAction> {
        let finding = format!("etcd on {host} has lost the cluster's data, and has started empty");
        let Some(set) = self.choose_intact_set(|sets| self.choose_before_loss(sets), notes)? else {
            return Err(self.refuse_without_set(&finding)?.into());
        };
        let purpose = "or see what the backup would lose";
        let restore = suggest_command(purpose, "kopsrun restore etcd").value(&set.name);
        self.check_old_data(set.revision, &[restore.words("--rollback --plan")], notes)?;

        notes.push(finding);
        notes.push(describe_source(set));
        notes.extend(self.describe_newer_data(set.revision)?);
        let newest = choose_newest_data(&self.list_sets()?);
        if let Some(newest) = newest.filter(|newest| newest.verification.is_none()) {
            let name = &newest.name;
            notes.push(format!(
                "backup set {name} is newer, but not verified; to use it: kopsrun restore etcd {name} --rollback --skip-check=verification"
            ));
        }
        Ok(RecoveryAction::RestoreOverEmptied(set.name.clone()))
    }

    /// Returns the verified set with the newest data, but none that may be of the emptied member.
    fn choose_before_loss<'s>(&self, sets: &[&'s ListedSet]) -> Option<&'s ListedSet> {
        let mut sets = sets.to_vec();
        sets.retain(|set| {
            !set.is_unchecked
                || set.cluster.kube_system_uid.is_some()
                || self.known.is_none_or(|known| set.taken <= known.at)
        });
        choose_verified_data(&sets)
    }

    /// Adds a problem for each store that can't be listed, if nothing else shows what the cluster had.
    pub(super) fn check_unread_stores(&self, plan: &mut RecoveryPlan) -> PlanResult<()> {
        if self.known.is_some_and(|known| !known.is_unchecked) || self.site.stores.is_empty() {
            return Ok(());
        }
        for why in &self.state.all_sets()?.store_failures {
            plan.problems.push(OperatorHint::from(format!(
                "whether etcd has lost data is unknown, because a store can't be listed: {}",
                why.message
            )));
        }
        Ok(())
    }

    /// Returns the refusal for a controller without a verified set. It suggests no drill, because
    /// that would take the set for one of another cluster.
    fn refuse_without_set(&self, finding: &str) -> PlanResult<OperationError> {
        let mut why = OperationError::new(format!(
            "{finding}, but no verified backup of the cluster is known"
        ))
        .hints(self.state.all_sets()?.advise_on_stores());
        if let Some(set) = choose_newest_data(&self.list_sets()?) {
            let purpose = "see the plan for the newest backup set";
            let restore = suggest_command(purpose, "kopsrun restore etcd").value(&set.name);
            why = why.hint(restore.words("--rollback --skip-check=verification --plan"));
        }

        Ok(why
            .hint(suggest_command("list all sets", "kopsrun backup list"))
            .hint(advise_keeping()))
    }

    /// Returns true if this restore replaces an emptied member, whose data is still on the disk.
    /// That data must not be started again as if it were the cluster's.
    pub(super) fn has_emptied_data(&self, intent: &RestoreIntent) -> PlanResult<bool> {
        let Some((known, _)) = self.known.zip(intent.emptied_revision) else {
            return Ok(false);
        };
        let [(host, _)] = self.data.as_slice() else {
            return Ok(false);
        };

        let stored = self.state.host(&host.name).stored_database(host)?;
        let revision = stored.as_ref().map_or(0, |stored| stored.revision);
        Ok(is_emptied_disk(intent, known, revision))
    }
}

fn advise_keeping() -> OperatorHint {
    let purpose = "only if you want to keep the running cluster instead of the old one";
    suggest_command(purpose, "kopsrun backup create").words("--skip-check=cluster-identity")
}
