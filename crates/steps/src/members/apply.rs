//! Carries out a change of etcd that the rules allow.

use super::rules::{check_rules, compact_to, defragment, describe_member, find_member, sizes};
use super::{CheckedChange, MemberChange, remove_by_id};
use kopsrun_cluster::ClusterView;
use kopsrun_cluster::EtcdCluster;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::status;
use kopsrun_journal::EventSink;
use kopsrun_state::{ClusterState, StateReader};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, RunContext};
use std::time::Duration;

/// The time that the members may take to become healthy again after a defragmentation.
const HEALTHY_LIMIT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(500);
/// A NOSPACE alarm is disarmed only if no database is larger than this fraction of its quota.
const MAX_QUOTA_FRACTION: f64 = 0.9;

impl CheckedChange {
    /// Checks the rules again, because the confirmation prompt may have waited for a long time, and
    /// then makes the change.
    pub async fn run(&self) -> Result<String, OperationError> {
        let etcd = self.cx.etcd().await?;
        let view = etcd.cluster_view().await?;
        check_rules(&view, &self.member_change)?;
        let result = self.apply_change(etcd, &view).await?;
        self.result.get_or_init(|| result);
        Ok(String::new())
    }

    async fn apply_change(
        &self,
        etcd: &EtcdCluster,
        view: &ClusterView,
    ) -> Result<String, OperationError> {
        let cx = &self.cx;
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
                defragment_members(cx, etcd, view, member.as_deref(), *free).await
            }
            MemberChange::Compact { keep } => {
                let to = compact_to(view, *keep);
                etcd.compact(to).await?;
                Ok(format!("compacted the history before revision {to}"))
            }
            MemberChange::Reclaim {} => {
                etcd.compact(compact_to(view, 0)).await?;
                defragment_members(cx, etcd, view, None, 0).await?;
                self.disarm_alarms(view, false).await
            }
            MemberChange::RemoveCorrupt(ids) => remove_outliers(cx, ids).await,
            MemberChange::Disarm { corrupt } => self.disarm_alarms(view, *corrupt).await,
        }
    }

    /// Disarms the NOSPACE alarms, and the CORRUPT alarms too if `corrupt` is true. Fails if any
    /// alarm is left.
    async fn disarm_alarms(
        &self,
        view: &ClusterView,
        corrupt: bool,
    ) -> Result<String, OperationError> {
        let etcd = self.cx.etcd().await?;
        if view.has_alarm("NOSPACE") {
            self.has_room(etcd, &etcd.cluster_view().await?)?;
        }

        // An alarm outlives the member that raised it.
        for kind in [false, true].into_iter().filter(|kind| corrupt || !kind) {
            for id in etcd.alarmed_members(kind).await? {
                etcd.disarm(id, kind).await?;
            }
        }

        let left = etcd.cluster_view().await?.alarms;
        match left.as_slice() {
            [] => Ok("no alarm is left".to_owned()),
            left => Err(OperationError::new(format!(
                "alarms still active: {}",
                left.join(", ")
            ))),
        }
    }

    /// Fails unless every database is well below its quota, since the alarm would return at once.
    fn has_room(&self, etcd: &EtcdCluster, view: &ClusterView) -> Result<(), OperationError> {
        let quota = status::quota(etcd) as f64;
        for seen in &view.members {
            let size = seen.status.as_ref().map_or(0.0, |s| s.db_size as f64);
            if size > quota * MAX_QUOTA_FRACTION {
                return Err(OperationError::new(format!(
                    "{} uses {:.0} % of its quota, so the alarm would come back",
                    seen.member.label(),
                    100.0 * size / quota
                ))
                .hint(match self.member_change {
                    MemberChange::Reclaim {} => {
                        "the current data is too large: raise quota-backend-bytes on every member, then run this command again".into()
                    }
                    _ => suggest_command("free space and disarm the alarm", "kopsrun etcd reclaim"),
                }));
            }
        }
        Ok(())
    }
}

/// Defragments the chosen members one at a time, each only when all members are healthy.
async fn defragment_members(
    cx: &RunContext,
    etcd: &EtcdCluster,
    view: &ClusterView,
    member: Option<&str>,
    free: u8,
) -> Result<String, OperationError> {
    let chosen = defragment(view, member, free)?;
    for seen in &chosen {
        wait_until_healthy(cx, etcd).await?;
        etcd.defragment(&seen.member).await?;
        let now = etcd.member_health(seen.member.clone()).await;
        cx.inform(
            None,
            format!("{}: {} → {}", seen.member.label(), sizes(seen), sizes(&now)),
        );
    }

    wait_until_healthy(cx, etcd).await?;
    Ok(match chosen.len() {
        0 => "no database has that much free space".to_owned(),
        count => format!("{count} databases defragmented"),
    })
}

async fn wait_until_healthy(cx: &RunContext, etcd: &EtcdCluster) -> Result<(), OperationError> {
    let probe = async || {
        let view = etcd.cluster_view().await?;
        let unhealthy = view.members.iter().find(|seen| !seen.healthy());
        Ok(unhealthy.map_or(Ok(()), |seen| {
            Err(format!("{} is still unhealthy", seen.member.label()))
        }))
    };
    let on_timeout = |why| {
        OperationError::new(format!(
            "{why} after {} s, so no more members are defragmented",
            HEALTHY_LIMIT.as_secs()
        ))
    };

    cx.wait()
        .until("all etcd members", PAUSE, HEALTHY_LIMIT, probe, on_timeout)
        .await
}

/// Compacts all history and defragments every member, so that no database keeps an earlier value.
pub async fn erase_history(cx: &RunContext, etcd: &EtcdCluster) -> Result<String, OperationError> {
    etcd.compact(etcd.revision().await?).await?;
    defragment_members(cx, etcd, &etcd.cluster_view().await?, None, 0).await
}

/// Removes the members whose data differs from the quorum's, and disarms the CORRUPT alarms.
/// Refuses if these are no longer the members that the operator has `agreed` to remove.
async fn remove_outliers(cx: &RunContext, agreed: &[u64]) -> Result<String, OperationError> {
    let mut reader = StateReader::new(cx);
    if reader.decide(ClusterState::etcd_outliers).await? != agreed {
        return Err(
            OperationError::new("the cluster has changed since the plan was made")
                .hint(suggest_command("make a new plan", "kopsrun recover")),
        );
    }

    let etcd = cx.etcd().await?;
    for id in agreed {
        remove_by_id(etcd, &etcd.cluster_view().await?, *id).await?;
    }
    for id in etcd.alarmed_members(true).await? {
        etcd.disarm(id, true).await?;
    }
    Ok("the remaining members have the same data, and there is no CORRUPT alarm".to_owned())
}
