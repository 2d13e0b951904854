//! Leader election among the daemons of one controller, by a kernel file lock. It is for `--once`,
//! and for setups in which no other controller runs healing.

use super::status::LeaderStatusSender;
use kopsrun_journal::{FileLock, LockError, LockHolder};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The duration of the leadership. It is practically endless, because a file lock doesn't expire.
const ENDLESS_TERM: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

pub(super) struct FileLockCandidate {
    pub status_sender: LeaderStatusSender,
    pub dir: PathBuf,
    pub name: String,
    pub holder: LockHolder,
}

impl FileLockCandidate {
    pub async fn run(self, cancel: CancellationToken) {
        while !cancel.is_cancelled() {
            match FileLock::take(&self.dir, &self.name, &self.holder) {
                Ok(lock) => {
                    self.status_sender
                        .lead(self.status_sender.now() + ENDLESS_TERM, 0);
                    cancel.cancelled().await;
                    self.status_sender.follow(None);
                    drop(lock);
                }
                Err(LockError::Held { holder }) => {
                    self.status_sender
                        .follow(holder.map(|holder| holder.to_string()));
                }
                Err(error @ LockError::Io { .. }) => {
                    self.status_sender.report_error(error.to_string());
                }
            }
            tokio::select! {
                () = cancel.cancelled() => {}
                () = sleep(RETRY_PAUSE) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::PendingElection;
    use super::*;
    use jiff::Timestamp;
    use tokio::time::timeout;

    #[tokio::test]
    async fn the_second_on_a_machine_waits_for_the_first() {
        let dir = tempfile::tempdir().expect("a directory");
        let election = |run: &str| {
            let holder = LockHolder {
                run: run.to_owned(),
                user: "root".to_owned(),
                host: "controller1".to_owned(),
                pid: 1,
                command: "heal".to_owned(),
                since: Timestamp::now(),
            };
            PendingElection::local(dir.path().to_owned(), "heal".to_owned(), holder)
        };
        let first = election("first");
        let second = election("second");
        let first_status = first.leader_status();
        let second_status = second.leader_status();
        let stop = CancellationToken::new();
        let never = CancellationToken::new();

        let running = tokio::spawn(first.run(stop.clone()));
        first_status.wait_known().await;
        assert!(first_status.leadership_deadline().is_some());

        let waiting = tokio::spawn(second.run(never));
        second_status.wait_known().await;
        assert!(second_status.leadership_deadline().is_none());
        assert!(
            second_status
                .other_leader()
                .is_some_and(|who| who.contains("run first"))
        );

        stop.cancel();
        running.await.expect("it ends");
        assert!(first_status.leadership_deadline().is_none());
        let takes_over = async {
            while second_status.leadership_deadline().is_none() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(RETRY_PAUSE * 3, takes_over)
            .await
            .expect("it leads");
        waiting.abort();
    }
}
