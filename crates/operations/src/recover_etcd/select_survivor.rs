//! Selects the member with the most advanced log, and checks that a recovery from its data is
//! appropriate. No I/O.

use super::{RecoverEtcdOptions, RescuedSet};
use crate::restore_etcd::decide::{addresses, find_earlier_intent, is_at};
use jiff::Timestamp;
use kopsrun_backup::manifest::MemberThen;
use kopsrun_backup::snapshot::StoredDatabase;
use kopsrun_backup::{KnownCluster, KnownClusters, snapshot};
use kopsrun_cluster::ObservedMember;
use kopsrun_cluster::etcd::quorum::quorum;
use kopsrun_cluster::etcd::wal::{WalIdentity, WalPosition};
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_facts::etcd::stored_data::KnownMembers;
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{suggest_command, suggest_options};
use kopsrun_step_engine::{OperationError, PlanImpact, groups};
use std::collections::BTreeMap;

/// A host that still has etcd data of the cluster.
pub(super) struct SurvivingData {
    pub(super) host: RestoreHost,
    pub(super) identity: WalIdentity,
    pub(super) position: WalPosition,
    /// The size of the member's database, in bytes.
    pub(super) size: u64,
    /// All members that the cluster had, as far as they are known.
    pub(super) members: Vec<MemberThen>,
    /// The hosts of the etcd group that are reachable and not empty.
    pub(super) hosts: Vec<String>,
}

/// The raft log on the disk of one host.
#[derive(Debug, Clone, Copy)]
struct MemberLog<'a> {
    host: &'a str,
    identity: WalIdentity,
    position: WalPosition,
}

/// Selects the member to recover from, and returns it with the notes for the plan. Refuses if etcd
/// has or can regain quorum, or if a member that is not fenced may still run unnoticed.
pub(super) fn select_survivor(
    site: &ClusterSite,
    options: &RecoverEtcdOptions,
    state: &ClusterState,
) -> PlanResult<(SurvivingData, Vec<String>)> {
    let group = groups::require_etcd_hosts(site)?;
    let (reachable, unreachable) = state.split_reachable(group.clone())?;
    require_fenced(&unreachable, &options.fenced)?;
    let listed = require_no_quorum(&reachable, state)?;

    let found = reachable.iter();
    let found = collect_all(found.map(|name| find_log(site, state.host(name))))?;
    let (mut hosts, mut logs): (Vec<_>, Vec<_>) = found.into_iter().flatten().unzip();
    let mut notes: Vec<String> = logs.iter().map(describe_log).collect();

    // The most advanced member has the newest member list, even if it is not chosen.
    let from = options.from.as_deref();
    let list_members_of = |log: MemberLog<'_>| -> PlanResult<_> {
        let host = find_host(&hosts, log);
        let database = find_database(host, state)?;
        let known = KnownMembers::new(site, listed, Some(host).zip(database));
        Ok((known, database))
    };
    let (known, _) = list_members_of(furthest(&logs, from)?)?;
    let best = choose_voter(&mut logs, from, &mut notes, |log| {
        let (own_list, database) = list_members_of(log)?;
        Ok(find_unusable_role(
            log.identity.member,
            database,
            [&known, &own_list],
        ))
    })?;
    hosts.retain(|host| logs.iter().any(|log| log.host == host.name));

    if from.is_none() {
        require_too_few_disks(&known, &logs, best.host)?;
    }
    let members = members(listed, &hosts);
    require_hosts_for_members(site, &group, &members, &hosts, &options.fenced)?;

    let host = find_host(&hosts, best);
    let seen = state.last_seen_cluster(site);
    let size = state.host(best.host).database_size(host);
    let are_empty = reachable.iter();
    let are_empty = collect_all(are_empty.map(|name| state.host(name).is_empty_of_etcd()));
    PlanChecks::default()
        .and(&seen)
        .and(&size)
        .and(&are_empty)
        .finish()?;

    notes.push(PlanImpact::Lost.describe(format!(
        "the writes that only other members had; all that is in the raft log of {} is kept",
        best.host
    )));
    if let Some(database) = find_database(host, state)? {
        let seen = seen?;
        notes.push(describe_loss(database.revision, seen, state.now()));
        // Without --from, the assessment has chosen this member, and has said all that.
        if from.is_some() {
            let catalog = state.all_sets()?;
            let sets = catalog.list_history(seen, &[]);
            notes.extend(catalog.describe_newer_data(&sets, database.revision));
            notes.extend(describe_longer_logs(&logs, best));
        }
    }

    let used = reachable.iter().zip(are_empty?);
    let used = used.filter(|(_, is_empty)| !is_empty);
    let survivor = SurvivingData {
        host: host.clone(),
        identity: best.identity,
        position: best.position,
        size: size?,
        members,
        hosts: used.map(|(name, _)| name.clone()).collect(),
    };
    Ok((survivor, notes))
}

/// Refuses if etcd has quorum. Returns the members as a running member lists them, if one does.
fn require_no_quorum<'a>(
    hosts: &[String],
    state: &'a ClusterState,
) -> PlanResult<&'a [ObservedMember]> {
    let census = state.etcd_census(hosts)?;
    let Some(quorum) = &census.quorum else {
        return Ok(&census.members);
    };
    Err(OperationError::new(format!(
        "etcd has quorum: {} of {} voters are healthy, so there is nothing to recover",
        quorum.healthy, quorum.voters
    ))
    .hint(suggest_command(
        "to repair failed members instead",
        "kopsrun recover",
    ))
    .into())
}

/// Returns the member of the host and its log, or `None` if the host has no data. Refuses a member
/// that can't be restarted safely.
fn find_log<'a>(
    site: &ClusterSite,
    host: ClusterHost<'a>,
) -> PlanResult<Option<(RestoreHost, MemberLog<'a>)>> {
    let Some((member, identity)) = host.member_with_data(site.etcd_cluster)? else {
        return Ok(None);
    };
    member.service.check_restart(host.name)?;

    let log = MemberLog {
        host: host.name,
        identity,
        position: host.log_position(&member)?,
    };
    Ok(Some((member, log)))
}

fn find_host<'a>(hosts: &'a [RestoreHost], log: MemberLog<'_>) -> &'a RestoreHost {
    let host = hosts.iter().find(|host| host.name == log.host);
    host.expect("each log was read from one of the hosts")
}

/// Returns `None` if the database is damaged. That is no reason to refuse: a copy of one that is in
/// use may be inconsistent, and etcd itself may be able to start from a damaged one.
fn find_database<'a>(
    host: &'a RestoreHost,
    state: &'a ClusterState,
) -> PlanResult<Option<&'a StoredDatabase>> {
    let database = state.host(&host.name).stored_database(host)?;
    Ok(database.as_ref().ok())
}

/// Returns a LOST note if other logs go beyond the `chosen` one.
fn describe_longer_logs(logs: &[MemberLog<'_>], chosen: MemberLog<'_>) -> Option<String> {
    let longer = logs.iter().filter(|log| {
        log.identity.cluster == chosen.identity.cluster && log.position > chosen.position
    });
    let hosts: Vec<_> = longer.map(|log| log.host).collect();
    let text = format!("the later writes on {}", hosts.join(", "));
    (!hosts.is_empty()).then(|| PlanImpact::Lost.describe(text))
}

fn describe_log(log: &MemberLog<'_>) -> String {
    let at = log.position;
    format!(
        "{}: raft log ends at entry {} (term {}), known to be committed up to entry {}",
        log.host, at.index, at.term, at.commit
    )
}

/// Returns the role of a member from whose data etcd can't start a new cluster, or `None` for a
/// voter. `database` is the member's own.
fn find_unusable_role(
    member: u64,
    database: Option<&StoredDatabase>,
    member_lists: [&KnownMembers; 2],
) -> Option<&'static str> {
    if database.is_some_and(|database| database.removed.contains(&member)) {
        Some("removed member")
    } else if member_lists.iter().any(|list| list.is_learner(member)) {
        Some("learner")
    } else {
        None
    }
}

/// Returns the log of the host `from`, or else the most advanced log of a voter. Each log that
/// `unusable_role` rules out is removed from `logs`, and gets a note.
fn choose_voter<'a>(
    logs: &mut Vec<MemberLog<'a>>,
    from: Option<&str>,
    notes: &mut Vec<String>,
    unusable_role: impl Fn(MemberLog<'a>) -> PlanResult<Option<&'static str>>,
) -> PlanResult<MemberLog<'a>> {
    loop {
        let best = furthest(logs, from)?;
        let Some(role) = unusable_role(best)? else {
            return Ok(best);
        };

        let host = best.host;
        logs.retain(|log| log.host != host);
        let why = format!("{host} is a {role}, and etcd can't be recovered from a {role}'s data");
        if from.is_some() || logs.is_empty() {
            let hint = suggest_command(
                "recover from a voter's data or from a backup",
                "kopsrun recover",
            );
            return Err(OperationError::new(why).hint(hint).into());
        }
        notes.push(why);
    }
}

/// Refuses if the members that still have their data can form a quorum.
fn require_too_few_disks(
    known: &KnownMembers,
    logs: &[MemberLog<'_>],
    best_host: &str,
) -> Result<(), OperationError> {
    if known.count_voters(logs.iter().map(|log| log.identity)) < quorum(known.voters()) {
        return Ok(());
    }

    let names: Vec<&str> = logs.iter().map(|log| log.host).collect();
    Err(OperationError::new(format!(
        "enough members for quorum still have their data ({}): starting them together loses nothing",
        names.join(", ")
    ))
    .hint(suggest_command("start them", "kopsrun recover"))
    .hint(suggest_options("if that fails, recover from the member with the newest log", "--from").value(&best_host)))
}

/// Refuses if a host is unreachable and not fenced.
fn require_fenced(
    unreachable: &[(String, OperationError)],
    fenced: &[String],
) -> Result<(), OperationError> {
    if let Some((name, why)) = unreachable.iter().find(|(name, _)| !fenced.contains(name)) {
        return Err(OperationError::new(format!(
            "{name} is unreachable, and its etcd may still be running: {why}"
        ))
        .hint("it may have newer data than the other members")
        .hint(
            suggest_options(
                "bring it back, or confirm that it is lost or powered off",
                "--fenced",
            )
            .value(&name),
        ));
    }
    Ok(())
}

/// Refuses if a member is on no host of the etcd group and is not fenced: it may still be running.
fn require_hosts_for_members(
    site: &ClusterSite,
    group: &[String],
    members: &[MemberThen],
    hosts_with_data: &[RestoreHost],
    fenced: &[String],
) -> Result<(), OperationError> {
    let group_addresses: Vec<String> = group
        .iter()
        .flat_map(|host| addresses(site, host))
        .collect();
    let peer_urls: Vec<String> = hosts_with_data
        .iter()
        .flat_map(|host| host.settings.peer_urls())
        .collect();
    let unknown_member = members.iter().find(|member| {
        let is_in_group = |url: &String| peer_urls.contains(url) || is_at(url, &group_addresses);
        !member.peer_urls.iter().any(is_in_group) && !fenced.contains(&member.name)
    });
    let Some(member) = unknown_member else {
        return Ok(());
    };

    // Search the whole inventory: `replace-node --with` accepts a host that is in no group yet.
    let has_member = |host: &str| {
        let addresses = addresses(site, host);
        member.peer_urls.iter().any(|url| is_at(url, &addresses))
    };
    let host = site
        .inventory
        .hosts()
        .into_iter()
        .find(|host| has_member(host));
    let host = host.map_or("its host".to_owned(), |host| host.to_string());

    Err(OperationError::new(format!(
        "etcd member {} is on no host of the inventory group 'etcd', and may still be running",
        member.name
    ))
    .hint(
        suggest_options(
            format!("add {host} to the group 'etcd', or confirm that it is powered off"),
            "--fenced",
        )
        .value(&member.name),
    ))
}

/// Describes how many changes are lost, compared with the last revision that the controller saw.
/// The text says "up to", because the log may hold slightly more than the database.
fn describe_loss(revision: i64, seen: Option<&KnownCluster>, now: Timestamp) -> String {
    let Some(seen) = seen else {
        return format!(
            "the surviving data is at revision {revision}; this controller doesn't know the cluster's last revision"
        );
    };
    let minutes = now.duration_since(seen.at).as_mins();
    match seen.revision - revision {
        lost @ 1.. => PlanImpact::Lost.describe(format!(
            "up to {}, and any later ones: the surviving data is at revision {revision}, but this controller saw revision {} {minutes} min ago",
            kopsrun_step_engine::wording::count_of(lost, "change"),
            seen.revision
        )),
        _ => format!(
            "the surviving data is at revision {revision} and has everything that this controller saw {minutes} min ago (revision {})",
            seen.revision
        ),
    }
}

/// The end of a member's raft log on disk: the etcd cluster ID and the last index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct LogEnd {
    #[serde(with = "kopsrun_cluster::etcd::hex_id")]
    pub(crate) cluster: u64,
    pub(crate) index: u64,
}

/// Returns the end of the log of each etcd host that is reachable and has data. An error means that
/// the host's data is unknown, and so may be newer than any other.
pub(crate) fn list_log_ends(
    site: &ClusterSite,
    state: &ClusterState,
) -> PlanResult<BTreeMap<String, Result<LogEnd, OperationError>>> {
    let find_end = |host: ClusterHost<'_>| -> PlanResult<Option<LogEnd>> {
        let Some((member, identity)) = host.member_with_data(site.etcd_cluster)? else {
            return Ok(None);
        };
        Ok(Some(LogEnd {
            cluster: identity.cluster,
            index: host.log_position(&member)?.index,
        }))
    };

    let (hosts, _) = state.split_reachable(groups::require_etcd_hosts(site)?)?;
    let ends = collect_all(
        hosts
            .iter()
            .map(|name| find_end(state.host(name)).attempt()),
    )?;
    let ends = hosts.into_iter().zip(ends);
    Ok(ends
        .filter_map(|(name, end)| Some((name, end.transpose()?)))
        .collect())
}

/// Returns true if the rescued set still holds all surviving data. The log on its host must not
/// have advanced since, as it would if the cluster had been recovered by other means.
pub(super) fn has_all_data(
    site: &ClusterSite,
    rescued: &RescuedSet,
    state: &ClusterState,
) -> PlanResult<bool> {
    let host = state.host(&rescued.host);
    match host.member_with_data(site.etcd_cluster)? {
        Some((member, identity)) if identity.cluster == rescued.cluster => {
            Ok(host.log_position(&member)?.index <= rescued.index)
        }
        // The data belongs to the cluster that was restored from the set. Once the controller has
        // verified that cluster, clients may have written to it. While it has quorum, the restore
        // is only finished. If it has lost quorum too, its own data counts instead of the set.
        Some((_, identity)) => {
            let id = format!("{:x}", identity.cluster);
            let known = state.read_input(&["known_clusters"], |reader| {
                Ok(KnownClusters::read(&reader.site.backups)?)
            })?;
            if known
                .0
                .values()
                .all(|seen| seen.fingerprint.etcd_cluster_id != id)
            {
                return Ok(true);
            }

            let (hosts, _) = state.split_reachable(groups::require_etcd_hosts(site)?)?;
            Ok(state.etcd_census(&hosts)?.quorum.is_some())
        }
        // No data is acceptable only if the restore of that set moved it aside. If the disk was
        // lost instead, it is unknown what the other members have written since.
        None => {
            let begun = find_earlier_intent(state)?;
            let Some(begun) = begun.filter(|begun| begun.set == rescued.set) else {
                return Ok(false);
            };
            let mut asides = host.old_etcd_data()?.iter();
            Ok(asides.any(|(path, _)| path.ends_with(&begun.old_data_name())))
        }
    }
}

/// Returns the log of the host `named`, or else the most advanced log. Without a name, refuses if
/// the hosts have data of different clusters.
fn furthest<'a>(
    logs: &[MemberLog<'a>],
    named: Option<&str>,
) -> Result<MemberLog<'a>, OperationError> {
    if let Some(named) = named {
        let log = logs.iter().find(|log| log.host == named).copied();
        return log
            .ok_or_else(|| OperationError::new(format!("{named} has no readable etcd data")));
    }

    let Some(best) = logs.iter().max_by_key(|log| log.position) else {
        return Err(
            OperationError::new("no host has readable etcd data").hint(suggest_command(
                "restore the newest verified backup",
                "kopsrun recover",
            )),
        );
    };

    let cluster = best.identity.cluster;
    match logs.iter().find(|log| log.identity.cluster != cluster) {
        Some(other) => Err(OperationError::new(format!(
            "{} has data of etcd cluster {cluster:x}, but {} has data of cluster {:x}",
            best.host, other.host, other.identity.cluster
        ))
        .hint(suggest_options("choose the host whose data to keep", "--from").value(&best.host))),
        None => Ok(*best),
    }
}

/// Returns all members as a running member lists them. If none runs, merges the initial cluster
/// settings of all hosts, because kubeadm lists in each only the members that existed at that time.
fn members(listed: &[ObservedMember], hosts: &[RestoreHost]) -> Vec<MemberThen> {
    if !listed.is_empty() {
        return listed.iter().map(snapshot::member_entry).collect();
    }

    let configured = hosts
        .iter()
        .flat_map(|host| host.settings.initial_cluster());
    let configured: BTreeMap<String, String> = configured.map(|(name, url)| (url, name)).collect();
    let configured = configured.into_iter();
    configured
        .map(|(url, name)| MemberThen {
            name,
            id: String::new(),
            peer_urls: vec![url],
            learner: false,
            version: None,
            raft_index: None,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    fn log(host: &str, cluster: u64, term: u64, index: u64) -> MemberLog<'_> {
        MemberLog {
            host,
            identity: WalIdentity {
                member: index,
                cluster,
            },
            position: WalPosition {
                term,
                index,
                commit: 0,
            },
        }
    }

    #[test]
    fn the_log_of_the_highest_term_goes_furthest() {
        let all = [log("a", 1, 3, 900), log("b", 1, 4, 100), log("c", 1, 4, 99)];
        assert_eq!(furthest(&all, None).expect("a log").host, "b");
        assert_eq!(furthest(&all, Some("c")).expect("a log").host, "c");

        let none = furthest(&[], None).expect_err("nobody");
        assert_eq!(none.message, "no host has readable etcd data");
        assert!(none.hints[0].contains("kopsrun recover"));
        let empty = furthest(&all, Some("d")).expect_err("no data");
        assert_eq!(empty.message, "d has no readable etcd data");

        let two = [log("a", 1, 3, 900), log("b", 2, 4, 100)];
        let why = furthest(&two, None).expect_err("two clusters");
        assert_eq!(
            why.message,
            "b has data of etcd cluster 2, but a has data of cluster 1"
        );
        assert!(why.hints[0].contains("--from b"));
    }

    #[test]
    fn every_learner_and_removed_member_is_skipped() {
        // The helper `log` makes the last index the member's ID.
        let all = [log("a", 1, 1, 30), log("b", 1, 1, 20), log("c", 1, 1, 10)];
        let known = KnownMembers::Ids {
            voters: vec![10],
            learners: vec![20],
        };
        let database = StoredDatabase {
            peers: Vec::new(),
            revision: 1,
            applied: None,
            voters: Vec::new(),
            learners: Vec::new(),
            removed: vec![30],
        };
        let choose = |logs: &[MemberLog<'static>], from: Option<&str>| {
            let mut notes = Vec::new();
            let lists = [&known, &KnownMembers::Count(3)];
            let best = choose_voter(&mut logs.to_vec(), from, &mut notes, |log| {
                Ok(find_unusable_role(
                    log.identity.member,
                    Some(&database),
                    lists,
                ))
            });
            best.map(|log| (log.host, notes))
                .map_err(OperationError::from)
        };

        let (host, notes) = choose(&all, None).expect("a voter");
        assert_eq!(host, "c");
        assert!(notes[0].starts_with("a is a removed member"), "{notes:?}");
        assert!(notes[1].starts_with("b is a learner"), "{notes:?}");

        let no_voter = choose(&all[..2], None).expect_err("no voter");
        assert!(no_voter.message.starts_with("b is a learner"), "{no_voter}");
        assert!(choose(&all, Some("b")).is_err());
    }

    #[test]
    fn a_dead_member_must_be_fenced_and_a_quorum_is_left_alone() {
        let cluster = PlantedState::load_cluster("units-two-dead");
        let refuse = |fenced: Vec<String>| {
            let options = RecoverEtcdOptions {
                fenced,
                ..RecoverEtcdOptions::default()
            };
            PlantedState::new(&cluster.cx)
                .refusal(|state| select_survivor(&cluster.cx.site, &options, state).map(drop))
        };

        let text = refuse(Vec::new());
        assert!(
            text.contains("node3 is unreachable, and its etcd may still be running"),
            "{text}"
        );
        assert!(text.contains("--fenced node3"), "{text}");

        let text = refuse(vec!["node3".to_owned()]);
        assert!(
            text.contains("2 of 3 voters are healthy, so there is nothing to recover"),
            "{text}"
        );
    }

    #[test]
    fn disks_that_can_form_a_quorum_are_not_given_up() {
        let logs = [log("a", 1, 1, 30), log("b", 1, 1, 20)];
        assert!(require_too_few_disks(&KnownMembers::Count(5), &logs, "a").is_ok());

        let why = require_too_few_disks(&KnownMembers::Count(3), &logs, "a").expect_err("2 of 3");
        let text = why.to_line();
        assert!(
            text.contains("enough members for quorum still have their data (a, b)"),
            "{text}"
        );
        assert!(text.contains("--from a"), "{text}");
    }

    #[test]
    fn a_member_outside_the_group_must_be_fenced() {
        let cluster = TestCluster::new();
        let group = ["node1".to_owned()];
        let members = [1, 7].map(|number| MemberThen {
            name: format!("etcd{number}"),
            id: String::new(),
            peer_urls: vec![format!("https://10.0.0.{number}:2380")],
            learner: false,
            version: None,
            raft_index: None,
        });
        let check = |fenced: &[String]| {
            require_hosts_for_members(&cluster.cx.site, &group, &members, &[], fenced)
        };

        assert!(check(&["etcd7".to_owned()]).is_ok());
        let text = check(&[]).expect_err("not fenced").to_line();
        assert!(
            text.contains("etcd member etcd7 is on no host of the inventory group"),
            "{text}"
        );
        assert!(text.contains("add node7 to the group"), "{text}");
    }
}
