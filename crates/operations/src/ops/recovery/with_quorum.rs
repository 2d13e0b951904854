//! Plans a recovery while etcd has quorum: which members are started, removed or replaced, and
//! which alarms are cleared.

use super::{DisasterFacts, RecoveryAction, RecoveryPlan};
use crate::engine::{StepFailure, groups};
use crate::facts::control_plane;
use crate::facts::etcd::detect_quorum;
use crate::facts::etcd::host_members;
use crate::facts::etcd::{corruption, status, stored_data};
use crate::steps::update_apiservers;
use kopsrun_cluster::ClusterView;

impl DisasterFacts<'_> {
    /// Checks the data of members that are not serving. Refuses if it is damaged, so that it is not
    /// started, or if it is ahead of the running etcd, so that it is not discarded.
    async fn check_idle_disks(&self, view: &ClusterView, revision: i64) -> Result<(), StepFailure> {
        for (host, identity) in &self.data {
            let name = &host.remote.name;
            let listed = view.by_id(identity.member);
            if listed.is_some_and(|seen| seen.status.is_some() || seen.member.learner) {
                continue;
            }

            let failure = match stored_data::database(self.site, host).await? {
                Ok(stored) if listed.is_some() || stored.revision <= revision => continue,
                Ok(stored) if stored.removed.contains(&identity.member) => continue,
                Ok(stored) => StepFailure::new(format!(
                    "{name} has data up to revision {}, but the running etcd is only at revision {revision}",
                    stored.revision
                ))
                .hint("if its member was removed because its data differed, that revision is wrong: discard the data")
                .hint(format!(
                    "to keep the newer data, stop the running etcd, then: kopsrun recover --from {name}"
                )),
                Err(why) => StepFailure::new(format!("the etcd data on {name} is damaged: {why}")),
            };
            let way = self.advise_discarding(view, name);
            return Err(failure.hint(format!("to discard the data on {name}{way}")));
        }
        Ok(())
    }

    /// Returns the end of a hint on how to discard the data of `host`. During a NOSPACE alarm it
    /// does not suggest `replace-node`, which would refuse and refer back to `recover`.
    fn advise_discarding(&self, view: &ClusterView, host: &str) -> String {
        if !view.has_alarm("NOSPACE") {
            return format!(": kopsrun replace-node {host} --discard-data");
        }
        match host_members::find_member(self.site, view, host).filter(|seen| !seen.healthy()) {
            Some(seen) => format!(
                ", first remove its member: kopsrun etcd remove {:x}",
                seen.member.id
            ),
            None => ", first clear the NOSPACE alarm: kopsrun etcd reclaim".to_owned(),
        }
    }

    /// Checks that the running etcd is the cluster that the disks and the controller know.
    fn check_running_cluster(&self, view: &ClusterView, revision: i64) -> Result<(), StepFailure> {
        // With an empty disk, kubeadm's first member starts a new cluster of its own. No other
        // member may join that cluster.
        if let Some(seen) = self.known.as_ref().filter(|seen| seen.revision > revision) {
            return Err(StepFailure::new(format!(
                "the running etcd has restarted empty or from older data: it is at revision {revision}, but the cluster had reached {}",
                seen.revision
            ))
            .hint("stop that etcd and move its data directory aside, then run this command again"));
        }

        if let Some((host, _)) = self
            .data
            .iter()
            .find(|(_, identity)| identity.cluster != view.cluster_id)
        {
            let host = &host.remote.name;
            return Err(StepFailure::new(format!(
                "{host} has data of a different etcd cluster than the running one"
            ))
            .hint(format!(
                "to keep the running cluster and discard the data on {host}{}",
                self.advise_discarding(view, host)
            ))
            .hint(format!(
                "to keep the data on {host} instead, stop the running members, then: kopsrun recover --from {host}"
            )));
        }
        Ok(())
    }

    /// Plans to remove and replace the members whose data differs from the others. Returns false if
    /// all members have the same data and there is no CORRUPT alarm.
    async fn plan_for_outliers(
        &self,
        view: &ClusterView,
        plan: &mut RecoveryPlan,
    ) -> Result<bool, StepFailure> {
        let ids = corruption::outliers(&status::open_through(&self.remotes).await?, view).await?;
        let has_alarm = view.has_alarm("CORRUPT");
        if ids.is_empty() && !has_alarm {
            return Ok(false);
        }

        plan.actions.push(RecoveryAction::RemoveCorrupt {
            ids: ids.clone(),
            has_alarm,
        });
        let hosts = self
            .data
            .iter()
            .filter(|(_, identity)| ids.contains(&identity.member));
        plan.actions
            .extend(hosts.map(|(host, _)| RecoveryAction::ReplaceNode(host.remote.name.clone())));
        Ok(true)
    }

    pub(super) async fn with_quorum(&self, plan: &mut RecoveryPlan) -> Result<(), StepFailure> {
        let status::EtcdStatus { view, split, .. } = status::etcd(self.site).await?;
        if let Some(split) = split {
            return Err(StepFailure::new(split).hint(status::SPLIT_ADVICE));
        }

        let revision = view
            .members
            .iter()
            .filter_map(|seen| Some(seen.status.as_ref()?.revision))
            .max()
            .unwrap_or_default();
        self.check_running_cluster(&view, revision)?;
        if self.plan_for_outliers(&view, plan).await? {
            return Ok(());
        }
        self.check_idle_disks(&view, revision).await?;
        let voters = view.voters();
        plan.notes.push(format!(
            "etcd is available: {} of {} voters are healthy",
            voters.healthy, voters.total
        ));

        let mut stopped = false;
        let mut missing = Vec::new();
        let mut lost = self.fenced.to_vec();
        for remote in &self.remotes {
            let name = &remote.name;
            lost.retain(|host| host != name);
            let disk = self.data.iter().find(|(host, _)| host.remote.name == *name);
            let has_moved = match disk {
                Some((host, _)) => stored_data::has_moved(self.site, remote, &host.settings).await,
                None => false,
            };
            let member = match disk {
                Some((_, identity)) if !has_moved => view.by_id(identity.member),
                _ => None,
            };
            match member {
                Some(seen)
                    if !seen.member.learner
                        && !self.is_being_replaced(name)
                        && !crate::facts::node::lacks_node(self.site, name).await =>
                {
                    stopped |=
                        !seen.healthy() || control_plane::why_not_serving(remote).await?.is_some();
                }
                // Finish a partial replacement first, because etcd allows only one learner.
                Some(_) => missing.insert(0, name.clone()),
                None => {
                    missing.push(name.clone());
                    if has_moved || !detect_quorum::may_run_etcd(remote).await {
                        lost.push(name.clone());
                    }
                }
            }
        }

        if stopped {
            plan.actions.push(RecoveryAction::StartEtcd);
        }
        let is_full = view.has_alarm("NOSPACE");
        // A replacement removes its own dead member. But it needs an etcd without alarms and with
        // no other member down, so those are removed first.
        let next = if is_full { None } else { missing.first() };
        let in_the_way =
            self.members_in_the_way(&view, &lost, next, is_full || !missing.is_empty());
        plan.actions
            .extend(in_the_way.map(|id| RecoveryAction::RemoveMember(format!("{id:x}"))));
        if is_full && plan.actions.is_empty() {
            check_can_reclaim(&view)?;
        }
        if is_full {
            plan.actions.push(RecoveryAction::Reclaim);
        }
        plan.actions
            .extend(missing.into_iter().map(RecoveryAction::ReplaceNode));

        let unhealthy = view.members.iter().filter(|seen| !seen.healthy());
        plan.problems.extend(unhealthy.map(|seen| {
            format!(
                "etcd member {} isn't healthy; see why: kopsrun doctor",
                seen.member.label()
            )
        }));
        plan.problems.extend(
            view.alarms
                .iter()
                .map(|alarm| format!("etcd has raised an alarm: {alarm}")),
        );

        if plan.actions.is_empty() {
            self.check_nodes(plan).await?;
        }

        // Update the API servers only if all else is healthy: the member of a host that is down may
        // come back, and each restart takes one more API server out of service.
        if plan.actions.is_empty() && plan.problems.is_empty() {
            let hosts = groups::control_plane_hosts(self.site);
            let outdated = update_apiservers::find_outdated_hosts(self.site, &view, &hosts).await;
            if !outdated.is_empty() {
                plan.actions.push(RecoveryAction::UpdateEtcdServers);
            }
        }
        Ok(())
    }

    /// Returns the IDs of the unhealthy members to remove: learners that do not answer and are on
    /// no host of the inventory and, if `has_to_change`, all other learners and the members on
    /// `lost` hosts. The member of `next`, the host that is replaced next, is left out.
    fn members_in_the_way(
        &self,
        view: &ClusterView,
        lost: &[String],
        next: Option<&String>,
        has_to_change: bool,
    ) -> impl Iterator<Item = u64> {
        let id = |host: &str| {
            host_members::find_member(self.site, view, host).map(|seen| seen.member.id)
        };
        let owned: Vec<u64> = self
            .site
            .inventory
            .hosts()
            .iter()
            .filter_map(|host| id(host))
            .collect();
        let lost: Vec<u64> = lost.iter().filter_map(|host| id(host)).collect();
        let next = next.and_then(|host| id(host));

        let unhealthy = view.members.iter().filter(|seen| !seen.healthy());
        let in_the_way = unhealthy.filter(move |seen| {
            let id = seen.member.id;
            let learner = seen.member.learner;
            Some(id) != next
                && (learner && seen.status.is_none() && !owned.contains(&id)
                    || has_to_change && (learner || lost.contains(&id)))
        });
        in_the_way.map(|seen| seen.member.id)
    }
}

/// Refuses if a member is unhealthy. `etcd reclaim` needs all members, and its own refusal would
/// only refer back to `recover`.
fn check_can_reclaim(view: &ClusterView) -> Result<(), StepFailure> {
    let Some(seen) = view.members.iter().find(|seen| !seen.healthy()) else {
        return Ok(());
    };
    Err(StepFailure::new(format!(
        "the NOSPACE alarm can't be cleared while etcd member {} is unhealthy",
        seen.member.label()
    ))
    .hint(format!(
        "start the member, or remove it if it is lost: kopsrun etcd remove {:x}",
        seen.member.id
    )))
}
