//! Carrying out a change that the rules allow.

use super::rules::{check_rules, compact_to, defragment, describe_member, find_member, sizes};
use super::{CheckedChange, MemberChange, remove_by_id};
use crate::checks::run_identity::lock_machines;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::etcd::{corruption, status};
use kopsrun_cluster::{ClusterLock, ClusterView, LeaseError};
use kopsrun_journal::{EventSink, LockHolder, MessageLevel, RunEvent, is_dead};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the members may take to be well again after one was busy.
const SETTLE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(500);
/// Alarms of space are taken back only when the databases are smaller than this part of their quota.
const ROOM: f64 = 0.9;

impl CheckedChange {
    /// Do it, with the cluster locked. Returns what came of it, in words.
    pub async fn run(
        mut self,
        site: &ClusterSite,
        holder: &LockHolder,
        sink: &dyn EventSink,
    ) -> Result<String, StepFailure> {
        let _here = lock_machines(site, holder)
            .await
            .map_err(|error| StepFailure::new(error.to_string()))?;
        let mark = serde_json::to_string(holder).unwrap_or_default();
        let dead = |held: &str| {
            serde_json::from_str::<LockHolder>(held).is_ok_and(|h| is_dead(&site.runs, &h.run))
        };
        let lease = match ClusterLock::take(Arc::clone(&self.etcd), mark, dead).await {
            Ok(lease) => Some(lease),
            Err(LeaseError::Held(held)) => {
                return Err(StepFailure::new(LockHolder::describe_holder(&held)));
            }
            // Under an alarm etcd takes no key.
            Err(LeaseError::Etcd(_)) if self.leads_out_of_alarm() => None,
            Err(LeaseError::Etcd(error)) => return Err(error.into()),
        };
        let done = match self.check_again().await {
            Ok(()) => self.apply_change(sink).await,
            Err(why) => Err(why),
        };
        if let Some(lease) = lease {
            lease.release().await;
        }
        done
    }

    /// Others may have changed the cluster until the lock was held.
    async fn check_again(&mut self) -> Result<(), StepFailure> {
        self.view = self.etcd.cluster_view().await?;
        check_rules(&self.view, &self.member_change).map(drop)
    }

    fn leads_out_of_alarm(&self) -> bool {
        !self.view.alarms.is_empty()
            && matches!(
                self.member_change,
                MemberChange::Compact { .. }
                    | MemberChange::Defragment { .. }
                    | MemberChange::Disarm { .. }
                    | MemberChange::Reclaim
                    | MemberChange::RemoveCorrupt(_)
                    | MemberChange::Remove(_)
            )
    }

    async fn apply_change(&self, sink: &dyn EventSink) -> Result<String, StepFailure> {
        let (etcd, view) = (&self.etcd, &self.view);
        match &self.member_change {
            MemberChange::Add(url) => {
                let id = etcd.add_learner(std::slice::from_ref(url)).await?;
                Ok(format!(
                    "added {url} as learner {id:x}; start it with ETCD_INITIAL_CLUSTER_STATE=existing, then: kopsrun etcd promote {id:x}"
                ))
            }
            MemberChange::Remove(name) => {
                let seen = find_member(view, name)?;
                remove_by_id(etcd, view, seen.member.id).await?;
                Ok(format!("{} is removed", describe_member(&seen.member)))
            }
            MemberChange::Promote(name) => {
                let member = &find_member(view, name)?.member;
                etcd.promote(member.id).await?;
                Ok(format!("{} is a voter", describe_member(member)))
            }
            MemberChange::MoveLeader(name) => {
                let member = &find_member(view, name)?.member;
                etcd.move_leader(member.id).await?;
                Ok(format!("{} is now the leader", describe_member(member)))
            }
            MemberChange::Defragment { member, free } => {
                self.rewrite(member.as_deref(), *free, sink).await
            }
            MemberChange::Compact { keep } => {
                let to = compact_to(view, *keep);
                etcd.compact(to).await?;
                Ok(format!("compacted the history before revision {to}"))
            }
            MemberChange::Reclaim => {
                etcd.compact(compact_to(view, 0)).await?;
                self.rewrite(None, 0, sink).await?;
                self.take_back(false).await
            }
            MemberChange::RemoveCorrupt(ids) => corruption::remove_outliers(etcd, view, ids).await,
            MemberChange::Disarm { corrupt } => self.take_back(*corrupt).await,
        }
    }

    /// One after the other, each only when all are well.
    async fn rewrite(
        &self,
        member: Option<&str>,
        free: u8,
        sink: &dyn EventSink,
    ) -> Result<String, StepFailure> {
        let chosen = defragment(&self.view, member, free)?;
        for seen in &chosen {
            self.wait_until_healthy().await?;
            self.etcd.defragment(&seen.member).await?;
            let now = self.etcd.member_health(seen.member.clone()).await;
            sink.emit(RunEvent::Note {
                level: MessageLevel::Info,
                text: format!("{}: {} → {}", seen.member.label(), sizes(seen), sizes(&now)),
                host: None,
            });
        }
        self.wait_until_healthy().await?;
        Ok(match chosen.len() {
            0 => "no database has that much free space".to_owned(),
            count => format!("{count} databases defragmented"),
        })
    }

    async fn wait_until_healthy(&self) -> Result<(), StepFailure> {
        let begin = Instant::now();
        loop {
            let view = self.etcd.cluster_view().await?;
            let Some(sick) = view.members.iter().find(|s| !s.healthy()) else {
                return Ok(());
            };
            if begin.elapsed() > SETTLE {
                return Err(StepFailure::new(format!(
                    "{} is still unhealthy after {} s, so no more members are defragmented",
                    sick.member.label(),
                    SETTLE.as_secs()
                )));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn take_back(&self, corrupt: bool) -> Result<String, StepFailure> {
        if self.view.has_alarm("NOSPACE") {
            self.has_room(&self.etcd.cluster_view().await?)?;
        }
        // An alarm outlives the member that raised it.
        for kind in [false, true].into_iter().filter(|kind| corrupt || !kind) {
            for id in self.etcd.alarmed_members(kind).await? {
                self.etcd.disarm(id, kind).await?;
            }
        }
        let left = self.etcd.cluster_view().await?.alarms;
        match left.as_slice() {
            [] => Ok("no alarm is left".to_owned()),
            left => Err(StepFailure::new(format!(
                "alarms still active: {}",
                left.join(", ")
            ))),
        }
    }

    /// Every database is well below its quota; else the alarm comes back at once.
    fn has_room(&self, view: &ClusterView) -> Result<(), StepFailure> {
        let quota = status::quota(&self.etcd) as f64;
        for seen in &view.members {
            let size = seen.status.as_ref().map_or(0.0, |s| s.db_size as f64);
            if size > quota * ROOM {
                return Err(StepFailure::new(format!(
                    "{} uses {:.0} % of its quota, so the alarm would come back",
                    seen.member.label(),
                    100.0 * size / quota
                ))
                .hint(match self.member_change {
                    MemberChange::Reclaim => {
                        "the current data is too large: raise quota-backend-bytes on every member, then run this command again"
                    }
                    _ => "free space and disarm the alarm: kopsrun etcd reclaim",
                }));
            }
        }
        Ok(())
    }
}
