//! Finds the hosts that have etcd data, and checks that they can form a quorum. No I/O.

use super::StartEtcdContext;
use kopsrun_cluster::ObservedMember;
use kopsrun_cluster::etcd::quorum::quorum;
use kopsrun_cluster::etcd::wal::WalIdentity;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_facts::etcd::separate_control_planes;
use kopsrun_facts::etcd::stored_data::{self, KnownMembers};
use kopsrun_state::{ClusterHost, ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, RunContext, groups};

/// Returns the hosts to start, with the notes for the plan. Refuses if they can't form a quorum.
pub(super) fn decide(cx: &RunContext, state: &ClusterState) -> PlanResult<StartEtcdContext> {
    let site = &cx.site;
    let separate = state.split_reachable(separate_control_planes::list(site));
    let (hosts, mut notes) = choose_members(site, state)?;

    let (control_plane_hosts, unreachable) = separate?;
    for (name, _) in unreachable {
        notes.push(format!(
            "control-plane node {name} is unreachable and is left out"
        ));
    }

    let names: Vec<&str> = hosts.iter().map(|host| host.name.as_str()).collect();
    notes.insert(
        0,
        format!("hosts with this cluster's etcd data: {}", names.join(", ")),
    );
    Ok(StartEtcdContext {
        cx: cx.clone(),
        hosts,
        control_plane_hosts,
        notes,
    })
}

/// Says whether the member of a reachable host can be started.
enum MemberStart {
    Possible(Box<RestoreHost>, WalIdentity),
    NoSettings,
    NoData,
    /// The machine no longer has the member's address.
    Moved {
        has_data: bool,
    },
}

/// Returns the hosts with data of the cluster, and notes on the other hosts of the etcd group.
fn choose_members(
    site: &ClusterSite,
    state: &ClusterState,
) -> PlanResult<(Vec<RestoreHost>, Vec<String>)> {
    let (reachable, unreachable) = state.split_reachable(groups::require_etcd_hosts(site)?)?;
    let starts = reachable.iter();
    let starts = collect_all(starts.map(|name| check_member(site, state.host(name))))?;

    let mut notes = Vec::new();
    for (name, why) in unreachable {
        notes.push(format!("{name} is unreachable and is left out: {why}"));
    }

    let mut hosts = Vec::new();
    let mut moved = None;
    for (name, start) in reachable.iter().zip(starts) {
        match start {
            MemberStart::Possible(host, identity) => hosts.push((*host, identity)),
            MemberStart::NoSettings => {
                notes.push(format!("{name} has no etcd settings and is left out"));
            }
            MemberStart::NoData => notes.push(format!(
                "{name} has no etcd data and is left out, because it would start a new cluster"
            )),
            MemberStart::Moved { has_data } => {
                if has_data {
                    moved = Some(name);
                }
                notes.push(format!(
                    "{name} no longer has the address of its etcd member and is left out"
                ));
            }
        }
    }

    let clusters = hosts
        .iter()
        .map(|(host, identity)| (host.name.as_str(), identity.cluster));
    check_one_cluster(&clusters.collect::<Vec<_>>())?;

    let names: Vec<String> = hosts.iter().map(|(host, _)| host.name.clone()).collect();
    let census = state.etcd_census(&names)?;
    if census.quorum.is_none() {
        let known = find_known_members(site, &hosts, &census.members, state)?;
        // If a host with data has a new address, report that instead of advising `recover`, which
        // counts that host's data and would advise this command again.
        check_majority(&known, hosts.iter().map(|(_, identity)| *identity))
            .map_err(|few| moved.map_or(few, |host| stored_data::refuse_moved_host(host)))?;
        hosts.retain(|(host, identity)| {
            let is_removed = known.was_removed(identity.member);
            if is_removed {
                notes.push(format!(
                    "{} has the data of a removed member and is left out",
                    host.name
                ));
            }
            !is_removed
        });
    }
    Ok((hosts.into_iter().map(|(host, _)| host).collect(), notes))
}

/// Refuses a member that has data, but that can't be started safely.
fn check_member(site: &ClusterSite, host: ClusterHost<'_>) -> PlanResult<MemberStart> {
    let Some(member) = host.member_host(site.etcd_cluster)? else {
        return Ok(MemberStart::NoSettings);
    };
    if host.has_moved(&member.settings)? {
        let has_data = matches!(member.data, Some(DataDirState::Of(_)));
        return Ok(MemberStart::Moved { has_data });
    }
    let Some(DataDirState::Of(identity)) = member.data else {
        return Ok(MemberStart::NoData);
    };

    if !member.machine.can_run {
        return Err(member.service.refuse_missing_runtime(host.name).into());
    }
    member.service.check_restart(host.name)?;
    Ok(MemberStart::Possible(Box::new(member), identity))
}

/// Returns the members that a running member has `listed`, or else those in the database of the
/// host with the most advanced log, because its member list is the newest.
fn find_known_members(
    site: &ClusterSite,
    hosts: &[(RestoreHost, WalIdentity)],
    listed: &[ObservedMember],
    state: &ClusterState,
) -> PlanResult<KnownMembers> {
    if !listed.is_empty() {
        return Ok(KnownMembers::new(site, listed, None));
    }

    // A log that can't be read counts as the least advanced: etcd may still start from it.
    let hosts = hosts.iter().map(|(host, _)| host);
    let positions = hosts.clone();
    let positions = positions.map(|host| state.host(&host.name).log_position(host).attempt());
    let positions = collect_all(positions)?.into_iter().map(Result::ok);

    let mut stored = None;
    if let Some((host, _)) = hosts.zip(positions).max_by_key(|(_, position)| *position)
        && let Ok(database) = state.host(&host.name).stored_database(host)?
    {
        stored = Some((host, database));
    }
    Ok(KnownMembers::new(site, listed, stored))
}

/// Refuses data of different clusters. `hosts` pairs each host with the cluster ID of its data.
fn check_one_cluster(hosts: &[(&str, u64)]) -> Result<(), OperationError> {
    let Some([(a, ours), (b, theirs)]) = hosts.windows(2).find(|two| two[0].1 != two[1].1) else {
        return Ok(());
    };
    Err(OperationError::new(format!(
        "{a} has data of etcd cluster {ours:x}, but {b} has data of cluster {theirs:x}: they can't form one cluster"
    ))
    .hint(suggest_command("choose the host whose data to keep", "kopsrun recover --from NODE")))
}

fn check_majority(
    known: &KnownMembers,
    disks: impl Iterator<Item = WalIdentity>,
) -> Result<(), OperationError> {
    let available = known.count_voters(disks);
    let all = known.voters();
    if available >= quorum(all) {
        Ok(())
    } else {
        Err(OperationError::new(format!(
            "only {available} of {all} voters are reachable and have their data; {} are needed for quorum",
            quorum(all)
        ))
        .hint(suggest_command("bring the other members back, or if they are lost", "kopsrun recover")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_of_two_clusters_are_not_started() {
        assert!(check_one_cluster(&[("node1", 7), ("node2", 7)]).is_ok());
        let two = check_one_cluster(&[("node1", 7), ("node2", 8), ("node3", 7)])
            .expect_err("two clusters");
        assert!(two.message.contains("can't form one cluster"));
    }

    #[test]
    fn only_the_disks_of_voters_make_a_majority() {
        let disks = |ids: [u64; 2]| {
            ids.map(|member| WalIdentity { member, cluster: 7 })
                .into_iter()
        };
        let known = KnownMembers::Ids {
            voters: vec![1, 2],
            learners: vec![3],
        };
        assert!(check_majority(&known, disks([1, 2])).is_ok());
        assert!(check_majority(&known, disks([1, 3])).is_err(), "a learner");
        assert!(
            check_majority(&known, disks([1, 4])).is_err(),
            "a removed member"
        );
        let few = check_majority(&KnownMembers::Count(4), disks([1, 2])).expect_err("2 of 4");
        assert_eq!(
            few.message,
            "only 2 of 4 voters are reachable and have their data; 3 are needed for quorum"
        );
        assert!(few.hints[0].contains("recover"));
    }
}
