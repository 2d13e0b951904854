//! Finds the package sources from which nodes get another Kubernetes version. Kubernetes has one
//! repository for each minor version, so before a minor upgrade a machine's own sources seldom
//! have the new version. No I/O.

use super::plan::{ObservedNode, UpgradeFacts};
use super::provisioner::choose_provisioner;
use super::{UpgradeOptions, version_skew};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::host::PREPARED;
use kopsrun_facts::package_manager::{self, KubernetesRepository};
use kopsrun_state::{ClusterHost, ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_options;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, variables};
use kopsrun_steps::provisioner::NodeProvisioner;
use std::collections::{BTreeMap, BTreeSet};

/// The versions that a machine can get.
struct PackageOffer {
    versions: BTreeSet<ReleaseVersion>,
    /// True if the versions come from the machine's Kubernetes repository, in a directory that may
    /// not be among its sources yet. False if they come from its own sources.
    is_of_repository: bool,
}

/// Returns the repository that the inventory names, or else the one from which the machine has its
/// packages. Returns `None` if only the machine's own sources are to be used.
fn find_repository(
    site: &ClusterSite,
    host: ClusterHost<'_>,
) -> PlanResult<Option<KubernetesRepository>> {
    let is_named = site
        .variable(host.name, variables::KUBE_PACKAGE_REPOSITORY)?
        .is_some();
    if is_named || host.has_path(PREPARED)? {
        let url = package_manager::read_repository(site, host.name)?;
        return Ok((!url.is_empty()).then_some(KubernetesRepository::Declared(url)));
    }

    let listed = host.listed_repository()?;
    Ok(listed.map(|url| KubernetesRepository::Listed(url.to_owned())))
}

/// Lists the versions of the repository, or those of the machine's own sources if the repository
/// has none that `is_wanted` accepts. Returns `None` if the repository's list can't be read.
fn find_offer(
    host: ClusterHost<'_>,
    repository: Option<&KubernetesRepository>,
    minor: ReleaseVersion,
    is_wanted: impl Fn(&ReleaseVersion) -> bool,
) -> PlanResult<Option<PackageOffer>> {
    let mut listed = Ok(None);
    if let Some(repository) = repository {
        // A repository that fails doesn't matter if the machine's own sources have the version.
        let what = format!("the package repository of v{}.{}", minor.major, minor.minor);
        match host
            .repository_versions(repository, &what, minor)
            .attempt()?
        {
            Ok(None) => return Ok(None),
            Ok(Some(versions)) if versions.iter().any(&is_wanted) => {
                return Ok(Some(PackageOffer {
                    versions: versions.clone(),
                    is_of_repository: true,
                }));
            }
            other => listed = other,
        }
    }

    let mut versions = host.own_source_versions()?.clone();
    if !versions.iter().any(&is_wanted) {
        versions.extend(listed?.into_iter().flatten());
    }
    Ok(Some(PackageOffer {
        versions,
        is_of_repository: false,
    }))
}

/// Returns, by host, the repository whose directory for `version` is added to the host's sources.
/// Only one host is queried for each repository.
///
/// # Errors
/// No package source of a host has that version.
pub(super) fn choose_repositories(
    site: &ClusterSite,
    hosts: &[&str],
    version: ReleaseVersion,
    state: &ClusterState,
) -> PlanResult<BTreeMap<String, String>> {
    let repositories = hosts
        .iter()
        .map(|host| find_repository(site, state.host(host)));
    let repositories = collect_all(repositories)?;
    let mut by_url = BTreeMap::new();
    for (host, repository) in hosts.iter().zip(&repositories) {
        let repository = repository.as_ref();
        let url = repository.map(KubernetesRepository::url);
        let (_, users) = by_url.entry(url).or_insert((repository, Vec::new()));
        users.push(*host);
    }

    let needs =
        collect_all(by_url.values().map(|(repository, users)| {
            needs_repository(state.host(users[0]), *repository, version)
        }))?;

    let mut chosen = BTreeMap::new();
    for ((url, (_, users)), is_needed) in by_url.into_iter().zip(needs) {
        if is_needed && let Some(url) = url {
            chosen.extend(
                users
                    .into_iter()
                    .map(|host| (host.to_owned(), url.to_owned())),
            );
        }
    }
    Ok(chosen)
}

/// Returns true if the host gets `version` from the repository, and false if it gets it from its own
/// sources. Refuses if neither has it.
fn needs_repository(
    host: ClusterHost<'_>,
    repository: Option<&KubernetesRepository>,
    version: ReleaseVersion,
) -> PlanResult<bool> {
    match find_offer(host, repository, version, |one| *one == version)? {
        Some(offer) if offer.versions.contains(&version) => Ok(offer.is_of_repository),
        Some(offer) => Err(refuse_missing(host.name, version, &offer.versions).into()),
        None => Ok(true),
    }
}

fn refuse_missing(
    host: &str,
    version: ReleaseVersion,
    offered: &BTreeSet<ReleaseVersion>,
) -> OperationError {
    let failure = OperationError::new(format!(
        "{host}: no package source has Kubernetes v{version}"
    ));
    if offered.iter().any(|one| one.minor == version.minor) {
        let same_minor = offered
            .iter()
            .rev()
            .filter(|one| one.minor == version.minor);
        return failure.hint(format!(
            "choose one that they have: {}",
            list_some(same_minor.map(|one| format!("v{one}")))
        ));
    }
    failure.hint("add the package source of that version on the nodes, or name a mirror of pkgs.k8s.io in the inventory: `kube_package_repository`")
}

/// Parses `1.35` or `v1.35` as a version with the patch number 0. Returns `None` for other text.
fn parse_minor(text: &str) -> Option<ReleaseVersion> {
    if text.split('.').count() != 2 {
        return None;
    }
    ReleaseVersion::parse(&format!("{text}.0"))
}

/// Returns the release of this minor version with which an unfinished upgrade began, if any. A
/// newer release may have been published since.
fn find_begun_release(facts: &UpgradeFacts, minor: u32) -> Option<ReleaseVersion> {
    let servers = facts.nodes.iter().filter_map(|node| node.server);
    let newest = servers.filter(|server| server.minor == minor).max()?;
    let is_behind = |node: &ObservedNode| node.kubelet < newest;
    let has_control_plane = facts
        .nodes
        .iter()
        .any(|node| node.chosen && node.is_control_plane);
    (facts.is_begun || !has_control_plane || facts.nodes.iter().any(is_behind)).then_some(newest)
}

/// Returns the newest release of a minor version that a selected node can get. Returns `None` if
/// nothing lists the releases for that node, or if its package sources have none.
fn find_newest(
    site: &ClusterSite,
    facts: &UpgradeFacts,
    minor: ReleaseVersion,
    state: &ClusterState,
) -> PlanResult<Option<ReleaseVersion>> {
    if let Some(begun) = find_begun_release(facts, minor.minor) {
        return Ok(Some(begun));
    }

    // `--limit` may select only etcd hosts, which are no nodes.
    let nodes = facts.nodes.iter();
    let Some(node) = nodes.max_by_key(|node| (node.chosen, node.fit, node.is_control_plane)) else {
        return Ok(None);
    };

    let is_wanted = |one: &ReleaseVersion| (one.major, one.minor) == (minor.major, minor.minor);
    match choose_provisioner(site, &node.host, state)? {
        NodeProvisioner::Kubespray(checkout) => {
            let Some(known) = checkout.list_versions(state)? else {
                return Ok(None);
            };
            let newest = known.iter().copied().rfind(is_wanted).ok_or_else(|| {
                OperationError::new(format!(
                    "the checkout in `kubespray_dir` has no checksums of Kubernetes {}.{}",
                    minor.major, minor.minor
                ))
                .hint("set `kubespray_dir` to a release of kubespray that has them")
            })?;
            return Ok(Some(newest));
        }
        NodeProvisioner::Kubeadm
            if site.variable(&node.host, variables::KUBE_BUNDLE)?.is_none() => {}
        _ => return Ok(None),
    }

    let host = state.host(&node.host);
    let repository = find_repository(site, host)?;
    let offer = find_offer(host, repository.as_ref(), minor, is_wanted)?;
    Ok(offer.and_then(|offer| offer.versions.into_iter().rfind(is_wanted)))
}

/// Returns the options with a full version in `to`, and with a release in `via` for each minor version on the way that the packages have.
///
/// # Errors
/// `to` is a minor version that is older than a node's, or whose newest release can't be found.
pub(super) fn complete_versions(
    site: &ClusterSite,
    facts: &UpgradeFacts,
    cli_options: &UpgradeOptions,
    state: &ClusterState,
) -> PlanResult<UpgradeOptions> {
    let mut options = cli_options.clone();
    if options.back {
        return Ok(options);
    }
    if let Some(minor) = parse_minor(&cli_options.to) {
        // No patch release of an older minor version would help, so none is looked for.
        let is_newer = |node: &&ObservedNode| node.chosen && node.kubelet.minor > minor.minor;
        if let Some(node) = facts.nodes.iter().find(is_newer) {
            let finding = format!("the kubelet on {} runs v{}", node.name, node.kubelet);
            return Err(version_skew::refuse_downgrade(&finding, &cli_options.to).into());
        }

        let newest = find_newest(site, facts, minor, state)?.ok_or_else(|| {
            OperationError::new(format!("the newest patch release of {} is unknown: no package source of the nodes lists one", cli_options.to))
                .hint(suggest_options("give the full version, such as", "--to").value(&format!("v{}.{}.1", minor.major, minor.minor)))
                .hint("or name the mirror of pkgs.k8s.io in the inventory, if its URL begins with http://: `kube_package_repository`")
        })?;
        options.to = format!("v{newest}");
    }

    let to = super::route::parse_version(&options.to)?;
    let servers = facts
        .nodes
        .iter()
        .filter(|node| node.chosen)
        .filter_map(|node| node.server);
    let first = servers
        .min()
        .map_or(to.minor, |oldest| oldest.minor.saturating_add(1));
    let named: Vec<u32> = cli_options
        .via
        .iter()
        .filter_map(|text| Some(ReleaseVersion::parse(text)?.minor))
        .collect();

    let stops = (first..to.minor).take(super::route::MAX_STOPS);
    let releases = stops.filter(|minor| !named.contains(minor)).map(|minor| {
        let stop = ReleaseVersion {
            minor,
            patch: 0,
            ..to
        };
        find_newest(site, facts, stop, state)
    });
    let releases = collect_all(releases)?.into_iter().flatten();
    options
        .via
        .extend(releases.map(|version| format!("v{version}")));
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the facts of a control-plane node and a worker, both selected.
    fn cluster(server: &str, worker: &str) -> UpgradeFacts {
        let node = |version: &str, is_control_plane: bool| ObservedNode {
            kubelet: ReleaseVersion::parse(version).expect("a version"),
            server: if is_control_plane {
                ReleaseVersion::parse(version)
            } else {
                None
            },
            is_control_plane,
            chosen: true,
            ..ObservedNode::default()
        };
        UpgradeFacts {
            first_host: None,
            has_old_kubeadm: false,
            nodes: vec![node(server, true), node(worker, false)],
            etcd: None,
            is_begun: false,
            others_at_work: Vec::new(),
        }
    }

    #[test]
    fn only_two_numbers_are_a_minor_version() {
        assert_eq!(parse_minor("v1.35"), ReleaseVersion::parse("1.35.0"));
        assert_eq!(["1.35.2", "1", "1.x"].map(parse_minor), [None; 3]);
    }

    #[test]
    fn a_second_run_finishes_with_the_release_of_the_first() {
        assert_eq!(
            find_begun_release(&cluster("1.35.2", "1.34.3"), 35),
            ReleaseVersion::parse("1.35.2")
        );
        assert_eq!(find_begun_release(&cluster("1.34.3", "1.34.3"), 35), None);
        assert_eq!(find_begun_release(&cluster("1.35.2", "1.35.2"), 35), None);
    }
}
