//! Finds the hosts that have etcd data, and checks that they can form a quorum. Changes nothing.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::facts::etcd;
use crate::facts::etcd::detect_quorum;
use crate::facts::etcd::inspect_member_machine::DataDirState;
use crate::facts::etcd::member_host::RestoreHost;
use crate::facts::etcd::stored_data::{self, KnownMembers};
use crate::ops::recover_etcd::select_survivor;
use futures::future::join_all;
use kopsrun_cluster::etcd::quorum::quorum;
use kopsrun_cluster::etcd::wal::WalIdentity;

/// Returns the hosts with data of the cluster, and notes for the plan. Fails if these hosts can't
/// form a quorum.
pub(super) async fn hosts_with_data(
    site: &ClusterSite,
) -> Result<(Vec<RestoreHost>, Vec<String>), StepFailure> {
    let (remotes, unreachable) = etcd::connect_hosts(site, groups::require_etcd_hosts(site)?).await;
    let mut notes = Vec::new();
    for (name, why) in unreachable {
        notes.push(format!("{name} is unreachable and is left out: {why}"));
    }

    let mut hosts = Vec::new();
    let mut moved = None;
    for remote in &remotes {
        let name = &remote.name;
        let Some(host) = stored_data::member_host(remote).await? else {
            notes.push(format!("{name} has no etcd settings and is left out"));
            continue;
        };
        if stored_data::has_moved(site, remote, &host.settings).await {
            if matches!(host.data, Some(DataDirState::Of(_))) {
                moved = Some(name);
            }
            notes.push(format!(
                "{name} no longer has the address of its etcd member and is left out"
            ));
            continue;
        }
        match host.data {
            Some(DataDirState::Of(_)) if !host.machine.can_run => {
                return Err(host.service.refuse_missing_runtime(name));
            }
            Some(DataDirState::Of(identity)) => {
                host.service.check_restart(name)?;
                hosts.push((host, identity));
            }
            _ => notes.push(format!(
                "{name} has no etcd data and is left out, because it would start a new cluster"
            )),
        }
    }

    let clusters = hosts
        .iter()
        .map(|(host, identity)| (host.remote.name.as_str(), identity.cluster));
    check_one_cluster(&clusters.collect::<Vec<_>>())?;

    let remotes: Vec<_> = hosts.iter().map(|(host, _)| host.remote.clone()).collect();
    let census = detect_quorum::majority(site, &remotes).await?;
    if census.quorum.is_none() {
        let newest = if census.members.is_empty() {
            furthest_host(&hosts).await
        } else {
            None
        };
        let stored = match newest {
            Some(host) => stored_data::database(site, host).await?.ok(),
            None => None,
        };
        let known = KnownMembers::new(site, &census.members, newest.zip(stored.as_ref()));
        // If a host with data has a new address, report that instead of advising `recover`, which
        // counts that host's data and would advise this command again.
        check_majority(&known, hosts.iter().map(|(_, identity)| *identity))
            .map_err(|few| moved.map_or(few, |host| stored_data::refuse_moved_host(host)))?;
        hosts.retain(|(host, identity)| {
            let is_removed = known.was_removed(identity.member);
            if is_removed {
                notes.push(format!(
                    "{} has the data of a removed member and is left out",
                    host.remote.name
                ));
            }
            !is_removed
        });
    }
    Ok((hosts.into_iter().map(|(host, _)| host).collect(), notes))
}

/// Returns the host with the most advanced data, because its member list is the newest.
async fn furthest_host(hosts: &[(RestoreHost, WalIdentity)]) -> Option<&RestoreHost> {
    let positions = join_all(
        hosts
            .iter()
            .map(|(host, _)| select_survivor::position(host)),
    )
    .await;
    let all = hosts.iter().zip(positions.into_iter().map(Result::ok));
    all.max_by_key(|(_, position)| *position)
        .map(|((host, _), _)| host)
}

/// Refuses data of different clusters. `hosts` pairs each host with the cluster ID of its data.
fn check_one_cluster(hosts: &[(&str, u64)]) -> Result<(), StepFailure> {
    let Some([(a, ours), (b, theirs)]) = hosts.windows(2).find(|two| two[0].1 != two[1].1) else {
        return Ok(());
    };
    Err(StepFailure::new(format!(
        "{a} has data of etcd cluster {ours:x}, but {b} has data of cluster {theirs:x}: they can't form one cluster"
    ))
    .hint("choose the host whose data to keep: kopsrun recover --from NODE"))
}

fn check_majority(
    known: &KnownMembers,
    disks: impl Iterator<Item = WalIdentity>,
) -> Result<(), StepFailure> {
    let available = known.count_voters(disks);
    let all = known.voters();
    if available >= quorum(all) {
        Ok(())
    } else {
        Err(StepFailure::new(format!(
            "only {available} of {all} voters are reachable and have their data; {} are needed for quorum",
            quorum(all)
        ))
        .hint("bring the other members back, or if they are lost: kopsrun recover"))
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
        assert!(few.message.contains("3 are needed") && few.hints[0].contains("recover"));
    }
}
