//! Members whose data differ, with or without a CORRUPT alarm: the quorum's data count. The member that an alarm names may be a sound
//! one, because the leader compares the others with itself (<https://etcd.io/docs/v3.6/op-guide/data_corruption/>).

use crate::engine::StepFailure;
use kopsrun_cluster::{ClusterView, DataComparison, EtcdCluster, EtcdMember};

/// Before members change: a new one copies the leader's data, and one that leaves takes its vote along.
///
/// # Errors
/// The healthy voters differ, or can't be compared.
pub(crate) async fn require_equal_data(
    etcd: &EtcdCluster,
    view: &ClusterView,
) -> Result<(), StepFailure> {
    check_comparison(etcd, view, &etcd.compare_voters(view).await?).await
}

/// The error names the members that differ, and the way out.
pub(crate) async fn check_comparison(
    etcd: &EtcdCluster,
    view: &ClusterView,
    found: &DataComparison,
) -> Result<(), StepFailure> {
    let outliers = select_outliers(etcd, view, found).await?;
    if outliers.is_empty() {
        return Ok(());
    }
    let names = Vec::from_iter(outliers.iter().map(EtcdMember::label)).join(", ");
    Err(StepFailure::new(format!(
        "the etcd data of {names} differs from the quorum's"
    ))
    .hint("replace each member that differs: kopsrun recover"))
}

async fn select_outliers(
    etcd: &EtcdCluster,
    view: &ClusterView,
    found: &DataComparison,
) -> Result<Vec<EtcdMember>, StepFailure> {
    match found.list_outliers(view.voters().quorum()) {
        Some(outliers) => Ok(outliers),
        None => Err(refuse_without_majority(
            &etcd.describe_difference(found).await,
            view,
        )),
    }
}

/// Only a person can say whose data are right.
pub(crate) fn refuse_without_majority(difference: &str, view: &ClusterView) -> StepFailure {
    let mut failure = StepFailure::new(format!("no quorum has the same data: {difference}"));
    if view.voters().dead() > 0 {
        failure = failure.hint(
            "if a stopped member still has its data, start it: it may give one side the quorum",
        );
    }
    failure
        .hint("to see which member is right, read a key from each with etcdctl get")
        .hint("stop etcd on all members, then keep the data of that one: kopsrun recover --from NODE")
        .hint("or stop all members, then restore a backup from before the damage: kopsrun restore etcd SET")
}

/// Ids of the members that have to go. Empty: the data are equal.
///
/// # Errors
/// No quorum has the same data, or there is an alarm and a member can't be compared.
pub(crate) async fn outliers(
    etcd: &EtcdCluster,
    view: &ClusterView,
) -> Result<Vec<u64>, StepFailure> {
    let mut ids = Vec::new();
    if view.has_alarm("CORRUPT") {
        let named = etcd.alarmed_members(true).await?;
        for seen in view
            .members
            .iter()
            .filter(|seen| !seen.member.learner && !seen.healthy())
        {
            let member = &seen.member;
            if !named.contains(&member.id) {
                return Err(StepFailure::new(format!(
                    "etcd member {} doesn't answer, so its data can't be compared",
                    member.label()
                ))
                .hint(format!(
                    "start the member, or remove it if it is lost: kopsrun etcd remove {:x}",
                    member.id
                )));
            }
            ids.push(member.id);
        }
    }
    let found = etcd.compare_voters(view).await?;
    ids.extend(
        select_outliers(etcd, view, &found)
            .await?
            .iter()
            .map(|member| member.id),
    );
    ids.sort_unstable();
    Ok(ids)
}
