//! The record of what `patch` did to each host. It is written as the work happens, taken over by
//! the run that continues the work, and kept for auditors.

use super::advisory::FixState;
use jiff::{SignedDuration, Timestamp};
use kopsrun_facts::system_packages::PackageUpdate;
use kopsrun_journal::{RunEnd, RunState, RunSummary};
use kopsrun_step_engine::intents::read_intent;
use kopsrun_step_engine::{OperationError, RunContext};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// The report's file in the run's directory: a JSON object with a `PatchedHost` for each host.
pub(super) const FILE: &str = "patch.json";

/// Returns the name of the host's own file, which has a newer [`PatchedHost`] than [`FILE`] during
/// a run. It uses a hash, because a host's name may not be valid as a file name.
pub(super) fn host_file(host: &str) -> String {
    format!("patch-{:.16}.json", hex::encode(Sha256::digest(host)))
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PatchedHost {
    /// The updates, recorded before they are installed. In the final report, only the installed
    /// ones.
    pub(super) updates: Vec<PackageUpdate>,
    pub(super) pending: Vec<PackageUpdate>,
    /// Packages with an update that `--security` could not judge.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) unclassified: Vec<String>,
    pub(super) restarted: BTreeSet<String>,
    /// Services that keep the old library until the next boot.
    pub(super) stale: Vec<String>,
    pub(super) boot_id_before: String,
    pub(super) rebooted: bool,
    pub(super) wants_reboot: bool,
    pub(super) out_of_service_seconds: i64,
    pub(super) out_of_service_since: Option<Timestamp>,
    pub(super) advisories: BTreeMap<String, FixState>,
    /// The reason why the host couldn't be read at the end, if it couldn't.
    pub(super) unread: Option<String>,
}

/// Returns the report of the last run, if that run had the same options and didn't complete. Hosts
/// that are still out of service are returned in any case.
pub(super) fn find_unfinished_report(
    cx: &RunContext,
) -> Result<BTreeMap<String, PatchedHost>, OperationError> {
    let since = Timestamp::now() - SignedDuration::from_hours(30 * 24);
    let mut tries = cx.list_tries(&[super::COMMAND], since)?;
    // A resumed run goes by its own boot IDs, or it would reboot what a later run has finished.
    tries.sort_by_key(|run| run.meta.id != cx.run.id());
    let written = tries.iter().find_map(|run| {
        let hosts = read_intent::<BTreeMap<String, PatchedHost>>(&cx.site, &run.meta.id, FILE);
        Some((hosts.transpose()?, run))
    });
    let Some((hosts, last)) = written else {
        return Ok(BTreeMap::new());
    };

    let mut hosts = hosts?;
    for (host, done) in &mut hosts {
        if let Some(newer) = read_intent(&cx.site, &last.meta.id, &host_file(host))? {
            *done = newer;
        }
    }

    // An older run that was resumed afterwards may have finished these hosts.
    let has_finished_later = |run: &&RunSummary| {
        last.meta.id != cx.run.id()
            && run.last > last.last
            && run.state == RunState::Ended(RunEnd::Done)
    };
    for run in tries.iter().filter(has_finished_later) {
        let finished = read_intent::<BTreeMap<String, PatchedHost>>(&cx.site, &run.meta.id, FILE)?;
        for (host, done) in finished.unwrap_or_default() {
            if done.out_of_service_since.is_none() {
                hosts.remove(&host);
            }
        }
    }

    let is_same = ["security", "packages", "reboot"]
        .iter()
        .all(|key| last.meta.options[key] == cx.run.meta().options[key]);
    hosts.retain(|_, host| {
        host.out_of_service_since.is_some()
            || is_same && last.state != RunState::Ended(RunEnd::Done)
    });
    Ok(hosts)
}

impl PatchedHost {
    pub(super) fn needs_attention(&self) -> bool {
        self.unread.is_some()
            || self.wants_reboot
            || self.out_of_service_since.is_some()
            || !self.pending.is_empty()
            || !self.stale.is_empty()
            || self
                .advisories
                .values()
                .any(|state| *state > FixState::InChangelog)
    }

    /// Returns a summary of the host's report on one line.
    pub(super) fn line(&self) -> String {
        if let Some(why) = &self.unread {
            return format!("can't be read: {why}");
        }

        let mut parts = vec![format!("{} updated", self.updates.len())];
        if !self.pending.is_empty() {
            parts.push(format!("{} PENDING", self.pending.len()));
        }
        if !self.unclassified.is_empty() {
            parts.push(format!("{} UNCLASSIFIED", self.unclassified.len()));
        }
        if self.rebooted {
            parts.push("rebooted".to_owned());
        }
        if self.wants_reboot {
            parts.push("NEEDS A REBOOT".to_owned());
        }
        if !self.restarted.is_empty() {
            let services: Vec<_> = self.restarted.iter().map(String::as_str).collect();
            parts.push(format!("restarted {}", services.join(" ")));
        }
        if !self.stale.is_empty() {
            parts.push(format!(
                "using old libraries until a reboot: {}",
                self.stale.join(" ")
            ));
        }

        parts.push(match self.out_of_service_since {
            Some(since) => format!("OUT OF SERVICE since {since:.0}"),
            None => format!("{} s out of service", self.out_of_service_seconds),
        });

        let states: BTreeSet<_> = self.advisories.values().collect();
        parts.extend(states.into_iter().map(|state| {
            format!(
                "{} CVE {}",
                self.advisories
                    .values()
                    .filter(|other| *other == state)
                    .count(),
                state.words()
            )
        }));
        parts.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_journal::{EventSink, RecordedRun, RunMeta};
    use kopsrun_step_engine::RunMode;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use std::sync::Arc;

    #[test]
    fn a_resumed_run_goes_by_its_own_report() {
        let cluster = TestCluster::new();
        let site = &cluster.cx.site;
        let begin_run = |boot_id: &str| {
            let meta = RunMeta::new(crate::patch::COMMAND, &[], Vec::new());
            let run = RecordedRun::create(&site.runs, meta, None).expect("a run");
            let host = PatchedHost {
                boot_id_before: boot_id.to_owned(),
                ..PatchedHost::default()
            };
            let report = serde_json::json!({ "node4": host }).to_string();
            run.write_file(FILE, report.as_bytes()).expect("written");
            let run = Arc::new(run);
            RunContext::new(site.clone(), run, RunMode::default(), Default::default())
        };

        let runs = ["first", "second"].map(begin_run);

        let found = runs.map(|cx| find_unfinished_report(&cx).expect("a report"));
        assert_eq!(found[0]["node4"].boot_id_before, "first");
        assert_eq!(found[1]["node4"].boot_id_before, "second");
    }

    #[test]
    fn a_host_that_an_older_run_has_finished_since_is_not_taken_over() {
        let cluster = TestCluster::new();
        let site = &cluster.cx.site;
        let begin_run = || {
            let meta = RunMeta::new(crate::patch::COMMAND, &[], Vec::new());
            RecordedRun::create(&site.runs, meta, None).expect("a run")
        };
        let end_run = |run: RecordedRun, end, report: serde_json::Value| {
            run.write_file(FILE, report.to_string().as_bytes())
                .expect("written");
            let event = site.hint_completer.build_end_event(end, 0, None, &[]);
            run.emit_synced(event).expect("written");
            // Records have their times in milliseconds.
            std::thread::sleep(std::time::Duration::from_millis(5));
        };

        let (resumed, stuck) = (begin_run(), begin_run());
        let out = serde_json::json!({ "out_of_service_since": Timestamp::now() });
        end_run(
            stuck,
            RunEnd::Stuck,
            serde_json::json!({ "node4": out, "node5": out }),
        );
        end_run(resumed, RunEnd::Done, serde_json::json!({ "node4": {} }));

        let run = Arc::new(begin_run());
        let cx = RunContext::new(site.clone(), run, RunMode::default(), Default::default());
        let found = find_unfinished_report(&cx).expect("a report");
        assert_eq!(found.keys().collect::<Vec<_>>(), ["node5"]);
    }
}
