//! The upgrade path of an etcd cluster. No I/O.

use kopsrun_cluster::ReleaseVersion;
use kopsrun_step_engine::OperationError;

/// Rows of (minor version, the oldest patch version from which it may be left). etcd is upgraded
/// one minor version at a time. Before 3.5.32 the stored member list may be wrong
/// (<https://etcd.io/docs/v3.6/upgrades/upgrade_3_6/>,
/// <https://etcd.io/docs/v3.7/upgrades/upgrade_3_7/>).
pub(crate) const LEAVES: [(u32, u32); 3] = [(4, 0), (5, 32), (6, 11)];

/// Returns the releases that lead from the oldest member's version to `to` (`3.6` or `3.6.17`),
/// using the newest available release of each minor version. `prefix` is the start of the command's
/// options for releases, for the hint.
pub(super) fn route(
    from: ReleaseVersion,
    to: &str,
    available: &[ReleaseVersion],
    prefix: &str,
) -> Result<Vec<ReleaseVersion>, OperationError> {
    let exact = ReleaseVersion::parse(to);
    let goal = exact
        .or_else(|| ReleaseVersion::parse(&format!("{to}.0")))
        .filter(|goal| goal.major == from.major)
        .ok_or_else(|| {
            OperationError::new(format!(
                "'{to}' is not an etcd version such as 3.6 or 3.6.17"
            ))
        })?;
    if goal.minor < from.minor || exact.is_some_and(|exact| exact < from) {
        return Err(OperationError::new(format!(
            "all members run {from} or newer, and kopsrun doesn't downgrade etcd"
        )));
    }

    let mut route = Vec::new();
    let mut missing = Vec::new();
    for minor in from.minor..=goal.minor {
        let is_last = minor == goal.minor;
        let patch = match LEAVES.iter().find(|(known_minor, _)| *known_minor == minor) {
            _ if is_last => goal.patch,
            Some((_, patch)) => *patch,
            None => {
                return Err(OperationError::new(format!(
                    "kopsrun doesn't know the rules for an upgrade from etcd 3.{minor}"
                )));
            }
        };
        let least = ReleaseVersion {
            minor,
            patch,
            ..from
        };

        let only = if is_last { exact } else { None };
        let best = available
            .iter()
            .copied()
            .filter(|release| {
                release.minor == minor
                    && *release >= least
                    && *release > from
                    && only.is_none_or(|only| only == *release)
            })
            .max();
        match best {
            Some(best) if is_last || from < least => route.push(best),
            None if from < least => missing.push(only.map_or_else(
                || format!("{least} or a later 3.{minor}"),
                |only| only.to_string(),
            )),
            _ => {}
        }
    }

    if missing.is_empty() {
        return Ok(route);
    }
    Err(OperationError::new(format!(
        "the upgrade from {from} to {to} needs etcd {}",
        missing.join(", then ")
    ))
    .hint(format!("give each release with {prefix}programs DIR (containing etcd, etcdctl and etcdutl), or for static pods with {prefix}image registry.k8s.io/etcd:VERSION-0")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_release_is_skipped_that_etcd_asks_for() {
        let parse =
            |text: &str| -> Vec<_> { text.split(' ').filter_map(ReleaseVersion::parse).collect() };
        let all = "3.5.37 3.6.5 3.6.17 3.7.4";
        for (from, to, available, expected) in [
            ("3.5.16", "3.7", all, Some("3.5.37 3.6.17 3.7.4")),
            ("3.5.32", "3.6.5", all, Some("3.6.5")),
            ("3.6.5", "3.6", all, Some("3.6.17")),
            ("3.7.4", "3.7", "", Some("")),
            ("3.5.16", "3.6", "3.5.30 3.6.17", None),
            ("3.6.5", "3.7", "3.7.4", None),
            ("3.6.17", "3.6.5", all, None),
            ("3.7.4", "3.8", "3.8.0", None),
        ] {
            assert_eq!(
                route(parse(from)[0], to, &parse(available), "--").ok(),
                expected.map(parse),
                "{from} to {to}"
            );
        }
    }
}
