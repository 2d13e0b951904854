//! The upgrade path of a cluster, and which nodes get each version on it. No I/O.

use super::plan::ObservedNode;
use super::version_skew;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_step_engine::OperationError;

/// Limits the number of intermediate versions, because a host may report any version.
pub(super) const MAX_STOPS: usize = 20;

pub(super) fn parse_version(text: &str) -> Result<ReleaseVersion, OperationError> {
    ReleaseVersion::parse(text)
        .ok_or_else(|| OperationError::new(format!("'{text}' is not a version like v1.34.2")))
}

/// Returns the versions of `via` that are not passed yet, then `to`. A version is passed as soon as
/// an API server has a later minor version, so repeating the command resumes the upgrade.
pub(super) fn route(
    nodes: &[ObservedNode],
    to: ReleaseVersion,
    via: &[String],
) -> Result<Vec<ReleaseVersion>, OperationError> {
    let mut route: Vec<_> = via
        .iter()
        .map(|text| parse_version(text))
        .collect::<Result<_, _>>()?;
    route.sort();
    route.push(to);

    let is_next =
        |pair: &&[ReleaseVersion]| pair[0].major == to.major && pair[0].minor < pair[1].minor;
    if let Some(pair) = route.windows(2).find(|pair| !is_next(pair)) {
        return Err(OperationError::new(format!(
            "--via v{} is not on the upgrade path to v{}",
            pair[0], pair[1]
        ))
        .hint("give --via one release of each minor version below that of --to"));
    }

    let servers = nodes.iter().filter_map(|node| Some(node.server?.minor));
    let newest = servers.max().unwrap_or(to.minor);
    route.retain(|version| version.minor >= newest || *version == to);

    let chosen = nodes.iter().filter(|node| node.chosen);
    let Some((now, name)) = chosen
        .filter_map(|node| Some((node.server?, &node.name)))
        .min()
    else {
        return Ok(route);
    };
    let missing: Vec<String> = (now.minor.saturating_add(1)..to.minor)
        .filter(|minor| !route.iter().any(|version| version.minor == *minor))
        .take(MAX_STOPS)
        .map(|minor| format!("--via v{}.{minor}.N", to.major))
        .collect();

    if missing.is_empty() {
        return Ok(route);
    }
    Err(OperationError::new(format!(
        "the API server on {name} runs v{now} and must be upgraded one minor version at a time"
    ))
    .hint(format!(
        "add the intermediate releases (N is the newest patch release): {}",
        missing.join(" ")
    )))
}

/// Returns true if the node gets `version` on the way to `next`. A worker gets it only if the
/// worker would otherwise be too old for `next`.
///
/// A node that already has `version` is included, because a run may have been killed before the
/// node was back in service. This ends for control-plane nodes once they all have `version`: one of
/// them may be half-way to `next` without reporting it, and must not be downgraded.
pub(super) fn stops_at(
    node: &ObservedNode,
    all: &[ObservedNode],
    version: ReleaseVersion,
    next: ReleaseVersion,
) -> bool {
    let is_behind = |other: &ObservedNode| {
        other
            .server
            .is_some_and(|server| server.min(other.kubelet).minor < version.minor)
    };
    if node.is_control_plane {
        is_behind(node) || node.kubelet == version && all.iter().any(is_behind)
    } else {
        version_skew::is_too_old(node.kubelet, next) || node.kubelet == version
    }
}
