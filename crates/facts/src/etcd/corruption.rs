//! Finds etcd members whose data differ from the quorum's, with or without a CORRUPT alarm.
//!
//! The member that an alarm names may have correct data, because the leader compares the others
//! with itself (<https://etcd.io/docs/v3.6/op-guide/data_corruption/>).

use kopsrun_cluster::{ClusterView, EtcdCluster, EtcdMember};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use serde::{Deserialize, Serialize};

/// The result of comparing the data of all healthy voters.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataAgreement {
    Equal,
    /// A quorum has the same data, and these members have other data.
    Outliers(Vec<EtcdMember>),
    /// No quorum has the same data. The text says how the members differ. It is not recorded,
    /// because it names keys.
    NoMajority(#[serde(skip, default = "crate::unrecorded::name_unrecorded_reason")] String),
}

impl DataAgreement {
    pub async fn read(etcd: &EtcdCluster, view: &ClusterView) -> Result<Self, OperationError> {
        let comparison = etcd.compare_voters(view).await?;
        Ok(match comparison.list_outliers(view.voters().quorum()) {
            Some(outliers) if outliers.is_empty() => Self::Equal,
            Some(outliers) => Self::Outliers(outliers),
            None => Self::NoMajority(etcd.describe_difference(&comparison).await),
        })
    }

    /// Returns the members whose data differ from the quorum's. Refuses if no quorum has the same
    /// data.
    pub fn select_outliers(&self, view: &ClusterView) -> Result<&[EtcdMember], OperationError> {
        match self {
            Self::Equal => Ok(&[]),
            Self::Outliers(members) => Ok(members),
            Self::NoMajority(difference) => Err(refuse_without_majority(difference, view)),
        }
    }

    /// Refuses if members differ. The refusal names them and the way to repair them.
    ///
    /// This matters before a membership change: a new member copies the leader's data, and a removed
    /// one no longer counts in the comparison.
    pub fn require_equal(&self, view: &ClusterView) -> Result<(), OperationError> {
        let outliers = self.select_outliers(view)?;
        if outliers.is_empty() {
            return Ok(());
        }

        let names: Vec<&str> = outliers.iter().map(EtcdMember::label).collect();
        Err(OperationError::new(format!(
            "the etcd data of {} differs from the quorum's",
            names.join(", ")
        ))
        .hint(suggest_command(
            "replace each member that differs",
            "kopsrun recover",
        )))
    }
}

/// Returns the failure for the case that no quorum has the same data. Only the operator can decide
/// whose data are right.
pub fn refuse_without_majority(difference: &str, view: &ClusterView) -> OperationError {
    let mut failure = OperationError::new(format!("no quorum has the same data: {difference}"));
    if view.voters().dead() > 0 {
        failure = failure.hint(
            "if a stopped member still has its data, start it: it may give one side the quorum",
        );
    }
    failure
        .hint("to see which member is right, read a key from each with etcdctl get")
        .hint(suggest_command(
            "stop etcd on all members, then keep the data of that one",
            "kopsrun recover --from NODE",
        ))
        .hint(suggest_command(
            "or stop all members, then restore a backup from before the damage",
            "kopsrun restore etcd SET",
        ))
}

/// Returns the IDs of the unhealthy voters during a CORRUPT alarm. Their data can't be compared, so
/// they count as corrupt. Refuses if one of them is not among the `alarmed` members.
pub fn list_silent_voters(view: &ClusterView, alarmed: &[u64]) -> Result<Vec<u64>, OperationError> {
    let mut ids = Vec::new();
    for seen in &view.members {
        let member = &seen.member;
        if member.learner || seen.healthy() {
            continue;
        }
        if !alarmed.contains(&member.id) {
            return Err(OperationError::new(format!(
                "etcd member {} doesn't answer, so its data can't be compared",
                member.label()
            ))
            .hint(
                suggest_command(
                    "start the member, or remove it if it is lost",
                    "kopsrun etcd remove",
                )
                .value(&format!("{:x}", member.id)),
            ));
        }
        ids.push(member.id);
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::view_of;

    #[test]
    fn a_silent_voter_counts_as_corrupt_only_if_the_alarm_names_it() {
        let view = view_of("++-");

        assert_eq!(list_silent_voters(&view, &[3]), Ok(vec![3]));
        let refusal = list_silent_voters(&view, &[1]).expect_err("etcd3 is only down");
        assert!(
            refusal
                .message
                .contains("etcd3 doesn't answer, so its data can't be compared")
        );
    }
}
