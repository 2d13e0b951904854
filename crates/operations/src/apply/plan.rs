//! Turns differences into ordered steps, or refuses them. No I/O.
//!
//! Hosts that are down leave first, because etcd adds no member while a voter is dead. New hosts
//! join before healthy ones leave, so that neither capacity nor failure tolerance drops. The
//! upgrade comes last: its drains can use the new nodes, and it skips the nodes that leave.

use super::ApplyOptions;
use super::action::ApplyAction;
use super::compare::{ClusterDrift, DifferenceKind};
use super::facts::{DeclaredHost, DriftFacts, MemberStanding, SurplusHost};
use kopsrun_cluster::etcd::quorum::{MembershipChange, VoterCount, may_remove};
use kopsrun_facts::configuration::CLUSTER;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::{suggest_command, suggest_options};
use kopsrun_step_engine::wording::count_of;

/// The number of voters that must remain when a healthy voter leaves, as in `remove-node`.
const MIN_VOTERS: usize = 3;

#[derive(Debug, Default)]
pub(super) struct ApplyPlan {
    pub(super) actions: Vec<ApplyAction>,
    pub(super) notes: Vec<String>,
    /// The etcd voters after the last action.
    voters: Option<VoterCount>,
}

pub(super) fn plan(
    facts: &DriftFacts,
    drift: &ClusterDrift,
    options: &ApplyOptions,
) -> Result<ApplyPlan, OperationError> {
    if let Some((first, others)) = drift.problems.split_first() {
        return Err(OperationError::new(first.to_string()).hints(others.iter().cloned()));
    }

    let mut plan = ApplyPlan {
        voters: facts.voters,
        ..ApplyPlan::default()
    };
    let leaving = plan.choose_leaving(facts, options)?;
    for host in leaving.iter().filter(|host| host.is_down) {
        plan.remove_host(host)?;
    }

    // Move the endpoint early: new nodes get the new one, and a node that was the old one can
    // leave.
    let hosts = drift.hosts_with(DifferenceKind::Endpoint);
    plan.add(DifferenceKind::Endpoint, hosts, false);

    let joining = drift.hosts_with(DifferenceKind::Join);
    let (mut servers, workers): (Vec<_>, Vec<_>) = joining
        .iter()
        .filter_map(|name| facts.host(name))
        .partition(|host| host.wants_control_plane || host.wants_member);
    // etcd has one learner at a time, and an API server needs its etcd.
    servers.sort_by_key(|host| (host.member.is_none(), !host.wants_member));
    for host in servers {
        plan.join_server(host)?;
    }
    let workers = workers.iter().map(|host| host.name.clone());
    plan.add(DifferenceKind::Join, workers.collect(), false);

    // Set labels before any drain, because they decide where the pods go.
    let hosts = drift.hosts_with(DifferenceKind::Relabel);
    plan.add(DifferenceKind::Relabel, hosts, false);
    for host in leaving.iter().filter(|host| !host.is_down) {
        plan.remove_host(host)?;
    }

    let hosts = drift.hosts_with(DifferenceKind::Renew);
    plan.add(DifferenceKind::Renew, hosts, false);
    // Change settings before the upgrade, which may require that a flag is removed.
    for (kind, needs_backup) in [
        (
            DifferenceKind::Configure,
            facts.settings.restarts_control_plane,
        ),
        (DifferenceKind::Encrypt, false),
    ] {
        if !drift.hosts_with(kind).is_empty() {
            plan.add(kind, vec![CLUSTER.to_owned()], needs_backup);
        }
    }
    plan.upgrade_nodes(facts, drift, options)?;

    if let Some(voters) = plan.voters.filter(|after| Some(*after) != facts.voters)
        && voters.total.is_multiple_of(2)
    {
        plan.notes.push(format!(
            "etcd will have {} voters: an even number has no more failure tolerance than one voter less",
            voters.total
        ));
    }
    Ok(plan)
}

impl ApplyPlan {
    fn add(&mut self, kind: DifferenceKind, hosts: Vec<String>, needs_backup: bool) {
        if !hosts.is_empty() {
            self.actions.push(ApplyAction {
                kind,
                hosts,
                needs_backup,
                voters: self.voters,
            });
        }
    }

    /// Returns the hosts to remove, in order, and refuses more than `--max-prune`. A truncated
    /// inventory, or that of another cluster, differs from a deliberate deletion only in the number
    /// of hosts.
    fn choose_leaving<'a>(
        &mut self,
        facts: &'a DriftFacts,
        options: &ApplyOptions,
    ) -> Result<Vec<&'a SurplusHost>, OperationError> {
        let mut leaving: Vec<&SurplusHost> = facts.surplus.iter().collect();
        let names = leaving
            .iter()
            .map(|host| host.name.as_str())
            .collect::<Vec<_>>()
            .join(", ");
        let count = leaving.len();
        match options.prune {
            _ if count == 0 => {}
            None => {
                let note = format!("not removed without --prune: {names}");
                self.notes.push(note);
                leaving.clear();
            }
            Some(_) if options.is_limited => {
                return Err(OperationError::new("--prune can't be used with --limit"));
            }
            Some(most) if count > most => {
                return Err(OperationError::new(format!(
                    "{} would be removed, but --max-prune is {most}: {names}",
                    count_of(count, "host")
                ))
                .hint(
                    "check that the inventory is complete, and that it is the one of this cluster",
                )
                .hint(
                    suggest_options("if all of them are to be removed", "--max-prune")
                        .value(&count),
                ));
            }
            Some(_) => {}
        }

        // A half-removed host goes first, and control-plane nodes go last.
        leaving.sort_by_key(|host| {
            (
                !host.is_half_removed,
                host.is_control_plane,
                host.member.is_some(),
            )
        });
        Ok(leaving)
    }

    fn change_voters(
        &mut self,
        change: impl FnOnce(VoterCount) -> Result<VoterCount, OperationError>,
    ) -> Result<(), OperationError> {
        self.voters = self.voters.map(change).transpose()?;
        Ok(())
    }

    fn remove_host(&mut self, host: &SurplusHost) -> Result<(), OperationError> {
        let name = &host.name;
        self.change_voters(|current| {
            let after = match host.member {
                None => Ok(current),
                Some(MemberStanding::Learner) => current.step(MembershipChange::RemoveLearner),
                Some(MemberStanding::Dead) => may_remove(current, true),
                Some(MemberStanding::Healthy) if current.total <= MIN_VOTERS => {
                    return Err(OperationError::new(format!(
                        "{name} can't be removed: etcd would have {}, with a failure tolerance of 0",
                        count_of(current.total.saturating_sub(1), "voter")
                    ))
                    .hint("put it back into the inventory, or add another etcd host in its place"));
                }
                Some(MemberStanding::Healthy) => may_remove(current, false),
            };
            after.map_err(|why| OperationError::new(format!("{name} can't be removed: {why}")))
        })?;
        let needs_backup = host.member.is_some() && !host.is_down;
        self.add(DifferenceKind::Remove, vec![name.clone()], needs_backup);
        Ok(())
    }

    fn join_server(&mut self, host: &DeclaredHost) -> Result<(), OperationError> {
        let name = &host.name;
        self.change_voters(|current| {
            let after = match host.member {
                None if host.wants_member && (current.dead() > 0 || current.learners > 0) => {
                    return Err(OperationError::new(format!(
                        "{name} can't join etcd while a member is unhealthy or a learner"
                    ))
                    .hint(suggest_command("see which", "kopsrun etcd status")));
                }
                None if host.wants_member => current
                    .step(MembershipChange::AddLearner)
                    .and_then(|current| current.step(MembershipChange::Promote)),
                Some(MemberStanding::Learner) => current.step(MembershipChange::Promote),
                _ => Ok(current),
            };
            after.map_err(|why| OperationError::new(format!("{name} can't join etcd: {why}")))
        })?;
        self.add(DifferenceKind::Join, vec![name.clone()], host.wants_member);
        Ok(())
    }

    fn upgrade_nodes(
        &mut self,
        facts: &DriftFacts,
        drift: &ClusterDrift,
        options: &ApplyOptions,
    ) -> Result<(), OperationError> {
        let outdated = drift.hosts_with(DifferenceKind::Upgrade);
        if outdated.is_empty() {
            return Ok(());
        }
        let Some(version) = facts.version else {
            return Ok(());
        };

        // A new node joins with the version of the existing nodes, so it needs the upgrade too.
        let is_meant = |host: &&DeclaredHost| {
            outdated.contains(&host.name) || host.wants_node && host.node.is_none()
        };
        let hosts: Vec<&DeclaredHost> = facts.hosts.iter().filter(is_meant).collect();
        if let Some(server) = facts.surplus.iter().find(|host| host.is_control_plane)
            && options.prune.is_none()
        {
            return Err(OperationError::new(format!(
                "the control-plane node {} is not in the inventory's groups, so it would keep its old version",
                server.name
            ))
            .hint(suggest_options("put it back into the inventory, or remove it", "--prune")));
        }

        let control_plane_hosts = hosts.iter().filter(|host| host.wants_control_plane);
        let oldest = control_plane_hosts
            .clone()
            .filter_map(|host| Some(host.node.as_ref()?.kubelet))
            .min();
        if let Some(oldest) = oldest.filter(|oldest| oldest.minor + 1 < version.minor)
            && options.via.is_empty()
        {
            return Err(OperationError::new(format!(
                "the control plane runs v{oldest}, and can't skip a minor version on its way to v{version}"
            ))
            .hint("raise `kube_version` by one minor version at a time, or name the releases in between with --via"));
        }

        let names = hosts.iter().map(|host| host.name.clone()).collect();
        self.add(
            DifferenceKind::Upgrade,
            names,
            control_plane_hosts.count() > 0,
        );
        Ok(())
    }
}
