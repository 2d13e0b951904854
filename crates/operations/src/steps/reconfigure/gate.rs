//! Whether the cluster can do without the components of one host for a while.

use super::{PAUSE, Reconfigure};
use crate::engine::{StepFailure, groups};
use crate::facts::etcd::host_members;
use crate::facts::etcd::status;
use crate::facts::node::api;
use crate::steps::members;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::{ClusterView, ObservedMember};
use kopsrun_journal::EventSink;
use std::time::Duration;

/// How long the cluster may take to recover from the host before this one.
const SETTLE: Duration = Duration::from_secs(60);

/// What must hold before a component stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GateRule {
    /// etcd keeps its quorum, and another API server is ready. A cluster with only one of either has no choice.
    KeepServing,
    /// For a new etcd version on the member with this id: all others are healthy, and there is no alarm
    /// (<https://etcd.io/docs/latest/upgrades/>). Of two members one may restart, which takes seconds.
    AllMembersHealthy(u64),
    /// Nothing: the other hosts may be down because they need the same change. An outage gets a warning.
    Repair,
}

/// What has to serve again after the change.
#[derive(Default)]
pub(super) struct ServingBefore {
    /// The id of the host's etcd member, if that is healthy.
    pub(super) member: Option<u64>,
    /// The host's API server is ready.
    pub(super) has_api_server: bool,
}

impl Reconfigure<'_> {
    /// Waits until the rule holds, and takes the etcd leadership away from the host.
    pub(super) async fn pass_gate(&self) -> Result<ServingBefore, StepFailure> {
        if self.gate == GateRule::Repair {
            if let Ok(Some(why)) = self.find_obstacle().await {
                let text = format!("{why}: the service pauses during this restart");
                self.cx.warn(Some(self.host), text);
            }
        } else {
            let look = async || {
                let obstacle = self.find_obstacle().await;
                Ok((obstacle.unwrap_or_else(|error| Some(error.message))).map_or(Ok(()), Err))
            };
            let late = |why| StepFailure::new(why).hint("see what to do: kopsrun doctor");
            let what = format!("the cluster to allow a restart on {}", self.host);
            (self.cx.wait().until(&what, (PAUSE, SETTLE), look, late)).await?;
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
        // An API server may know no other member than the one beside it.
        before.has_api_server = (restarts_etcd
            || self.restarts.contains(&ComponentKind::ApiServer))
            && api::answers(&self.cx.site, self.host).await;
        Ok(before)
    }

    /// Why the components may not stop now; none: they may.
    ///
    /// # Errors
    /// etcd can't be asked.
    pub(crate) async fn find_obstacle(&self) -> Result<Option<String>, StepFailure> {
        // etcd comes first, as the cause: API servers stall for a while after a member has fallen silent.
        if self.restarts.contains(&ComponentKind::Etcd) {
            let (etcd, _) = status::open(&self.cx.site).await?;
            let view = etcd.cluster_view().await?;
            if let Some(why) = find_etcd_obstacle(&view, self.find_member(&view), self.gate) {
                return Ok(Some(why));
            }
        }
        let is_last =
            self.restarts.contains(&ComponentKind::ApiServer) && self.is_last_api_server().await;
        Ok(is_last.then(|| "no other API server is ready".to_owned()))
    }

    /// One that is down already takes nothing away.
    async fn is_last_api_server(&self) -> bool {
        let site = &self.cx.site;
        let mut others = groups::control_plane_hosts(site);
        others.retain(|other| other != self.host);
        for other in &others {
            if api::answers(site, other).await {
                return false;
            }
        }
        !others.is_empty() && api::answers(site, self.host).await
    }

    pub(super) fn find_member<'v>(&self, view: &'v ClusterView) -> Option<&'v ObservedMember> {
        match self.gate {
            GateRule::AllMembersHealthy(id) => view.by_id(id),
            _ => host_members::find_member(&self.cx.site, view, self.host),
        }
    }
}

/// Why the member `own` may not stop. None for `own`: it is not known which one that is.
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
    use crate::test_cluster::view_of;

    /// `health`: a `+` or `-` for each member. The first one restarts.
    fn may_restart(health: &str, rule: GateRule) -> bool {
        let view = view_of(health);
        find_etcd_obstacle(&view, view.by_id(1), rule).is_none()
    }

    /// k0sctl goes from controller to controller when their API servers answer, and doesn't look at etcd.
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
