//! Whether the cluster bears it that a node goes out of service now: looked at before each, because the last one may have gone
//! badly, and others change things too.

use super::upgrade_context::{UpgradeContext, UpgradeTarget};
use crate::engine::StepFailure;
use crate::engine::poll::poll_until;
use crate::etcd::members;
use crate::etcd::status;
use crate::node::disruption_budget::BudgetNode;
use crate::node::drain::takes_pods;
use crate::node::replace::GROUP;
use crate::node::{self, api};
use kopsrun_cluster::etcd::quorum::VoterCount;
use std::time::Duration;

/// How long the cluster may take to get well after the last node.
const SETTLE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_secs(1);

impl UpgradeContext {
    pub(super) async fn can_take_down(&self, wave: &[&UpgradeTarget]) -> Result<(), StepFailure> {
        let look = async || {
            Ok(match self.burden(wave).await {
                Ok(None) => Ok(()),
                Ok(Some(why)) => Err(why),
                Err(error) => Err(error.message),
            })
        };
        let late = |why| StepFailure::new(why).hint("to look at the cluster: kopsrun status");
        poll_until(look, (PAUSE, SETTLE), &self.stop, late).await
    }

    /// What would be too much; none: nothing.
    async fn burden(&self, wave: &[&UpgradeTarget]) -> Result<Option<String>, StepFailure> {
        if let Some(plane) = wave.iter().find(|target| target.plane) {
            return self.burden_of_plane(plane).await;
        }
        let names: Vec<&str> = wave.iter().map(|target| target.name.as_str()).collect();
        let all = self.kube.nodes().await?;
        let workers = all.iter().filter(|node| {
            let mut planes = self.planes.iter();
            !planes.any(|(name, _)| name == node::name(node))
        });
        let members: Vec<BudgetNode> = workers
            .map(|node| BudgetNode {
                name: node::name(node).to_owned(),
                zone: node::zone(node),
                serves: takes_pods(node),
                waits: names.contains(&node::name(node)),
            })
            .collect();
        if self.options.budget.wave(&members).len() == names.len() {
            return Ok(None);
        }
        let out = members.iter().filter(|member| !member.serves);
        let out: Vec<&str> = out.map(|member| member.name.as_str()).collect();
        Ok(Some(format!(
            "no more nodes may be out of service: {} are",
            out.join(", ")
        )))
    }

    /// Another API server has to serve, and etcd has to bear the loss of a member.
    async fn burden_of_plane(&self, target: &UpgradeTarget) -> Result<Option<String>, StepFailure> {
        let others = || self.planes.iter().filter(|(name, _)| *name != target.name);
        let mut serves = others().next().is_none();
        for (_, host) in others() {
            serves = serves || api::answers(&self.site, host).await;
        }
        if !serves {
            return Ok(Some("no other API server is ready".to_owned()));
        }
        if (self.site.inventory.group_hosts(GROUP)).is_none_or(|members| members.is_empty()) {
            return Ok(None);
        }
        let (etcd, _) = status::open(&self.site).await?;
        let view = etcd.cluster_view().await?;
        let own = members::of_host(&self.site, &view, &target.host);
        // One that is broken already takes nothing away.
        Ok(match own.is_some_and(|member| !member.healthy()) {
            true => None,
            false => no_loss(view.voters()),
        })
    }
}

/// Why no member may stop for a while now. A single one has nobody to lose.
fn no_loss(voters: VoterCount) -> Option<String> {
    (voters.total > 1 && voters.tolerance() < 1).then(|| {
        format!(
            "etcd bears no loss: {} of {} voters are healthy",
            voters.healthy, voters.total
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// k0sctl goes from controller to controller when their API servers answer, and doesn't look at etcd.
    #[test]
    fn k0sctl_upgrades_a_controller_while_etcd_bears_no_loss() {
        let bears = |total, healthy| {
            let learners = 0;
            let voters = VoterCount {
                total,
                healthy,
                learners,
            };
            no_loss(voters).is_none()
        };
        assert!(bears(3, 3) && bears(5, 4) && bears(1, 1));
        assert!(!bears(3, 2) && !bears(2, 2) && !bears(5, 3));
    }
}
