//! Records of runs go when nobody needs them any more: pages and operations read them again and again.

use jiff::{SignedDuration, Timestamp};
use kopsrun_journal::RunError;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// As `kopsrun runs prune` has it.
const KEPT: SignedDuration = SignedDuration::from_hours(90 * 24);
const DAY: Duration = Duration::from_hours(24);

/// Remove old records of this controller once a day, until cancelled.
pub async fn prune_records(runs: PathBuf, cancel: CancellationToken) {
    let forgetting = async {
        loop {
            let runs = runs.clone();
            let removed = spawn_blocking(move || remove(&runs, Timestamp::now())).await;
            if let Ok(Err(why)) = removed {
                tracing::warn!("cannot delete old run records: {why}");
            }
            sleep(DAY).await;
        }
    };
    cancel.run_until_cancelled(forgetting).await;
}

/// An operation that waits for somebody to go on with it stays, however old it is.
fn remove(runs: &Path, now: Timestamp) -> Result<(), RunError> {
    let mut old = kopsrun_journal::list_old(runs, now - KEPT)?;
    old.retain(|run| !run.is_unfinished() || run.meta.is_repeated());
    old.iter()
        .try_for_each(|run| kopsrun_journal::remove(runs, &run.meta.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_journal::{RecordedRun, RunMeta};

    #[test]
    fn records_of_what_has_ended_go_after_three_months() {
        let dir = tempfile::tempdir().expect("a directory");
        let left = || kopsrun_journal::list(dir.path()).expect("runs").len();
        for command in ["play", "replace-node"] {
            let meta = RunMeta::new(command, &[], Vec::new());
            RecordedRun::create(dir.path(), meta, None).expect("a record");
        }
        let later = |days: i64| Timestamp::now() + SignedDuration::from_hours(24 * days);
        remove(dir.path(), later(89)).expect("read");
        assert_eq!(left(), 2);
        // The operation was killed in the middle.
        remove(dir.path(), later(91)).expect("removed");
        assert_eq!(left(), 1);
        let running = RecordedRun::create(dir.path(), RunMeta::new("play", &[], Vec::new()), None);
        remove(dir.path(), later(91)).expect("read");
        assert_eq!(left(), 2);
        drop(running);
    }
}
