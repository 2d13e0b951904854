//! Plans a recovery while etcd has no quorum: decides if the members together, one survivor, or a
//! backup set has the best data.

use super::{DisasterFacts, RecoveryAction, describe_source};
use crate::change_address::find_only_server;
use crate::restore_etcd::newer_old_data::list_newer_old_data;
use kopsrun_cluster::ObservedMember;
use kopsrun_cluster::etcd::quorum::quorum;
use kopsrun_facts::backup_catalog::ListedSet;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_facts::etcd::stored_data::KnownMembers;
use kopsrun_state::{PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::hint::{OperatorHint, quote_value, suggest_command};
use kopsrun_step_engine::{OperationError, PlanImpact};
use std::path::Path;

/// Returns the set with the highest revision. Among equal ones, a verified set wins.
pub(super) fn choose_newest_data<'a>(sets: &[&'a ListedSet]) -> Option<&'a ListedSet> {
    let sets = sets.iter().copied();
    sets.max_by_key(|set| set.rank_data())
}

/// Refuses `set`, which has the newest data among the cluster's `sets`.
fn refuse_unverified(set: &ListedSet, sets: &[&ListedSet]) -> OperationError {
    let (state, purpose) = if set.has_failed {
        ("has failed its restore drill", "see why, and try again")
    } else {
        ("is not verified", "verify it, then run this command again")
    };
    let name = &set.name;
    let why = OperationError::new(format!(
        "backup set {name} has the newest data, but {state}"
    ));
    let drill = suggest_command(purpose, "kopsrun backup drill").value(name);

    let purpose = "if that fails, see what the newest verified set would lose";
    let older = choose_verified_data(sets).map(|older| {
        let restore = suggest_command(purpose, "kopsrun restore etcd");
        restore.value(&older.name).words("--plan")
    });
    why.hint(drill).hints(older)
}

/// Returns the verified set with the highest revision.
pub(super) fn choose_verified_data<'a>(sets: &[&'a ListedSet]) -> Option<&'a ListedSet> {
    let mut sets = sets.to_vec();
    sets.retain(|set| set.verification.is_some());
    choose_newest_data(&sets)
}

impl<'a> DisasterFacts<'a> {
    pub(super) fn without_quorum(
        &self,
        listed: &[ObservedMember],
        notes: &mut Vec<String>,
    ) -> PlanResult<RecoveryAction> {
        if let Some(set) = self.choose_rebuild(notes)? {
            return Ok(RecoveryAction::Rebuild(set));
        }

        let mut sound = Vec::new();
        for (host, identity) in &self.data {
            let name = &host.name;
            match self.state.host(name).stored_database(host)? {
                Ok(stored) => {
                    notes.push(format!(
                        "{name} has data up to revision {}",
                        stored.revision
                    ));
                    sound.push((stored, host, *identity));
                }
                Err(why) => notes.push(format!("the etcd data on {name} is damaged: {why}")),
            }
        }

        let all_sound = sound.len() == self.data.len();
        sound.sort_by_key(|(stored, ..)| (stored.revision, stored.applied));
        let newest = sound.last().map(|(stored, host, _)| (*host, *stored));
        let known = KnownMembers::new(self.site, listed, newest);
        sound.retain(|(.., identity)| !known.is_learner(identity.member));
        let best = sound.last();

        if let Some(set) = self.newer_backup(best.map(|(stored, ..)| stored.revision), notes)? {
            return Ok(RecoveryAction::Restore(set));
        }
        let Some((stored, host, _)) = best else {
            let why = self.refuse_without_data()?;
            self.check_old_data(0, &why.hints, notes)?;
            return Err(why.into());
        };

        let voters = known.voters();
        let with_data = known.count_voters(sound.iter().map(|(.., identity)| *identity));
        if with_data >= quorum(voters) && all_sound {
            let losses = self.describe_unseen_restore()?;
            let verdict = if losses.is_empty() {
                ": nothing is lost"
            } else {
                ""
            };
            notes.push(format!(
                "{with_data} of {voters} members have their data{verdict}"
            ));
            notes.extend(losses);
            return self.choose_start(host, voters);
        }

        let mut revision = stored.revision;
        let mut host = *host;
        if !all_sound {
            if self
                .data
                .windows(2)
                .any(|two| two[0].1.cluster != two[1].1.cluster)
            {
                return Err(
                    OperationError::new("the hosts have data of different etcd clusters")
                        .hint(suggest_command(
                            "choose the host whose data to keep",
                            "kopsrun recover --from NODE",
                        ))
                        .into(),
                );
            }
            // Compare the logs: an acknowledged write is in the log before it is in the database.
            let positions = sound.iter();
            let positions =
                positions.map(|(_, host, _)| self.state.host(&host.name).log_position(host));
            let mut furthest = None;
            for ((stored, other, _), position) in sound.iter().zip(collect_all(positions)?) {
                let position = Some(position);
                if position > furthest {
                    furthest = position;
                    host = other;
                    revision = stored.revision;
                }
            }
        }

        let keep = suggest_command("or use the older data", "kopsrun recover --from");
        self.check_old_data(revision, &[keep.value(&host.name).words("--plan")], notes)?;
        notes.push(format!(
            "best recovery source: the data on {}, up to revision {revision}",
            host.name
        ));
        notes.extend(self.describe_newer_data(revision)?);
        Ok(RecoveryAction::FromSurvivor(
            (!all_sound).then(|| host.name.clone()),
        ))
    }

    /// Returns the action that starts the `voters`, of which `member` has the newest data.
    fn choose_start(&self, member: &RestoreHost, voters: usize) -> PlanResult<RecoveryAction> {
        let host = self.state.host(&member.name);
        let is_alone = voters == 1 && find_only_server(self.site).is_some();
        Ok(
            if is_alone && host.lacks_listen_address(&member.settings)? {
                RecoveryAction::ChangeAddress(member.name.clone())
            } else {
                RecoveryAction::StartEtcd
            },
        )
    }

    /// Returns the backup set with the highest revision if that is above `on_disk`, the revision of
    /// the best disk. Refuses if it is not certain that this set has the best data, so that the
    /// operator decides.
    pub(super) fn newer_backup(
        &self,
        on_disk: Option<i64>,
        notes: &mut Vec<String>,
    ) -> PlanResult<Option<String>> {
        let choose = |sets: &[&'a ListedSet]| {
            choose_newest_data(sets).filter(|set| Some(set.revision) > on_disk)
        };
        let Some(set) = self.choose_intact_set(choose, notes)? else {
            return Ok(None);
        };
        let name = &set.name;
        let restore = suggest_command("or see what the backup would lose", "kopsrun restore etcd");
        self.check_old_data(set.revision, &[restore.value(name).words("--plan")], notes)?;

        // If no voter has data, do not suggest `--from`: it would only refer back to `recover`.
        let offer_disks = |why: OperationError| match on_disk {
            Some(_) => why.hint(suggest_command(
                "or keep the data on a disk",
                "kopsrun recover --from NODE --plan",
            )),
            None => why,
        };
        if set.verification.is_none() {
            let why = refuse_unverified(set, &self.list_sets()?);
            return Err(offer_disks(why).into());
        }

        for host in self.hosts {
            let member = self.state.host(host).member_host(self.site.etcd_cluster)?;
            let Some(member) = member else { continue };
            let why = match member.data {
                Some(DataDirState::Unreadable) if self.is_left_by_failed_join(&member)? => {
                    notes.push(format!("{host} has only an empty etcd database"));
                    continue;
                }
                Some(DataDirState::Unreadable) => "its write-ahead log can't be read",
                Some(DataDirState::Of(identity))
                    if format!("{:x}", identity.cluster) != set.cluster_id =>
                {
                    "it has a different cluster id"
                }
                _ => continue,
            };
            let why = OperationError::new(format!(
                "the data on {host} can't be compared with backup set {name}: {why}"
            ))
            .hint(
                suggest_command(
                    "see what restoring the backup would lose",
                    "kopsrun restore etcd",
                )
                .value(&name)
                .words("--plan"),
            );
            return Err(offer_disks(why).into());
        }

        notes.push(describe_source(set));
        notes.extend(self.describe_newer_data(set.revision)?);
        Ok(Some(name.clone()))
    }

    /// Returns a LOST note if the disks have the data of a restore that this controller has not seen
    /// serving. Another controller may have begun it, and a start finishes it.
    fn describe_unseen_restore(&self) -> PlanResult<Vec<String>> {
        let mut notes = Vec::new();
        for (host, identity) in &self.data {
            if self
                .known
                .is_some_and(|known| known.had_cluster_id(identity.cluster))
            {
                continue;
            }
            let name = &host.name;
            let old_data = self.state.host(name).old_etcd_data().attempt()?;
            if let Some((path, _)) = old_data.unwrap_or_default().iter().max() {
                notes.push(PlanImpact::Lost.describe(format!(
                    "the writes that a restore has undone: they are only in {path} on {name}"
                )));
            }
        }
        Ok(notes)
    }

    /// Refuses if a restore has moved data aside that is beyond `revision`. Only the operator knows
    /// if that data was given up, or if the restore never ended. `give_up` says how to go on without it.
    pub(super) fn check_old_data(
        &self,
        revision: i64,
        give_up: &[OperatorHint],
        notes: &mut Vec<String>,
    ) -> PlanResult<()> {
        let all = list_newer_old_data(self.hosts, revision, self.state)?;
        let Some(newest) = all.last().filter(|data| data.revision.is_ok()) else {
            notes.extend(all.iter().map(ToString::to_string));
            return Ok(());
        };

        let member = Path::new(newest.path).with_file_name("member");
        let why = OperationError::new(format!(
            "{newest}: a restore has moved it aside, and no disk or backup set is as new"
        ))
        .hint(format!(
            "to keep it, run this on {}, and then this command again: mv -T {} {}",
            newest.host,
            quote_value(newest.path),
            quote_value(&member.display())
        ))
        .hint("if `member` exists there again, stop etcd and move that directory away first")
        .hint("if etcd has a directory of its own for its log, move that back too: it has the same suffix");
        Err(why.hints(give_up.to_vec()).into())
    }

    /// Returns true if the member is known to have no log and a database that was never written to.
    /// etcd leaves that behind when it starts without data and finds no cluster to join.
    pub(super) fn is_left_by_failed_join(&self, member: &RestoreHost) -> PlanResult<bool> {
        let host = self.state.host(&member.name);
        if host.has_path(&member.service.wal_dir()).attempt()? != Ok(false) {
            return Ok(false);
        }

        let Ok(Ok(stored)) = host.stored_database(member).attempt()? else {
            return Ok(false);
        };
        Ok(stored.is_new())
    }
}
