//! The way out of a CORRUPT alarm: the majority's data count. The member that the alarm names may be a sound one, because the
//! leader compares the others with itself (<https://etcd.io/docs/v3.6/op-guide/data_corruption/>).

use super::members;
use crate::engine::StepFailure;
use kopsrun_cluster::ClusterView;
use kopsrun_cluster::EtcdCluster;
use std::collections::BTreeMap;

/// Ids of the members that have to go. None: the data are equal again.
///
/// # Errors
/// No majority has the same data, or a member can't be compared.
pub(crate) async fn outliers(
    etcd: &EtcdCluster,
    view: &ClusterView,
) -> Result<Vec<u64>, StepFailure> {
    let named = etcd.alarmed_members(true).await?;
    let (mut groups, mut outliers) = (BTreeMap::<_, Vec<u64>>::new(), Vec::new());
    for seen in view.members.iter().filter(|seen| !seen.member.learner) {
        let member = &seen.member;
        // Under the alarm nobody writes, so after a linearizable read all should be at the same revision.
        match seen.healthy() {
            true => groups
                .entry(etcd.hash_kv(member, 0).await?)
                .or_default()
                .push(member.id),
            false if named.contains(&member.id) => outliers.push(member.id),
            false => {
                return Err(StepFailure::new(format!(
                    "etcd member {} doesn't answer, so its data can't be compared",
                    member.label()
                ))
                .hint(format!(
                    "start the member, or remove it if it is lost: kopsrun etcd remove {:x}",
                    member.id
                )));
            }
        }
    }
    let (majority, others): (Vec<_>, Vec<_>) = groups
        .into_values()
        .partition(|ids| ids.len() >= view.voters().quorum());
    if majority.is_empty() {
        return Err(
            StepFailure::new("etcd has a CORRUPT alarm, and no quorum of members has the same data")
                .hint("stop etcd on all members, then restore a backup from before the alarm: kopsrun restore etcd SET")
                .hint("or stop all members and keep the data of one: kopsrun etcd recover --from NODE"),
        );
    }
    outliers.extend(others.concat());
    Ok(outliers)
}

/// Removes those that the person has `agreed` to, if they still are the ones, and disarms.
pub(super) async fn end_alarm(
    etcd: &EtcdCluster,
    view: &ClusterView,
    agreed: &[u64],
) -> Result<String, StepFailure> {
    if etcd.alarmed_members(true).await?.is_empty() || outliers(etcd, view).await? != agreed {
        return Err(
            StepFailure::new("the cluster has changed since the plan was made")
                .hint("make a new plan: kopsrun recover"),
        );
    }
    for id in agreed {
        members::remove_by_id(etcd, &etcd.cluster_view().await?, *id).await?;
    }
    for id in etcd.alarmed_members(true).await? {
        etcd.disarm(id, true).await?;
    }
    Ok("the remaining members have the same data, and the alarm is disarmed".to_owned())
}
