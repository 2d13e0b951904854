//! Decides from the state of the cluster which members get which releases. No I/O.

use super::obstacles::{ROLLBACK_NOTE, check_hosts, list_data_obstacles};
use super::{
    EtcdRelease, EtcdUpgrade, EtcdUpgradeFindings, EtcdUpgradeOptions, ReleaseRoute,
    UpgradedMember, releases, running_version,
};
use kopsrun_cluster::{ClusterView, ReleaseVersion};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::events;
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use std::collections::BTreeMap;
use std::sync::Arc;

type ReleasesByVersion = BTreeMap<ReleaseVersion, EtcdRelease>;

/// Returns the upgrade or the rollback that `options` ask for, or the reasons to refuse it.
pub(super) fn decide(
    cx: &RunContext,
    options: &EtcdUpgradeOptions,
    state: &ClusterState,
) -> PlanResult<EtcdUpgradeFindings> {
    let releases = list_releases(options, state)?;
    let upgrade = describe_upgrade(cx, options, releases, state)?;
    match &options.to {
        Some(to) => check_forward(upgrade, to, "--", state),
        None => Ok(check_rollback(upgrade)?),
    }
}

/// Checks an upgrade to the newest release that `options` name, for `kopsrun upgrade`. Returns
/// `None` if they name no release, or none that is newer than `reached`.
pub(crate) fn decide_newest(
    cx: &RunContext,
    options: &EtcdUpgradeOptions,
    reached: Option<ReleaseVersion>,
    state: &ClusterState,
) -> PlanResult<Option<EtcdUpgradeFindings>> {
    let releases = list_releases(options, state)?;
    if releases.keys().all(|version| Some(*version) <= reached) {
        return Ok(None);
    }

    let upgrade = describe_upgrade(cx, options, releases, state)?;
    let newest = upgrade.releases.keys().max().ok_or_else(|| {
        OperationError::new("none of the given etcd releases can be installed on all members")
            .hint("use --etcd-programs DIR for members that are systemd services, and --etcd-image IMAGE for static pods")
    })?;
    let to = format!("{}.{}", newest.major, newest.minor);
    check_forward(upgrade, &to, "--etcd-", state).map(Some)
}

/// Checks that an installer may bring the members straight to `goal`. Unlike `etcd upgrade`, it
/// installs no release on the way, and repairs no data.
pub(crate) fn check_installer_upgrade(
    site: &ClusterSite,
    goal: ReleaseVersion,
    state: &ClusterState,
) -> PlanResult<()> {
    let view = state.etcd()?;
    check_health(view)?;
    let oldest = view.members.iter().filter_map(running_version).min();
    let Some(oldest) = oldest.filter(|oldest| oldest.minor < goal.minor) else {
        return Ok(());
    };

    let obstacles = match releases::route(oldest, &goal.to_string(), &[goal], "--") {
        Ok(_) => list_data_obstacles(&list_members(site, state)?, state)?,
        Err(why) => vec![why.message],
    };
    if obstacles.is_empty() {
        return Ok(());
    }
    Err(OperationError::new(format!(
        "kubespray would install etcd {goal}, but {}",
        obstacles.join("; ")
    ))
    .hint("to upgrade etcd in this run, give each release with --etcd-programs DIR, or for static pods with --etcd-image IMAGE")
    .hint(format!("or keep etcd at 3.{}: set `etcd_version` in the inventory", oldest.minor))
    .into())
}

/// Returns the releases that `options` name.
fn list_releases(
    options: &EtcdUpgradeOptions,
    state: &ClusterState,
) -> PlanResult<ReleasesByVersion> {
    let of_programs = collect_all(options.programs.iter().map(|dir| {
        let lacks_programs = || {
            OperationError::new(format!(
                "{} must contain etcd, etcdctl and etcdutl binaries for Linux that run on the controller",
                dir.display()
            ))
        };
        Ok(state.etcd_release_in(dir)?.ok_or_else(lacks_programs)?)
    }));
    let of_images = collect_all(
        options
            .images
            .iter()
            .map(|image| Ok(parse_image_tag(image)?)),
    );
    PlanChecks::default()
        .and(&of_programs)
        .and(&of_images)
        .finish()?;

    let mut all = ReleasesByVersion::new();
    for (dir, version) in options.programs.iter().zip(of_programs?) {
        all.entry(version).or_default().programs = Some(dir.clone());
    }
    for (image, version) in options.images.iter().zip(of_images?) {
        all.entry(version).or_default().image = Some(image.clone());
    }
    Ok(all)
}

fn parse_image_tag(image: &str) -> Result<ReleaseVersion, OperationError> {
    let tag = image.rsplit_once(':').map(|(_, tag)| tag);
    match tag.and_then(ReleaseVersion::parse) {
        Some(version) if !image.contains(char::is_whitespace) => Ok(version),
        _ => Err(OperationError::new(format!(
            "image '{image}' has no version tag (example: registry.k8s.io/etcd:3.6.5-0)"
        ))),
    }
}

/// Lists the members of both etcd clusters, and keeps only the `releases` that every member can get.
fn describe_upgrade(
    cx: &RunContext,
    options: &EtcdUpgradeOptions,
    mut releases: ReleasesByVersion,
    state: &ClusterState,
) -> PlanResult<Arc<EtcdUpgrade>> {
    let members = list_members(&cx.site, state)?;
    releases.retain(|_, release| {
        members.iter().all(|member| {
            if member.host.service.image().is_some() {
                release.image.is_some()
            } else {
                release.programs.is_some()
            }
        })
    });

    let new = |cx, members, events| {
        Arc::new(EtcdUpgrade {
            cx,
            members,
            releases: releases.clone(),
            limit: options.ready_timeout.0,
            events,
        })
    };
    let mut for_events = None;
    if state.events_etcd()?.is_some() {
        let cx = cx.select_events();
        let members = list_members(&cx.site, state).map_refusals(events::label_failure)?;
        for_events = Some(new(cx, members, None));
    }
    Ok(new(cx.clone(), members, for_events))
}

/// Refuses a cluster with an alarm, a learner, or more than one member down.
fn check_health(view: &ClusterView) -> Result<(), OperationError> {
    let voters = view.voters();
    if view.stale
        || !view.alarms.is_empty()
        || voters.learners > 0
        || voters.healthy + 1 < voters.total
    {
        return Err(
            OperationError::new("etcd has an alarm, a learner, or members that are down")
                .hint(suggest_command("see what to do", "kopsrun doctor")),
        );
    }
    Ok(())
}

/// Returns the members of the site's etcd cluster, in the order of the upgrade.
fn list_members(site: &ClusterSite, state: &ClusterState) -> PlanResult<Vec<UpgradedMember>> {
    let kind = site.etcd_cluster;
    let view = state.etcd_of(kind)?;
    check_health(view)?;

    // The member of an unreachable host is refused below, because no other host has its data.
    let (hosts, _) = state.split_reachable(groups::etcd_hosts(site))?;
    let members = collect_all(hosts.iter().map(|name| {
        let Some((host, identity)) = state.host(name).member_with_data(kind)? else {
            return Ok(None);
        };
        let Some(seen) = view.by_id(identity.member) else {
            return Ok(None);
        };
        Ok(Some(UpgradedMember {
            id: identity.member,
            host,
            running: running_version(seen),
            serves_api: state.host(name).is_api_server_ready()?,
        }))
    }))?;
    let mut members: Vec<UpgradedMember> = members.into_iter().flatten().collect();

    if let Some(seen) = view
        .members
        .iter()
        .find(|seen| !members.iter().any(|member| member.id == seen.member.id))
    {
        return Err(OperationError::new(format!(
            "etcd member {} is on no reachable host of the group 'etcd'",
            seen.member.label()
        ))
        .hint(suggest_command("see why", "kopsrun doctor"))
        .into());
    }

    // A member whose manifest a killed run has changed may stop at any moment, so no running member
    // may be upgraded before it.
    members.sort_by_key(|member| {
        (
            member.running.is_some(),
            member.running == member.host.version,
            view.leader == Some(member.id),
        )
    });
    Ok(members)
}

/// Refuses a rollback if no member is newer than the others.
fn check_rollback(upgrade: Arc<EtcdUpgrade>) -> Result<EtcdUpgradeFindings, OperationError> {
    let oldest = upgrade.oldest_version();
    let mut members = upgrade.members.iter();
    if members.all(|member| member.find_newer_version(oldest).is_none()) {
        return Err(OperationError::new(format!(
            "all members have etcd {oldest}: there is no partial upgrade to roll back"
        ))
        .hint("to undo a completed upgrade, see https://etcd.io/docs/latest/downgrades/"));
    }

    Ok(EtcdUpgradeFindings {
        upgrade,
        goal: oldest,
        routes: None,
    })
}

/// Checks an upgrade to `to` and chooses its releases. `prefix` is the start of the command's
/// options for releases, for hints: `--` or `--etcd-`.
fn check_forward(
    upgrade: Arc<EtcdUpgrade>,
    to: &str,
    prefix: &str,
    state: &ClusterState,
) -> PlanResult<EtcdUpgradeFindings> {
    let oldest = upgrade.oldest_version();
    let versions = choose_route(&upgrade, to, prefix)?;
    let notes = check_hosts(&upgrade, &versions, state)?;

    let label = |mut why: OperationError| {
        why.message = format!("{}: {}", events::NAME, why.message);
        why
    };
    let events_route = match &upgrade.events {
        Some(for_events) => {
            check_events(for_events, to, prefix, oldest, state).map_refusals(label)?
        }
        None => ReleaseRoute::default(),
    };
    Ok(EtcdUpgradeFindings {
        goal: versions.last().copied().unwrap_or(oldest),
        upgrade,
        routes: Some((ReleaseRoute { versions, notes }, events_route)),
    })
}

/// Returns the releases and notes for the etcd cluster for events. `main` is the oldest version in
/// the main cluster.
fn check_events(
    upgrade: &EtcdUpgrade,
    to: &str,
    prefix: &str,
    main: ReleaseVersion,
    state: &ClusterState,
) -> PlanResult<ReleaseRoute> {
    let versions = choose_route(upgrade, to, prefix)?;
    if let Some(first) = versions.first().filter(|first| **first < main) {
        return Err(OperationError::new(format!(
            "it needs {first} next, and that would replace the program of the main members, which run {main}"
        ))
        .hint("upgrade it by hand with a program of its own, until it has the version of the main members")
        .into());
    }

    let mut notes = check_hosts(upgrade, &versions, state)?;
    // This cluster is upgraded after the main one, which can no longer be rolled back by then.
    notes.retain(|note| note != ROLLBACK_NOTE);
    Ok(ReleaseRoute { versions, notes })
}

/// Returns the releases to install, in order. A member that is down is accepted only if a run may
/// have been killed while that member restarted.
fn choose_route(
    etcd_upgrade: &EtcdUpgrade,
    to: &str,
    prefix: &str,
) -> Result<Vec<ReleaseVersion>, OperationError> {
    let oldest = etcd_upgrade.oldest_version();
    let available: Vec<_> = etcd_upgrade.releases.keys().copied().collect();
    let mut route = releases::route(oldest, to, &available, prefix)?;

    for member in &etcd_upgrade.members {
        let name = &member.host.name;
        let installed = member.host.version;
        if let Some(newer) = member
            .running
            .filter(|own| own > route.last().unwrap_or(&oldest))
        {
            return Err(
                OperationError::new(format!("{name} already runs the newer etcd {newer}")).hint(
                    suggest_command(
                        "upgrade to that version, or roll back",
                        "kopsrun etcd upgrade --rollback",
                    ),
                ),
            );
        }

        if member.running.is_some() || installed.is_some() && installed.as_ref() == route.first() {
            continue;
        }
        if installed != Some(oldest) || !etcd_upgrade.releases.contains_key(&oldest) {
            return Err(
                OperationError::new(format!("the etcd member on {name} is down"))
                    .hint(suggest_command("bring it back first", "kopsrun recover")),
            );
        }
        route.insert(0, oldest);
    }
    Ok(route)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upgrade_etcd::whole_plan_tests::{make_member, version};
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::{TestCluster, view_of};
    use serde_json::json;

    /// Returns an upgrade of three members with etcd 3.5.21, for which 3.5.32 and 3.6.5 are given.
    fn make_upgrade(cluster: &TestCluster) -> EtcdUpgrade {
        let releases = ["3.5.32", "3.6.5"].map(|text| (version(text), EtcdRelease::default()));
        EtcdUpgrade {
            cx: cluster.cx.clone(),
            members: [1, 2, 3].map(make_member).into(),
            releases: releases.into(),
            limit: std::time::Duration::ZERO,
            events: None,
        }
    }

    #[test]
    fn at_most_one_member_may_be_down() {
        assert!(check_health(&view_of("++++-")).is_ok());
        let refusal = check_health(&view_of("+++--")).expect_err("two are down");
        assert!(refusal.message.contains("members that are down"));
    }

    #[test]
    fn a_directory_without_the_programs_is_refused() {
        let cluster = TestCluster::new();
        let dir = tempfile::tempdir().expect("a directory");
        let options = EtcdUpgradeOptions {
            programs: vec![dir.path().to_owned()],
            ..EtcdUpgradeOptions::default()
        };

        let text = PlantedState::new(&cluster.cx)
            .refusal(|state| list_releases(&options, state).map(drop));
        let expected = "must contain etcd, etcdctl and etcdutl binaries for Linux";
        assert!(text.contains(expected), "{text}");
    }

    #[test]
    fn an_image_is_no_release_for_systemd_services() {
        let cluster = PlantedState::load_cluster("units-healthy");
        let options = EtcdUpgradeOptions {
            images: vec!["registry.k8s.io/etcd:3.5.32-0".to_owned()],
            ..EtcdUpgradeOptions::default()
        };

        let text = PlantedState::new(&cluster.cx)
            .refusal(|state| decide_newest(&cluster.cx, &options, None, state).map(drop));
        let expected = "none of the given etcd releases can be installed on all members";
        assert!(text.contains(expected), "{text}");
    }

    #[test]
    fn a_program_that_belongs_to_a_package_is_not_replaced() {
        const PROGRAM: &str = "/usr/local/bin/etcd";
        let cluster = PlantedState::load_cluster("units-healthy");
        let options = EtcdUpgradeOptions {
            to: Some("3.5.32".to_owned()),
            programs: vec!["/release".into()],
            ..EtcdUpgradeOptions::default()
        };
        let mut state = PlantedState::new(&cluster.cx);
        state.plant(&["etcd_release_in", "/release"], Some(version("3.5.32")));
        for host in ["node1", "node2", "node3"] {
            let settings = ["hosts", host, "etcd_settings_text", "/etc/etcd.env"];
            state.plant(&settings, String::new());
            state.plant(&["hosts", host, "is_etcd_binary", PROGRAM], true);
            let owners = ["hosts", host, "owning_packages", PROGRAM];
            state.plant_json(&owners, json!(["etcd-server"]));
        }

        let text = state.refusal(|state| decide(&cluster.cx, &options, state).map(drop));
        assert!(
            text.contains("etcd 3.5.32 can't be installed yet"),
            "{text}"
        );
        let expected = format!("node3: {PROGRAM} belongs to a package");
        assert!(text.contains(&expected), "{text}");
    }

    #[test]
    fn a_member_that_is_newer_than_the_goal_is_refused() {
        let cluster = TestCluster::new();
        let mut upgrade = make_upgrade(&cluster);
        upgrade.members[1].running = Some(version("3.6.5"));

        assert!(choose_route(&upgrade, "3.6", "--").is_ok());
        let refusal = choose_route(&upgrade, "3.5.32", "--").expect_err("a downgrade");
        assert_eq!(refusal.message, "node2 already runs the newer etcd 3.6.5");
    }

    #[test]
    fn a_member_may_be_down_only_with_the_next_release_installed() {
        let cluster = TestCluster::new();
        let mut upgrade = make_upgrade(&cluster);
        upgrade.members[0].running = None;

        let refusal = choose_route(&upgrade, "3.6", "--").expect_err("a member is down");
        assert_eq!(refusal.message, "the etcd member on node1 is down");
        upgrade.members[0].host.version = Some(version("3.5.32"));
        assert!(choose_route(&upgrade, "3.6", "--").is_ok());
    }

    #[test]
    fn the_etcd_for_events_gets_no_release_older_than_the_main_one() {
        let cluster = TestCluster::new();
        let upgrade = make_upgrade(&cluster);

        let text = PlantedState::new(&cluster.cx).refusal(|state| {
            check_events(&upgrade, "3.6", "--", version("3.6.5"), state).map(drop)
        });
        let expected =
            "it needs 3.5.32 next, and that would replace the program of the main members";
        assert!(text.contains(expected), "{text}");
    }
}
