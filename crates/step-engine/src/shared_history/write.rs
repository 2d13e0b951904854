//! Writes the entries of this controller's runs. No run fails or waits long for that: an entry that a
//! store has missed goes there with the next one.

use super::entry::{ClusterMarks, RunEntry, choose_part, is_notable};
use crate::cluster_site::ClusterSite;
use crate::run_identity::RunIdentity;
use crate::{OperationError, RunContext};
use futures::future::join_all;
use jiff::Timestamp;
use kopsrun_backup::KnownClusters;
use kopsrun_backup::store::SignedEntry;
use kopsrun_journal::{EventRecord, EventSink, RecordedRun, RunEnd, RunEvent};
use kopsrun_safe_types::foreign::JoinName;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The time for which the first step waits for the stores. The writes then go on beside the steps.
const BEGIN_LIMIT: Duration = Duration::from_millis(200);
/// The time for which the end of a run waits for the stores, or for the hosts' identity.
pub(super) const STORE_LIMIT: Duration = Duration::from_secs(3);
/// A file of the run record, with the id of the process that last began steps.
const BEGUN: &str = "shared-by";

/// Tells the other controllers that the run, or the one that it is a part of, begins its steps.
pub async fn share_begin(cx: &RunContext) {
    let site = &cx.site;
    if site.stores.is_empty() {
        return;
    }
    let id = kopsrun_journal::find_outermost(&site.runs, cx.run.id().to_owned());
    let dir = site.runs.entry(&id);
    if let Ok((meta, events)) = kopsrun_journal::read_outline(&dir) {
        let _only_for_refusals = std::fs::write(dir.join(BEGUN), std::process::id().to_string());
        let cluster = ClusterMarks::new(site, RunIdentity::from_record(&dir));
        let entry = RunEntry::new(&meta, &events, cluster);
        // A store that fails is reported at the end of the run.
        let _reported_later = write_entry(site, &entry, BEGIN_LIMIT).await;
    }
}

/// Tells the other controllers how a run ends, if it belongs in the history. `finished` is its last
/// event, unless the record has that already. `sink` gets the warnings.
pub async fn share_end(
    site: &ClusterSite,
    run: &RecordedRun,
    finished: Option<&RunEvent>,
    sink: &dyn EventSink,
) {
    if site.stores.is_empty() || run.meta().parent.is_some() {
        return;
    }
    // A record that can't be read can't be written either, and the run says so.
    let Ok((meta, mut events)) = kopsrun_journal::read_outline(run.dir()) else {
        return;
    };
    let seq = events.last().map_or(0, |record| record.seq + 1);
    events.extend(finished.cloned().map(|event| EventRecord {
        seq,
        time: Timestamp::now(),
        event,
    }));

    let mut entry = RunEntry::new(&meta, &events, ClusterMarks::default());
    let begun_by = std::fs::read_to_string(run.dir().join(BEGUN)).ok();
    let has_begun = begun_by == Some(std::process::id().to_string());
    // A refused `resume` leaves the run as unfinished as it was.
    let is_news = entry.end != Some(RunEnd::Refused) && is_notable(&meta, &events);
    if has_begun || is_news {
        entry.cluster = ClusterMarks::new(site, find_identity(site, run.dir()).await);
        send_entry(site, &entry, sink).await;
    }
}

/// Writes an entry to all stores, and warns if others won't see or trust it.
pub async fn send_entry(site: &ClusterSite, entry: &RunEntry, sink: &dyn EventSink) {
    for why in write_entry(site, entry, STORE_LIMIT).await {
        let text = format!("the shared history lacks this run, and the next run adds it: {why}");
        sink.warn(None, text);
    }
    if site.backups.signer.is_unlisted() && entry.meta.command != "backup create" {
        let text = "other controllers don't trust this run's entry in the shared history: this one has no key of kopsrun_signers";
        sink.warn(None, text.to_owned());
    }
}

/// Returns the failures. Writes that take longer than `limit` go on in the background.
async fn write_entry(site: &ClusterSite, entry: &RunEntry, limit: Duration) -> Vec<OperationError> {
    let line = serde_json::to_string(entry).unwrap_or_default();
    let part = choose_part(&entry.meta);
    let signed = match SignedEntry::new(&site.backups, part, &entry.meta.id, entry.events, &line) {
        Ok(signed) => signed,
        Err(why) => return vec![why.into()],
    };

    let writes = site.stores.iter().map(async |store| {
        signed.queue(&site.backups, store.as_ref());
        let signed = signed.clone();
        let here = site.backups.clone();
        let owned = Arc::clone(store);
        let sent = tokio::spawn(async move { signed.send(&here, owned.as_ref()).await });
        match timeout(limit, sent).await {
            Ok(Ok(result)) => result.err().map(OperationError::from),
            _ => Some(OperationError::new(format!(
                "{}: no answer in time",
                store.name()
            ))),
        }
    });
    join_all(writes).await.into_iter().flatten().collect()
}

/// Returns the identity of the cluster of the run in `dir`. Only an operation's record has it, and
/// not if that began on empty machines.
async fn find_identity(site: &ClusterSite, dir: &Path) -> RunIdentity {
    let recorded = RunIdentity::from_record(dir);
    if recorded != RunIdentity::default() {
        return recorded;
    }
    match recall_identity(site) {
        Some(known) => known,
        None => timeout(STORE_LIMIT, RunIdentity::read_from_hosts(site))
            .await
            .unwrap_or_default(),
    }
}

/// Returns the identity of the cluster that the inventory had last, or `None` if it was never seen.
pub(super) fn recall_identity(site: &ClusterSite) -> Option<RunIdentity> {
    let known = KnownClusters::read(&site.backups).ok()?;
    let cluster = known.0.get(&site.cluster)?;
    Some(RunIdentity::from_fingerprint(&cluster.fingerprint))
}
