//! The number of updates that each host lacked when `patch` last checked it. The web page shows
//! them, and so needs no package manager of its own.

use super::system_change::SystemChange;
use jiff::{SignedDuration, Timestamp};
use kopsrun_step_engine::RunContext;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::intents::read_intent;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const FILE: &str = "pending-updates.json";
/// An older count says too little about today.
const MAX_AGE: SignedDuration = SignedDuration::from_hours(7 * 24);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct PendingUpdates {
    pub count: usize,
    /// True if other updates were not counted.
    pub only_security: bool,
    pub checked: Timestamp,
}

#[derive(Serialize, Deserialize)]
struct UpdateCounts {
    /// Several clusters may share the run records of a controller, and the names of their hosts.
    cluster: String,
    only_security: bool,
    /// The count is `None` if the host couldn't be read after it was patched.
    hosts: BTreeMap<String, Option<usize>>,
}

/// Writes the counts into the run record, for a plan or at the end of a patch.
pub(super) fn write_counts(cx: &RunContext, change: &SystemChange) {
    if !change.options.packages.is_empty() {
        return;
    }

    let report = change.report();
    let hosts = change.hosts.iter().map(|(host, before)| {
        let count = if cx.mode.plan_only {
            Some(before.updates.len())
        } else {
            let after = report.get(host).filter(|after| after.unread.is_none());
            after.map(|after| after.pending.len())
        };
        (host.clone(), count)
    });
    let counts = UpdateCounts {
        cluster: cx.site.cluster.clone(),
        only_security: change.options.security,
        hosts: hosts.collect(),
    };

    let text = serde_json::to_vec(&counts).unwrap_or_default();
    if let Err(why) = cx.run.write_file(FILE, &text) {
        tracing::warn!("the counts of the pending updates can't be recorded: {why}");
    }
}

/// Returns the newest count for each host that a run on this controller has checked within a week.
/// The updates of all other hosts are unknown.
pub fn list_pending_updates(site: &ClusterSite) -> BTreeMap<String, PendingUpdates> {
    let runs = kopsrun_journal::list_since(&site.runs, Timestamp::now() - MAX_AGE);
    let mut pending = BTreeMap::new();
    let runs = runs.unwrap_or_default().into_iter();
    for run in runs.filter(|run| run.meta.command == super::COMMAND) {
        let Ok(Some(counts)) = read_intent::<UpdateCounts>(site, &run.meta.id, FILE) else {
            continue;
        };
        if counts.cluster != site.cluster {
            continue;
        }

        for (host, count) in counts.hosts {
            pending.remove(&host);
            if let Some(count) = count {
                let updates = PendingUpdates {
                    count,
                    only_security: counts.only_security,
                    checked: run.last,
                };
                pending.insert(host, updates);
            }
        }
    }
    pending
}
