//! Checks that the cluster can do without the components of one host for a while.

use super::{PAUSE, Reconfigure};
use crate::members;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::{ClusterView, ObservedMember};
use kopsrun_facts::etcd::host_members;
use kopsrun_facts::etcd::status;
use kopsrun_facts::node::api;
use kopsrun_journal::EventSink;
use kopsrun_state::{ClusterState, PlanResult, StateReader};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, groups};
use std::time::Duration;

/// The time that the cluster may take to recover from the change of the previous host.
const HEALTHY_LIMIT: Duration = Duration::from_secs(60);

/// The condition that must hold before a component stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GateRule {
    /// etcd keeps its quorum, and another API server is ready. A cluster with only one member, or
    /// only one API server, is exempt from that part.
    KeepServing,
    /// For an etcd upgrade of the member with this id: all other members are healthy, and there is
    /// no alarm (<https://etcd.io/docs/latest/upgrades/>). One of only two members may restart too,
    /// which takes seconds.
    AllMembersHealthy(u64),
    /// No condition, because the other hosts may be down until they get the same change. An outage
    /// only causes a warning.
    Repair,
}

/// The components that were serving before the change, and so must serve again after it.
#[derive(Default)]
pub(super) struct ServingBefore {
    /// The id of the host's etcd member, if that is healthy.
    pub(super) member: Option<u64>,
    /// True if the host's API server is ready.
    pub(super) has_api_server: bool,
}

impl Reconfigure<'_> {
    /// Waits until the rule holds, and transfers the etcd leadership away from the host.
    pub(super) async fn pass_gate(&self) -> Result<ServingBefore, OperationError> {
        if self.gate == GateRule::Repair {
            if let Ok(Some(why)) = self.find_obstacle().await {
                let text = format!("{why}: the service pauses during this restart");
                self.cx.warn(Some(self.host), text);
            }
        } else {
            let probe = async || {
                let obstacle = self.find_obstacle().await;
                let obstacle = obstacle.unwrap_or_else(|error| Some(error.message));
                Ok(obstacle.map_or(Ok(()), Err))
            };
            let on_timeout = |why| {
                OperationError::new(why).hint(suggest_command("see what to do", "kopsrun doctor"))
            };
            let what = format!("the cluster to allow a restart on {}", self.host);
            self.cx
                .wait()
                .until(&what, PAUSE, HEALTHY_LIMIT, probe, on_timeout)
                .await?;
        }

        let mut before = ServingBefore::default();
        let restarts_etcd = self.restarts.contains(&ComponentKind::Etcd);
        if restarts_etcd {
            let (etcd, _) = status::open(&self.cx.site).await?;
            let view = etcd.cluster_view().await?;
            if let Some(own) = self.find_member(&view).filter(|own| own.healthy()) {
                members::move_leader_away(&etcd, &view, own.member.id).await?;
                before.member = Some(own.member.id);
            }
        }

        // A restart of etcd affects the API server too, which may know only the local member.
        before.has_api_server = (restarts_etcd
            || self.restarts.contains(&ComponentKind::ApiServer))
            && api::answers(&self.cx.site, self.host).await;
        Ok(before)
    }

    /// Returns the reason why the components may not stop now, or `None` if they may.
    ///
    /// # Errors
    /// etcd is unreachable.
    pub(crate) async fn find_obstacle(&self) -> Result<Option<String>, OperationError> {
        let cx = self.cx.with_new_clients();
        let mut reader = StateReader::new(&cx);
        Ok(reader.decide(|state| self.find_obstacle_in(state)).await?)
    }

    /// Does the check of [`Self::find_obstacle`] in an observed state.
    pub(crate) fn find_obstacle_in(&self, state: &ClusterState) -> PlanResult<Option<String>> {
        // Check etcd first, since it may be the cause: API servers stall for a while after a member
        // has become unreachable.
        if self.restarts.contains(&ComponentKind::Etcd) {
            let view = state.etcd()?;
            if let Some(why) = find_etcd_obstacle(view, self.find_member(view), self.gate) {
                return Ok(Some(why));
            }
        }

        let is_last =
            self.restarts.contains(&ComponentKind::ApiServer) && self.is_last_api_server(state)?;
        if !is_last {
            return Ok(None);
        }

        for other in groups::control_plane_hosts(&self.cx.site) {
            if state.host(&other).api_server_readiness()?.is_none() {
                let why =
                    format!("no other API server is known to be ready: {other} gave no answer");
                return Ok(Some(why));
            }
        }
        Ok(Some("no other API server is ready".to_owned()))
    }

    /// Returns true if the cluster has several API servers, and only this host's is ready. Stopping
    /// an API server that is already down does no harm.
    fn is_last_api_server(&self, state: &ClusterState) -> PlanResult<bool> {
        let mut others = groups::control_plane_hosts(&self.cx.site);
        others.retain(|other| other != self.host);
        for other in &others {
            if state.host(other).is_api_server_ready()? {
                return Ok(false);
            }
        }
        Ok(!others.is_empty() && state.host(self.host).is_api_server_ready()?)
    }

    pub(super) fn find_member<'v>(&self, view: &'v ClusterView) -> Option<&'v ObservedMember> {
        match self.gate {
            GateRule::AllMembersHealthy(id) => view.by_id(id),
            _ => host_members::find_member(&self.cx.site, view, self.host),
        }
    }
}

/// Returns the reason why the member `own` may not stop, or `None` if it may. `own` is `None` if
/// the host's member is unknown.
fn find_etcd_obstacle(
    view: &ClusterView,
    own: Option<&ObservedMember>,
    rule: GateRule,
) -> Option<String> {
    if let GateRule::AllMembersHealthy(id) = rule {
        let mut others = view.members.iter().filter(|seen| seen.member.id != id);
        let down = others.find(|seen| !seen.healthy());
        let down = down.map(|seen| format!("etcd member {} is down", seen.member.label()));
        return down.or(view.alarms.first().cloned());
    }

    let voters = view.voters();
    let is_needed = own.is_none_or(ObservedMember::healthy) && voters.tolerance() < 1;
    (voters.total > 1 && is_needed).then(|| {
        format!(
            "etcd would lose its quorum if a member stopped: {} of {} voters are healthy",
            voters.healthy, voters.total
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::view_of;

    /// Returns true if the first member may restart. `health` has a `+` or `-` for each member.
    fn may_restart(health: &str, rule: GateRule) -> bool {
        let view = view_of(health);
        find_etcd_obstacle(&view, view.by_id(1), rule).is_none()
    }

    /// k0sctl moves on to the next control-plane node when the API server answers, ignoring etcd.
    #[test]
    fn k0sctl_upgrades_a_controller_while_etcd_bears_no_loss() {
        for health in ["+++", "++++-", "+", "-++"] {
            assert!(may_restart(health, GateRule::KeepServing), "{health}");
        }
        for health in ["++-", "++", "+++--"] {
            assert!(!may_restart(health, GateRule::KeepServing), "{health}");
        }
    }

    #[test]
    fn new_etcd_version_needs_all_other_members() {
        let rule = GateRule::AllMembersHealthy(1);
        assert!(
            ["+++", "-++", "++"]
                .iter()
                .all(|health| may_restart(health, rule))
        );
        assert!(!may_restart("++++-", rule));
    }
}
