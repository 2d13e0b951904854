//! What was done to each host: written down as it happens, taken over by the run that goes on, and kept for auditors.

use super::advisory::FixState;
use super::packages::PackageUpdate;
use crate::engine::intents::read_intent;
use crate::engine::{RunContext, StepFailure};
use jiff::{SignedDuration, Timestamp};
use kopsrun_journal::{RunEnd, RunState};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// In the directory of the run: an object with a `PatchedHost` for each host.
pub(super) const FILE: &str = "patch.json";

/// While a run works, this file has a newer [`PatchedHost`] than [`FILE`]. A host's name need not be fit for a file.
pub(super) fn host_file(host: &str) -> String {
    format!("patch-{:.16}.json", hex::encode(Sha256::digest(host)))
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PatchedHost {
    /// Noted before they are installed; at the end, only those that were.
    pub(super) updates: Vec<PackageUpdate>,
    pub(super) pending: Vec<PackageUpdate>,
    pub(super) restarted: BTreeSet<String>,
    /// Services that keep the old library until the next boot.
    pub(super) stale: Vec<String>,
    pub(super) boot_id_before: String,
    pub(super) rebooted: bool,
    pub(super) wants_reboot: bool,
    pub(super) out_of_service_seconds: i64,
    pub(super) out_of_service_since: Option<Timestamp>,
    pub(super) advisories: BTreeMap<String, FixState>,
    /// Why it couldn't be read at the end.
    pub(super) unread: Option<String>,
}

/// What the last try has written, if it wanted the same and came to no end; and hosts that any has left out of service.
pub(super) fn find_unfinished_report(
    cx: &RunContext,
) -> Result<BTreeMap<String, PatchedHost>, StepFailure> {
    let since = Timestamp::now() - SignedDuration::from_hours(30 * 24);
    let tries = cx.list_tries(&[super::COMMAND], since)?;
    let written = tries.into_iter().find_map(|run| {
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
                .any(|one| *one > FixState::InChangelog)
    }

    pub(super) fn line(&self) -> String {
        if let Some(why) = &self.unread {
            return format!("can't be read: {why}");
        }
        let mut parts = vec![format!("{} updated", self.updates.len())];
        parts.extend((!self.pending.is_empty()).then(|| format!("{} PENDING", self.pending.len())));
        parts.extend(self.rebooted.then(|| "rebooted".to_owned()));
        parts.extend(self.wants_reboot.then(|| "NEEDS A REBOOT".to_owned()));
        parts.extend((!self.restarted.is_empty()).then(|| {
            format!(
                "restarted {}",
                Vec::from_iter(self.restarted.clone()).join(" ")
            )
        }));
        parts.extend((!self.stale.is_empty()).then(|| {
            format!(
                "using old libraries until a reboot: {}",
                self.stale.join(" ")
            )
        }));
        parts.push(match self.out_of_service_since {
            Some(since) => format!("OUT OF SERVICE since {since:.0}"),
            None => format!("{} s out of service", self.out_of_service_seconds),
        });
        let states: BTreeSet<_> = self.advisories.values().collect();
        parts.extend(states.into_iter().map(|state| {
            format!(
                "{} CVE {}",
                self.advisories.values().filter(|one| *one == state).count(),
                state.words()
            )
        }));
        parts.join(", ")
    }
}
