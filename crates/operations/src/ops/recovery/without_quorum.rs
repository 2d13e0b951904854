//! Plans a recovery while etcd has no quorum: decides if the members together, one survivor, or a
//! backup set has the best data.

use super::{DisasterFacts, RecoveryAction};
use crate::engine::StepFailure;
use crate::facts::etcd::inspect_member_machine::DataDirState;
use crate::facts::etcd::stored_data::{self, KnownMembers};
use crate::facts::recent_backup;
use crate::ops::recover_etcd;
use kopsrun_cluster::ObservedMember;
use kopsrun_cluster::etcd::quorum::quorum;

impl DisasterFacts<'_> {
    pub(super) async fn without_quorum(
        &self,
        listed: &[ObservedMember],
        notes: &mut Vec<String>,
    ) -> Result<RecoveryAction, StepFailure> {
        let mut sound = Vec::new();
        for (host, identity) in &self.data {
            let name = &host.remote.name;
            match stored_data::database(self.site, host).await? {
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
        let newest = sound.last().map(|(stored, host, _)| (*host, stored));
        let known = KnownMembers::new(self.site, listed, newest);
        sound.retain(|(.., identity)| !known.is_learner(identity.member));
        let best = sound.last();

        if let Some(set) = self
            .newer_backup(best.map(|(stored, ..)| stored.revision), notes)
            .await?
        {
            return Ok(RecoveryAction::Restore(set));
        }
        let Some((stored, host, _)) = best else {
            return Err(StepFailure::new("no voter has usable data, and this controller has no verified backup of the cluster").hint("look for a backup, also in the stores: kopsrun backup list; then: kopsrun restore etcd SET"));
        };

        let voters = known.voters();
        let with_data = known.count_voters(sound.iter().map(|(.., identity)| *identity));
        if with_data >= quorum(voters) && all_sound {
            notes.push(format!(
                "{with_data} of {voters} members have their data: nothing is lost"
            ));
            return Ok(RecoveryAction::StartEtcd);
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
                    StepFailure::new("the hosts have data of different etcd clusters")
                        .hint("choose the host whose data to keep: kopsrun recover --from NODE"),
                );
            }
            // Compare the logs: an acknowledged write is in the log before it is in the database.
            let mut furthest = None;
            for (stored, other, _) in &sound {
                let position = Some(recover_etcd::select_survivor::position(other).await?);
                if position > furthest {
                    furthest = position;
                    host = other;
                    revision = stored.revision;
                }
            }
        }

        notes.push(format!(
            "best recovery source: the data on {}, up to revision {revision}",
            host.remote.name
        ));
        Ok(RecoveryAction::FromSurvivor(
            (!all_sound).then(|| host.remote.name.clone()),
        ))
    }

    /// Returns the backup set with the highest revision if that is above `on_disk`, the revision of
    /// the best disk. Refuses if it is not certain that this set has the best data, so that the
    /// operator decides.
    async fn newer_backup(
        &self,
        on_disk: Option<i64>,
        notes: &mut Vec<String>,
    ) -> Result<Option<String>, StepFailure> {
        let sets = recent_backup::sets(self.site, self.known.as_ref())?;
        let all = sets
            .iter()
            .filter_map(|set| Some((set, set.manifest.snapshot.as_ref()?)));
        let best = all.max_by_key(|(set, snapshot)| {
            (snapshot.summary.revision, set.read_verification().is_some())
        });
        let Some((set, snapshot)) =
            best.filter(|(_, snapshot)| Some(snapshot.summary.revision) > on_disk)
        else {
            return Ok(None);
        };
        let name = &set.manifest.set;

        // If no voter has data, do not suggest `--from`: it would only refer back to `recover`.
        let offer_disks = |why: StepFailure| match on_disk {
            Some(_) => why.hint("or keep the data on a disk: kopsrun recover --from NODE --plan"),
            None => why,
        };
        if set.read_verification().is_none() {
            let why = StepFailure::new(format!(
                "backup set {name} has the newest data, but is not verified"
            ))
            .hint(format!(
                "verify it, then run this command again: kopsrun backup drill {name}"
            ))
            .hint("if that fails, restore another backup set: kopsrun restore etcd SET");
            return Err(offer_disks(why));
        }

        for remote in &self.remotes {
            let why = match stored_data::member_host(remote)
                .await?
                .and_then(|host| host.data)
            {
                Some(DataDirState::Unreadable) => "its write-ahead log can't be read",
                Some(DataDirState::Of(identity))
                    if format!("{:x}", identity.cluster) != snapshot.cluster_id =>
                {
                    "it has a different cluster id"
                }
                _ => continue,
            };
            let why = StepFailure::new(format!(
                "the data on {} can't be compared with backup set {name}: {why}",
                remote.name
            ))
            .hint(format!(
                "see what restoring the backup would lose: kopsrun restore etcd {name} --plan"
            ));
            return Err(offer_disks(why));
        }

        notes.push(format!(
            "best recovery source: the backup taken {}, at revision {}",
            set.manifest.taken.strftime("%F %T UTC"),
            snapshot.summary.revision
        ));
        Ok(Some(name.clone()))
    }
}
