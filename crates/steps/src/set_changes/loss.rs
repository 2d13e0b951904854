//! Describes the data that is lost if a cluster goes back to a backup set.

use jiff::Timestamp;
use jiff::tz::Offset;
use kopsrun_backup::BackupSet;
use kopsrun_backup::snapshot::objects::ResourceDifference;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::wording::{count_of, list_some};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The resources that Kubernetes writes all the time, and the keys of no resource.
const BUSY_RESOURCES: [&str; 5] = ["events", "leases", "masterleases", "ranges", "other"];
/// The number of resources that the note names.
const NAMED_RESOURCES: usize = 4;

/// The knowledge about the data that a restore replaces. The default is that nothing is known.
#[derive(Debug, Default)]
pub struct LatestEtcdData {
    /// The highest known revision, and where it was seen. It is `None` if it can't be compared with
    /// the set's revision, because a restore has raised it.
    pub revision: Option<(i64, String)>,
    /// The hosts through which a quorum answers. There are none without a quorum.
    pub serving_hosts: Vec<String>,
    /// True if the ConfigMaps that describe the machines were read, and are written again afterwards.
    pub keeps_config_maps: bool,
}

/// Returns the note on the lost time and writes, and one on the objects if etcd can still be read.
pub(super) fn describe_loss(
    set: &BackupSet,
    latest: &LatestEtcdData,
    unknown: &mut Vec<&'static str>,
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let manifest = &set.manifest;
    let snapshot = manifest.snapshot.as_ref();
    let time = format_time(manifest.taken, state.now());
    let mut loss = match snapshot {
        // Such a set has all that was left, so its age says nothing.
        Some(snapshot) if snapshot.without_majority => PlanImpact::Lost.describe(format!(
            "the writes that {} did not have at {time}, when it was backed up without a quorum",
            snapshot.member
        )),
        _ => PlanImpact::Lost.describe(format!(
            "everything since {time} ({})",
            format_age(manifest.taken, state.now())
        )),
    };

    let archived = manifest.revision();
    let mut has_count = false;
    if let Some((revision, place)) = &latest.revision
        && *revision > archived
    {
        // The revision also rises when a command takes or releases the cluster lock.
        let writes = count_of(revision - archived, "write");
        loss = format!("{loss}: at least {writes} ({place}), counting any by kopsrun itself");
        has_count = true;
    }

    let mut notes = vec![loss];
    if !latest.serving_hosts.is_empty() {
        let keys = state.keys_changed_since(set, &latest.serving_hosts);
        if let Ok(keys) = keys.attempt()? {
            notes.push(describe_objects(keys, manifest.has_kubernetes()));
            notes.extend(describe_rights(keys));
            return Ok(notes);
        }
    }
    unknown.push(if has_count {
        "which data has changed"
    } else {
        "how much was written"
    });
    Ok(notes)
}

/// Counts the objects that differ, and names the resources with the most.
pub(super) fn describe_objects(
    differences: &BTreeMap<String, ResourceDifference>,
    has_kubernetes: bool,
) -> String {
    // The cluster lock and the other keys of kopsrun are no data of the operator.
    let count = |keys: &[String]| {
        keys.iter()
            .filter(|key| !key.starts_with("/kopsrun/"))
            .count()
    };
    let mut rows = Vec::new();
    for (resource, keys) in differences {
        let counts = [
            count(&keys.added),
            count(&keys.changed),
            count(&keys.removed),
        ];
        let is_busy = has_kubernetes && BUSY_RESOURCES.contains(&resource.as_str());
        if !is_busy && counts != [0; 3] {
            rows.push((resource, counts));
        }
    }

    let sum = |column: usize| rows.iter().map(|(_, counts)| counts[column]).sum::<usize>();
    let noun = if has_kubernetes { "object" } else { "key" };
    let text = format!(
        "undone: {} created, {} changed, {} deleted",
        count_of(sum(0), noun),
        sum(1),
        sum(2)
    );
    if !has_kubernetes || rows.is_empty() {
        return text;
    }

    rows.sort_by_key(|(_, counts)| Reverse(counts.iter().sum::<usize>()));
    let most = rows.iter().take(NAMED_RESOURCES);
    let most: Vec<_> = most
        .map(|(resource, _)| resource.escape_debug().to_string())
        .collect();
    format!("{text} (most in {})", most.join(", "))
}

/// Names the bindings that were deleted since the set. They are not deleted again, because a
/// rollback may be meant to bring them back.
pub(super) fn describe_rights(
    differences: &BTreeMap<String, ResourceDifference>,
) -> Option<String> {
    let resources = ["clusterrolebindings", "rolebindings"].into_iter();
    let names: Vec<String> = resources
        .filter_map(|resource| differences.get(resource))
        .flat_map(|keys| &keys.removed)
        .map(|key| {
            key.trim_start_matches("/registry/")
                .escape_debug()
                .to_string()
        })
        .collect();
    (!names.is_empty())
        .then(|| format!("rights that were removed come back: {}", list_some(&names)))
}

/// Formats a time, with its date unless that is today.
fn format_time(time: Timestamp, now: Timestamp) -> String {
    let find_date = |moment: Timestamp| Offset::UTC.to_datetime(moment).date();
    if find_date(time) == find_date(now) {
        time.strftime("%H:%M UTC").to_string()
    } else {
        time.strftime("%Y-%m-%d %H:%M UTC").to_string()
    }
}

pub(super) fn format_age(time: Timestamp, now: Timestamp) -> String {
    match now.duration_since(time).as_mins() {
        ..1 => "less than a minute".to_owned(),
        minutes @ 1..120 => count_of(minutes, "minute"),
        minutes @ 120..2880 => count_of(minutes / 60, "hour"),
        minutes => count_of(minutes / 1440, "day"),
    }
}
