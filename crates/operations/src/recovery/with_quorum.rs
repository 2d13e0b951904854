//! Plans a recovery while etcd has quorum: which members are started, removed or replaced, and
//! which alarms are cleared.

use super::{DisasterFacts, RecoveryAction, RecoveryPlan};
use kopsrun_backup::snapshot::StoredDatabase;
use kopsrun_cluster::ClusterView;
use kopsrun_cluster::etcd::wal::WalIdentity;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_facts::etcd::{host_members, status};
use kopsrun_state::{PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, groups};
use kopsrun_steps::update_apiservers;

/// The repair that a reachable host of the etcd group needs.
enum MemberRepair {
    None,
    /// The member or a control-plane component is stopped.
    Start,
    /// The host has a member, but its replacement is not complete.
    FinishReplacement,
    /// The member with this ID has lost its data and has started empty, so etcd crashes there.
    RemoveEmptied(u64),
    /// The host has no member of the running cluster. `is_lost` is true if its old member can't run.
    Replace {
        is_lost: bool,
    },
}

impl DisasterFacts<'_> {
    /// Checks the data of a member that is not serving. Refuses if it is damaged, so that it is not
    /// started, or if it is ahead of the running etcd, so that it is not discarded.
    pub(super) fn check_idle_disk(
        &self,
        host: &RestoreHost,
        identity: WalIdentity,
        view: &ClusterView,
        revision: i64,
    ) -> PlanResult<()> {
        let name = &host.name;
        let listed = view.by_id(identity.member);
        if listed.is_some_and(|seen| seen.status.is_some() || seen.member.learner) {
            return Ok(());
        }

        let failure = match self.state.host(name).stored_database(host)? {
            Ok(stored) if listed.is_some() || stored.revision <= revision => return Ok(()),
            Ok(stored) if stored.removed.contains(&identity.member) => return Ok(()),
            Ok(stored) => OperationError::new(format!(
                "{name} has data up to revision {}, but the running etcd is only at revision {revision}",
                stored.revision
            ))
            .hint("if its member was removed because its data differed, that revision is wrong: discard the data")
            .hint(suggest_command("to keep the newer data, stop the running etcd, then", "kopsrun recover --from").value(&name)),
            Err(why) => OperationError::new(format!("the etcd data on {name} is damaged: {why}")),
        };
        let hint = self.advise_discarding(&format!("to discard the data on {name}"), view, name);
        Err(failure.hint(hint).into())
    }

    /// Returns a hint on how to discard the data of `host`. During a NOSPACE alarm it
    /// does not suggest `replace-node`, which would refuse and refer back to `recover`.
    fn advise_discarding(&self, purpose: &str, view: &ClusterView, host: &str) -> OperatorHint {
        if !view.has_alarm("NOSPACE") {
            return suggest_command(purpose, "kopsrun replace-node")
                .value(host)
                .words("--discard-data");
        }
        match host_members::find_member(self.site, view, host).filter(|seen| !seen.healthy()) {
            Some(seen) => suggest_command(
                format!("{purpose}, first remove its member"),
                "kopsrun etcd remove",
            )
            .value(&format!("{:x}", seen.member.id)),
            None => suggest_command(
                format!("{purpose}, first clear the NOSPACE alarm"),
                "kopsrun etcd reclaim",
            ),
        }
    }

    fn list_serving_hosts(&self, view: &ClusterView) -> Vec<&String> {
        let data = self.data.iter();
        let serving = data.filter(|(_, identity)| identity.cluster == view.cluster_id);
        serving.map(|(host, _)| &host.name).collect()
    }

    /// Checks that the running etcd is the cluster that the disks and the controller know.
    fn check_running_cluster(&self, view: &ClusterView, revision: i64) -> PlanResult<()> {
        self.check_kube_system()?;

        // With an empty disk, kubeadm's first member starts a new cluster of its own. No other
        // member may join that cluster.
        if let Some(seen) = self.known.filter(|seen| seen.revision > revision) {
            return Err(OperationError::new(format!(
                "the running etcd has restarted empty or from older data: it is at revision {revision}, but the cluster had reached {}",
                seen.revision
            ))
            .hint(format!(
                "stop etcd on {} and move its data directory aside, then run this command again",
                list_some(self.list_serving_hosts(view))
            )).into());
        }

        if let Some((host, identity)) = self
            .data
            .iter()
            .find(|(_, identity)| identity.cluster != view.cluster_id)
        {
            if !self.state.is_for_report() {
                self.check_idle_disk(host, *identity, view, revision)?;
            }
            let host = &host.name;
            return Err(OperationError::new(format!(
                "{host} has data of a different etcd cluster than the running one"
            ))
            .hint(self.advise_discarding(
                &format!("to keep the running cluster and discard the data on {host}"),
                view,
                host,
            ))
            .hint(
                suggest_command(
                    format!("to keep the data on {host} instead, stop the running members, then"),
                    "kopsrun recover --from",
                )
                .value(&host),
            )
            .into());
        }
        Ok(())
    }

    /// Plans to remove and replace the members whose data differs from the others. Returns false if
    /// all members have the same data and there is no CORRUPT alarm.
    fn plan_for_outliers(&self, view: &ClusterView, plan: &mut RecoveryPlan) -> PlanResult<bool> {
        let ids = self.state.etcd_outliers()?;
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
            .extend(hosts.map(|(host, _)| RecoveryAction::ReplaceNode(host.name.clone())));
        Ok(true)
    }

    pub(super) fn with_quorum(&self, plan: &mut RecoveryPlan) -> PlanResult<()> {
        let etcd = self.state.etcd_status()?;
        status::refuse_split(etcd.split.as_deref())?;
        let view = &etcd.view;

        let revision = view.revision();
        self.check_running_cluster(view, revision)?;
        if self.plan_for_outliers(view, plan)? {
            return Ok(());
        }
        for (host, identity) in &self.data {
            self.check_idle_disk(host, *identity, view, revision)?;
        }

        let voters = view.voters();
        plan.notes.push(format!(
            "etcd is available: {} of {} voters are healthy",
            voters.healthy, voters.total
        ));
        self.plan_for_members(view, plan)?;

        // Kubernetes comes before the lost members, because their replacement may need it.
        if view.alarms.is_empty()
            && !plan.actions.contains(&RecoveryAction::StartEtcd)
            && let Some(action) = self.choose_action_beside_etcd(&mut plan.notes)?
        {
            plan.actions.insert(0, action);
        }

        let unhealthy = view.members.iter().filter(|seen| !seen.healthy());
        plan.problems.extend(unhealthy.map(|seen| {
            suggest_command(
                format!("etcd member {} isn't healthy; see why", seen.member.label()),
                "kopsrun doctor",
            )
        }));
        plan.problems.extend(
            view.alarms
                .iter()
                .map(|alarm| OperatorHint::from(format!("etcd has raised an alarm: {alarm}"))),
        );

        if plan.actions.is_empty() {
            self.check_nodes(plan)?;
        }

        // Update the API servers only if all else is healthy: the member of a host that is down may
        // come back, and each restart takes one more API server out of service.
        if plan.actions.is_empty() && plan.problems.is_empty() {
            self.plan_for_api_servers(view, plan)?;
        }
        self.check_unread_stores(plan)
    }

    /// Plans to start, remove and replace members, and to clear a NOSPACE alarm.
    fn plan_for_members(&self, view: &ClusterView, plan: &mut RecoveryPlan) -> PlanResult<()> {
        let repairs = collect_all(self.hosts.iter().map(|name| self.find_repair(view, name)))?;

        let mut stopped = false;
        let mut missing = Vec::new();
        let mut lost = self.fenced.to_vec();
        lost.retain(|host| !self.hosts.contains(host));
        for (name, repair) in self.hosts.iter().zip(repairs) {
            match repair {
                MemberRepair::None => {}
                MemberRepair::Start => stopped = true,
                // Finish a partial replacement first, because etcd allows only one learner.
                MemberRepair::FinishReplacement => missing.insert(0, name.clone()),
                MemberRepair::RemoveEmptied(id) => {
                    plan.notes
                        .push(format!("etcd on {name} has lost its data, and can't run"));
                    plan.actions
                        .push(RecoveryAction::RemoveMember(format!("{id:x}")));
                    missing.push(name.clone());
                }
                MemberRepair::Replace { is_lost } => {
                    missing.push(name.clone());
                    if is_lost {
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
        let in_the_way = self.members_in_the_way(view, &lost, next, is_full || !missing.is_empty());
        plan.actions
            .extend(in_the_way.map(|id| RecoveryAction::RemoveMember(format!("{id:x}"))));

        if is_full && plan.actions.is_empty() {
            check_can_reclaim(view)?;
        }
        if is_full {
            plan.actions.push(RecoveryAction::Reclaim);
        }
        plan.actions
            .extend(missing.into_iter().map(RecoveryAction::ReplaceNode));
        Ok(())
    }

    fn find_repair(&self, view: &ClusterView, name: &str) -> PlanResult<MemberRepair> {
        let host = self.state.host(name);
        let mut member = None;
        if let Some((found, identity)) = self.data.iter().find(|(found, _)| found.name == name) {
            if host.has_moved(&found.settings)? {
                return Ok(MemberRepair::Replace { is_lost: true });
            }
            member = view.by_id(identity.member);
        }
        let Some(seen) = member else {
            let is_lost = !host.may_run_etcd()?;
            return Ok(MemberRepair::Replace { is_lost });
        };

        if seen.member.learner
            || self.is_being_replaced(name)
            || self.state.lacks_node(self.site, name)?
        {
            Ok(MemberRepair::FinishReplacement)
        } else if seen.status.is_none() && self.has_applied_nothing(name)? {
            Ok(MemberRepair::RemoveEmptied(seen.member.id))
        } else if !seen.healthy() || host.control_plane_fault()?.is_some() {
            Ok(MemberRepair::Start)
        } else {
            Ok(MemberRepair::None)
        }
    }

    /// Returns true if the host's database is a new one. A kubelet or systemd starts a member again
    /// that has lost its data. It gets its old ID, and the leader takes its log for granted.
    fn has_applied_nothing(&self, name: &str) -> PlanResult<bool> {
        let Some((host, _)) = self.data.iter().find(|(host, _)| host.name == name) else {
            return Ok(false);
        };
        let stored = self.state.host(name).stored_database(host)?.as_ref();
        Ok(stored.is_ok_and(StoredDatabase::is_new))
    }

    /// Returns true if an API server has an outdated list for events. If the etcd for events can't
    /// be read, notes that once. The caller names the hosts that can't be read.
    fn has_outdated_events_lists(
        &self,
        hosts: &[String],
        plan: &mut RecoveryPlan,
    ) -> PlanResult<bool> {
        for name in hosts {
            if self.state.host(name).machine().attempt()?.is_err() {
                continue;
            }
            let answer = update_apiservers::has_outdated_events_list(self.site, name, self.state);
            match answer.attempt()? {
                Ok(false) => {}
                Ok(true) => return Ok(true),
                Err(why) => {
                    let note = format!("--etcd-servers-overrides was not checked: {why}");
                    plan.notes.push(note);
                    break;
                }
            }
        }
        Ok(false)
    }

    /// Plans to update the API servers if one of them runs with other etcd members than `view` has.
    fn plan_for_api_servers(&self, view: &ClusterView, plan: &mut RecoveryPlan) -> PlanResult<()> {
        let hosts = groups::control_plane_hosts(self.site);
        // A host that can't be read must not keep the recovery from ending.
        let answers = collect_all(hosts.iter().map(|name| {
            update_apiservers::is_outdated(self.site, view, self.state.host(name)).attempt()
        }))?;

        if answers.contains(&Ok(true)) || self.has_outdated_events_lists(&hosts, plan)? {
            plan.actions.push(RecoveryAction::UpdateEtcdServers);
        }
        for (name, answer) in hosts.iter().zip(answers) {
            if let Err(why) = answer
                && !self.fenced.contains(name)
            {
                plan.notes.push(format!(
                    "--etcd-servers of the API server on {name} was not checked: {why}"
                ));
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
fn check_can_reclaim(view: &ClusterView) -> Result<(), OperationError> {
    let Some(seen) = view.members.iter().find(|seen| !seen.healthy()) else {
        return Ok(());
    };
    Err(OperationError::new(format!(
        "the NOSPACE alarm can't be cleared while etcd member {} is unhealthy",
        seen.member.label()
    ))
    .hint(
        suggest_command(
            "start the member, or remove it if it is lost",
            "kopsrun etcd remove",
        )
        .value(&format!("{:x}", seen.member.id)),
    ))
}
