//! Carries out a change of etcd that the rules allow.

use super::rules::{check_rules, compact_to, defragment, describe_member, find_member, sizes};
use super::{CheckedChange, MemberChange, remove_by_id};
use kopsrun_backup::snapshot::resource;
use kopsrun_cluster::ClusterView;
use kopsrun_cluster::{EtcdCluster, ObservedMember};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::status;
use kopsrun_journal::EventSink;
use kopsrun_state::{ClusterState, StateReader};
use kopsrun_step_engine::hint::{OperatorHint, quote_value, suggest_command};
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, RunContext};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// The time that the members may take to become healthy again after a defragmentation.
const HEALTHY_LIMIT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(500);
/// A NOSPACE alarm is disarmed only if no database is larger than this fraction of its quota.
const MAX_QUOTA_FRACTION: f64 = 0.9;
/// The number of kinds of objects that are named for a full database.
const LARGEST_KINDS: usize = 3;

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
                // The revision that is usually kept has all that the last request has deleted.
                let now = etcd.cluster_view().await?;
                if find_full_member(etcd, &now).is_some() {
                    etcd.compact(now.revision()).await?;
                    defragment_members(cx, etcd, &now, None, 0).await?;
                }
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
            self.require_room(etcd, &etcd.cluster_view().await?).await?;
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
    async fn require_room(
        &self,
        etcd: &EtcdCluster,
        view: &ClusterView,
    ) -> Result<(), OperationError> {
        let Some((seen, fraction)) = find_full_member(etcd, view) else {
            return Ok(());
        };
        let failure = OperationError::new(format!(
            "{} uses {:.0} % of its quota, so the alarm would come back",
            seen.member.label(),
            100.0 * fraction
        ));
        let purpose = "free space and disarm the alarm";
        Err(match self.member_change {
            MemberChange::Reclaim {} => failure.hints(advise_on_live_data(etcd).await),
            _ => failure.hint(suggest_command(purpose, "kopsrun etcd reclaim")),
        })
    }
}

/// Returns a member whose database is too close to its quota, with the fraction that it uses.
fn find_full_member<'a>(
    etcd: &EtcdCluster,
    view: &'a ClusterView,
) -> Option<(&'a ObservedMember, f64)> {
    let quota = status::quota(etcd) as f64;
    view.members.iter().find_map(|seen| {
        let fraction = seen.status.as_ref()?.db_size as f64 / quota;
        (fraction > MAX_QUOTA_FRACTION).then_some((seen, fraction))
    })
}

/// Returns the ways out of a database that is full without its history.
async fn advise_on_live_data(etcd: &EtcdCluster) -> Vec<OperatorHint> {
    let mut sizes = BTreeMap::<String, (usize, usize)>::new();
    let scanned = etcd.scan("/registry/", |key, value| {
        let (bytes, count) = sizes.entry(resource(key)).or_default();
        *bytes += value.len();
        *count += 1;
    });
    let scanned = scanned.await;

    let mut largest: Vec<_> = sizes.into_iter().collect();
    largest.sort_by_key(|(_, size)| Reverse(*size));
    let described = largest
        .iter()
        .take(LARGEST_KINDS)
        .map(|(kind, (bytes, count))| {
            format!(
                "{kind} ({}, {} MiB)",
                count_of(*count, "object"),
                bytes >> 20
            )
        });
    let kinds = described.collect::<Vec<_>>().join(", ");

    let mut hints: Vec<OperatorHint> = Vec::new();
    match (scanned, largest.first()) {
        (Err(why), _) => hints.push(format!("the largest kinds of objects are unknown: {why}").into()),
        (Ok(()), Some((kind, _))) => hints.extend([
            format!("the live data are too large, most of all: {kinds}").into(),
            format!("delete those that you don't need, which works despite the alarm: kubectl delete {} -n NAMESPACE NAME", quote_value(kind)).into(),
        ]),
        (Ok(()), None) => {}
    }
    hints.extend([
        "if you need all data, raise quota-backend-bytes by hand in each member's settings, and restart one member at a time".into(),
        suggest_command("then", "kopsrun etcd reclaim"),
    ]);
    hints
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
