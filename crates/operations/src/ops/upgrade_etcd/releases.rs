//! Which releases a cluster goes through. Pure.

use crate::engine::StepFailure;
use kopsrun_cluster::ReleaseVersion;

/// etcd goes one minor version at a time, and leaves each only from this patch version on. Before 3.5.32 the stored member list
/// may be wrong (<https://etcd.io/docs/v3.6/upgrades/upgrade_3_6/>, <https://etcd.io/docs/v3.7/upgrades/upgrade_3_7/>).
pub(crate) const LEAVES: [(u32, u32); 3] = [(4, 0), (5, 32), (6, 11)];

/// From the oldest member's version to `to` (`3.6` or `3.6.17`), by the newest of each minor version that there is.
/// The command's options for releases begin with `prefix`.
pub(super) fn route(
    from: ReleaseVersion,
    to: &str,
    there: &[ReleaseVersion],
    prefix: &str,
) -> Result<Vec<ReleaseVersion>, StepFailure> {
    let exact = ReleaseVersion::parse(to);
    let goal = exact
        .or_else(|| ReleaseVersion::parse(&format!("{to}.0")))
        .filter(|goal| goal.major == from.major)
        .ok_or_else(|| {
            StepFailure::new(format!(
                "'{to}' is not an etcd version such as 3.6 or 3.6.17"
            ))
        })?;
    if goal.minor < from.minor || exact.is_some_and(|exact| exact < from) {
        return Err(StepFailure::new(format!(
            "all members run {from} or newer, and kopsrun doesn't downgrade etcd"
        )));
    }
    let (mut route, mut missing) = (Vec::new(), Vec::new());
    for minor in from.minor..=goal.minor {
        let is_last = minor == goal.minor;
        let patch = match LEAVES.iter().find(|(of, _)| *of == minor) {
            _ if is_last => goal.patch,
            Some((_, patch)) => *patch,
            None => {
                return Err(StepFailure::new(format!(
                    "kopsrun doesn't know the rules for an upgrade from etcd 3.{minor}"
                )));
            }
        };
        let least = ReleaseVersion {
            minor,
            patch,
            ..from
        };
        let only = exact.filter(|_| is_last);
        let best = there
            .iter()
            .copied()
            .filter(|one| {
                one.minor == minor
                    && *one >= least
                    && *one > from
                    && only.is_none_or(|only| only == *one)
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
        Ok(route)
    } else {
        Err(StepFailure::new(format!(
        "the upgrade from {from} to {to} needs etcd {}",
        missing.join(", then ")
    ))
    .hint(format!("give each release with {prefix}programs DIR (containing etcd, etcdctl and etcdutl), or for static pods with {prefix}image registry.k8s.io/etcd:VERSION-0")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_release_is_skipped_that_etcd_asks_for() {
        let parse =
            |text: &str| -> Vec<_> { text.split(' ').filter_map(ReleaseVersion::parse).collect() };
        let all = "3.5.37 3.6.5 3.6.17 3.7.4";
        for (from, to, there, way) in [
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
                route(parse(from)[0], to, &parse(there), "--").ok(),
                way.map(parse),
                "{from} to {to}"
            );
        }
    }
}
