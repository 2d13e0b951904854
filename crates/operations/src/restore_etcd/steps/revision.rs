//! The step that raises the revision and compacts the history, so that clients notice the restore
//! and don't keep using their caches.

use super::verify;
use crate::restore_etcd::restore_context::{PAUSE, RestoreContext};
use kopsrun_journal::{EventSink, RunEvent};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};
use std::time::Instant;

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence =
        "raise the revision above any that may have been lost, and compact the history before it";
    StepDefinition::new("revision", check, run)
        .tolerate_lost_answer()
        .title("Raise the etcd revision so watchers resync")
        .sentence(sentence)
}

async fn check(restore: &RestoreContext) -> Result<StepCheck, OperationError> {
    let etcd = restore.etcd().await?;
    let revision = etcd.revision().await?;
    if revision < restore.intent.revision {
        return match restore.intent.bump {
            Some(_) => Err(OperationError::new(format!(
                "the revision is {revision}, but the restore tool should have raised it to {}",
                restore.intent.revision
            ))),
            None => Ok(StepCheck::Needed),
        };
    }

    // A snapshot without keys has revision 0, and a read at 0 means the latest revision.
    let past = restore.set.manifest.revision().max(1);
    Ok(if etcd.is_compacted(past).await? {
        StepCheck::Done(format!("revision {revision}, revision {past} is compacted"))
    } else {
        StepCheck::Needed
    })
}

async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    let etcd = restore.etcd().await?;
    let last_report = std::sync::Mutex::new(Instant::now());
    let progress = |done: u64, total: u64| {
        let mut last_report = last_report
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        if last_report.elapsed() > PAUSE {
            *last_report = Instant::now();
            restore.cx.emit(RunEvent::Progress {
                step: Some("revision".to_owned()),
                text: format!("{done} of {total} writes"),
                done: Some(done),
                total: Some(total),
            });
        }
    };

    // The keys are counted before the writes, during which leases may end.
    let (revision, keys) = etcd.count().await?;
    verify::check_key_count(restore, revision, keys)?;
    if revision < restore.intent.revision {
        etcd.raise_revision(restore.intent.revision, &progress)
            .await?;
    }
    // Keep the last revision: etcd 3.4 returns no hash if the data is compacted up to its end.
    Ok(etcd.compact(restore.intent.revision - 1).await?)
}
