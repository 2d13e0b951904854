//! The facts about etcd.

use super::recording::{EtcdView, hide_health_reasons};
use super::{ClusterState, PlanOutcome, PlanResult, StateReader};
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::{ClusterView, EtcdCluster};
use kopsrun_facts::etcd::corruption::{self, DataAgreement};
use kopsrun_facts::etcd::detect_quorum::{self, MemberCensus};
use kopsrun_facts::etcd::status::{self, EtcdAccess, EtcdStatus};
use kopsrun_facts::etcd::{connect_all, events};
use kopsrun_facts::stored_control_plane::StoredControlPlane;
use kopsrun_journal::LockHolder;
use kopsrun_step_engine::{OperationError, pause};
use serde::{Deserialize, Serialize, Serializer};
use std::time::Duration;

/// The time between two looks at etcd that show whether its leader is stable.
const SECOND_LOOK: Duration = Duration::from_millis(150);

/// Returns the key of a fact that both etcd clusters have.
pub(super) fn name_etcd_fact(kind: EtcdClusterKind, fact: &str) -> String {
    match kind {
        EtcdClusterKind::Main => format!("etcd_{fact}"),
        EtcdClusterKind::Events => format!("events_etcd_{fact}"),
    }
}

fn describe_missing_events() -> OperationError {
    events::label_failure(OperationError::new("no host has a member of it"))
}

impl StateReader {
    pub(super) async fn etcd_of(
        &self,
        kind: EtcdClusterKind,
    ) -> Result<&EtcdCluster, OperationError> {
        let etcd = match kind {
            EtcdClusterKind::Main => Some(self.etcd().await?),
            EtcdClusterKind::Events => self.events_etcd().await?,
        };
        etcd.map(AsRef::as_ref).ok_or_else(describe_missing_events)
    }
}

/// The holder of the cluster lock. The record has neither the user nor the controller.
#[derive(Serialize, Deserialize)]
struct HeldEtcdLock(#[serde(serialize_with = "record_holder")] LockHolder);

fn record_holder<S: Serializer>(holder: &LockHolder, to: S) -> Result<S::Ok, S::Error> {
    let anonymous = LockHolder {
        // The run of a play is named after the path of its playbook.
        run: String::new(),
        user: String::new(),
        host: String::new(),
        ..holder.clone()
    };
    anonymous.serialize(to)
}

impl ClusterState {
    /// Returns the members of etcd. If they are electing a leader, it is the view after that.
    pub fn etcd(&self) -> PlanResult<&ClusterView> {
        let etcd = self.observe(&["etcd"], async |reader| {
            Ok(EtcdView(reader.read_etcd_view().await?))
        })?;
        self.hide_lost_member(EtcdClusterKind::Main, &etcd.0)
    }

    /// Returns the members of kubespray's etcd for events, or `None` if the cluster has none.
    pub fn events_etcd(&self) -> PlanResult<Option<&ClusterView>> {
        let etcd = self.observe(&["events_etcd"], async |reader| {
            let Some(etcd) = reader.events_etcd().await? else {
                return Ok(None);
            };
            let view = status::after_election(etcd).await;
            Ok(Some(EtcdView(view.map_err(events::label_failure)?)))
        })?;
        let view = etcd
            .as_ref()
            .map(|etcd| self.hide_lost_member(EtcdClusterKind::Events, &etcd.0));
        view.transpose()
    }

    /// Returns the members of the etcd cluster `kind`. Refuses if there is no such cluster.
    pub fn etcd_of(&self, kind: EtcdClusterKind) -> PlanResult<&ClusterView> {
        match kind {
            EtcdClusterKind::Main => self.etcd(),
            EtcdClusterKind::Events => {
                Ok(self.events_etcd()?.ok_or_else(describe_missing_events)?)
            }
        }
    }

    /// Returns the hosts through which the etcd cluster `kind` is reached.
    pub fn etcd_access(&self, kind: EtcdClusterKind) -> PlanResult<&EtcdAccess> {
        self.etcd_of(kind)?;
        let access = self.observe(&[&name_etcd_fact(kind, "access")], async move |reader| {
            Ok(EtcdAccess::new(reader.etcd_of(kind).await?))
        })?;
        self.hide_lost_host(&format!("access {kind:?}"), access, |lost| {
            let mut without = access.clone();
            without.hosts.retain(|host| host != lost);
            without
        })
    }

    /// Returns true if the raft term and the leader are still the same a moment after the view.
    pub fn has_stable_leader(&self, kind: EtcdClusterKind) -> PlanResult<bool> {
        let find_term = |view: &ClusterView| {
            let statuses = view.members.iter().filter_map(|seen| seen.status.as_ref());
            statuses.map(|status| status.raft_term).max()
        };

        self.etcd_of(kind)?;
        let key = name_etcd_fact(kind, "has_stable_leader");
        self.observe(&[&key], async move |reader| {
            let first = reader.state.etcd_of(kind)?;
            pause("a second look at etcd", SECOND_LOOK).await;
            let second = reader.etcd_of(kind).await?.cluster_view().await?;
            Ok(find_term(first) == find_term(&second) && first.leader == second.leader)
        })
        .copied()
    }

    /// Returns a description of the split if the etcd hosts have different member lists.
    pub fn etcd_split(&self) -> PlanResult<Option<&str>> {
        self.etcd_split_of(EtcdClusterKind::Main)
    }

    /// Does the same as [`Self::etcd_split`] for the etcd cluster `kind`.
    pub fn etcd_split_of(&self, kind: EtcdClusterKind) -> PlanResult<Option<&str>> {
        self.observe(&[&name_etcd_fact(kind, "split")], async move |reader| {
            Ok(reader.etcd_of(kind).await?.describe_split().await)
        })
        .map(Option::as_deref)
    }

    /// Returns a description if the etcd of a host belongs to another cluster, and is no member.
    fn other_etcd_clusters(&self) -> PlanResult<Option<&str>> {
        self.etcd()?;
        self.observe(&["other_etcd_clusters"], async |reader| {
            let view = reader.state.etcd()?;
            Ok(reader.etcd().await?.describe_other_clusters(view).await)
        })
        .map(Option::as_deref)
    }

    /// Returns the holder of the cluster lock, or `None` if there is none.
    fn lock_holder(&self) -> PlanResult<Option<&LockHolder>> {
        self.etcd()?;
        let held = self.observe(&["lock_holder"], async |reader| {
            let holder = status::read_lock_holder(reader.etcd().await?, reader.state.etcd()?);
            Ok(holder.await?.map(HeldEtcdLock))
        })?;
        Ok(held.as_ref().map(|held| &held.0))
    }

    /// Returns a description if the etcd hosts run two clusters, with the same ID or with different
    /// ones.
    pub fn describe_etcd_sides(&self) -> PlanResult<Option<&str>> {
        let split = self.etcd_split();
        let other_clusters = self.other_etcd_clusters();
        Ok(split?.or(other_clusters?))
    }

    /// Returns everything that `etcd status` shows.
    pub fn etcd_status(&self) -> PlanResult<EtcdStatus> {
        let split = self.describe_etcd_sides();
        let view = self.etcd()?;

        let access = self.etcd_access(EtcdClusterKind::Main);
        let lock = self.lock_holder().attempt();
        let split = split?.map(str::to_owned);
        Ok(EtcdStatus::new(view.clone(), access?, split, lock?))
    }

    /// Returns the members that answer through the reachable `hosts`, and their quorum if they have
    /// one. Members that are starting get the time to elect a leader.
    pub fn etcd_census(&self, hosts: &[String]) -> PlanResult<&MemberCensus> {
        let key = hosts.join(" ");
        let hosts = hosts.to_vec();
        self.observe(&["etcd_census", &key], async move |reader| {
            let remotes = connect_all(&reader.site, &hosts).await?;
            let mut census = Box::pin(detect_quorum::majority(&reader.site, &remotes)).await?;
            hide_health_reasons(&mut census.members);
            Ok(census)
        })
    }

    /// Returns what the data in etcd says about the control plane. Its settings may have secrets.
    pub fn stored_control_plane(&self) -> PlanResult<&StoredControlPlane> {
        self.observe_secret(&["stored_control_plane"], async |reader| {
            StoredControlPlane::read(reader.etcd().await?).await
        })
    }

    /// Returns the IDs of the members that a CORRUPT alarm names.
    fn corrupt_alarms(&self) -> PlanResult<&[u64]> {
        self.observe(&["corrupt_alarms"], async |reader| {
            Ok(reader.etcd().await?.alarmed_members(true).await?)
        })
        .map(Vec::as_slice)
    }

    /// Returns the sorted IDs of the members that must be replaced because of their data. Refuses
    /// if no quorum has the same data, or if there is an alarm and a member can't be compared.
    pub fn etcd_outliers(&self) -> PlanResult<Vec<u64>> {
        let view = self.etcd()?;
        let mut ids = Vec::new();
        if view.has_alarm("CORRUPT") {
            ids = corruption::list_silent_voters(view, self.corrupt_alarms()?)?;
        }

        let outliers = self.etcd_data()?.select_outliers(view)?;
        ids.extend(outliers.iter().map(|member| member.id));
        ids.sort_unstable();
        Ok(ids)
    }

    /// Returns the result of comparing the data of the healthy voters.
    pub fn etcd_data(&self) -> PlanResult<&DataAgreement> {
        self.etcd()?;
        self.observe(&["etcd_data"], async |reader| {
            DataAgreement::read(reader.etcd().await?, reader.state.etcd()?).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PlantedState;

    #[test]
    fn an_unreadable_lock_is_unknown_and_refuses_nothing() {
        let cluster = PlantedState::load_cluster("units-healthy");
        let mut state = PlantedState::new(&cluster.cx);
        assert!(!state.result(ClusterState::etcd_status).is_lock_unknown);

        state.plant_failure(&["lock_holder"]);
        assert!(state.result(ClusterState::etcd_status).is_lock_unknown);
    }
}
