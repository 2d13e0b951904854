//! Finds etcd members whose data differ from the quorum's, with or without a CORRUPT alarm.
//!
//! The member that an alarm names may have correct data, because the leader compares the others
//! with itself (<https://etcd.io/docs/v3.6/op-guide/data_corruption/>).

use crate::engine::StepFailure;
use kopsrun_cluster::{ClusterView, DataComparison, EtcdCluster, EtcdMember};
use serde::{Deserialize, Serialize};

/// The result of comparing the data of all healthy voters.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DataAgreement {
    Equal,
    /// A quorum has the same data, and the members with these names have other data.
    Outliers(Vec<String>),
    /// No quorum has the same data. The text says how the members differ. It is not recorded,
    /// because it names keys.
    NoMajority(#[serde(skip)] String),
}

impl DataAgreement {
    pub(crate) async fn read(etcd: &EtcdCluster, view: &ClusterView) -> Result<Self, StepFailure> {
        Ok(Self::from_comparison(etcd, view, &etcd.compare_voters(view).await?).await)
    }

    async fn from_comparison(
        etcd: &EtcdCluster,
        view: &ClusterView,
        comparison: &DataComparison,
    ) -> Self {
        match comparison.list_outliers(view.voters().quorum()) {
            Some(outliers) if outliers.is_empty() => Self::Equal,
            Some(outliers) => Self::Outliers(
                outliers
                    .iter()
                    .map(|member| member.label().to_owned())
                    .collect(),
            ),
            None => Self::NoMajority(etcd.describe_difference(comparison).await),
        }
    }

    /// Refuses if members differ. The refusal names them and the way to repair them.
    pub(crate) fn require_equal(&self, view: &ClusterView) -> Result<(), StepFailure> {
        match self {
            Self::Equal => Ok(()),
            Self::Outliers(names) => Err(StepFailure::new(format!(
                "the etcd data of {} differs from the quorum's",
                names.join(", ")
            ))
            .hint("replace each member that differs: kopsrun recover")),
            Self::NoMajority(difference) => Err(refuse_without_majority(difference, view)),
        }
    }
}

/// Checks that all healthy voters have the same data. This matters before a membership change: a
/// new member copies the leader's data, and a removed one no longer counts in the comparison.
///
/// # Errors
/// The healthy voters differ, or can't be compared.
pub(crate) async fn require_equal_data(
    etcd: &EtcdCluster,
    view: &ClusterView,
) -> Result<(), StepFailure> {
    DataAgreement::read(etcd, view).await?.require_equal(view)
}

/// Does the check of [`require_equal_data`] with a comparison that the caller has made.
pub(crate) async fn check_comparison(
    etcd: &EtcdCluster,
    view: &ClusterView,
    comparison: &DataComparison,
) -> Result<(), StepFailure> {
    let agreement = DataAgreement::from_comparison(etcd, view, comparison).await;
    agreement.require_equal(view)
}

async fn select_outliers(
    etcd: &EtcdCluster,
    view: &ClusterView,
    comparison: &DataComparison,
) -> Result<Vec<EtcdMember>, StepFailure> {
    match comparison.list_outliers(view.voters().quorum()) {
        Some(outliers) => Ok(outliers),
        None => Err(refuse_without_majority(
            &etcd.describe_difference(comparison).await,
            view,
        )),
    }
}

/// Returns the failure for the case that no quorum has the same data. Only the operator can decide
/// whose data are right.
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

/// Returns the sorted IDs of the members that must be replaced. It is empty if all data are equal.
///
/// # Errors
/// No quorum has the same data, or there is an alarm and a member can't be compared.
pub(crate) async fn outliers(
    etcd: &EtcdCluster,
    view: &ClusterView,
) -> Result<Vec<u64>, StepFailure> {
    let mut ids = Vec::new();
    if view.has_alarm("CORRUPT") {
        let alarmed = etcd.alarmed_members(true).await?;
        for seen in view
            .members
            .iter()
            .filter(|seen| !seen.member.learner && !seen.healthy())
        {
            let member = &seen.member;
            if !alarmed.contains(&member.id) {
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

    let comparison = etcd.compare_voters(view).await?;
    ids.extend(
        select_outliers(etcd, view, &comparison)
            .await?
            .iter()
            .map(|member| member.id),
    );
    ids.sort_unstable();
    Ok(ids)
}
