//! The strategies `free` and `host_pinned`: hosts don't wait for each other.

use super::batch::{PlayBatch, task_started_event};
use super::host_task::HostTask;
use super::run::StopReason;
use super::run_state::lock;
use kopsrun_journal::RunEvent;
use kopsrun_language::playbook::{PlayStrategy, Task};
use kopsrun_language::source_location::Diagnostic;
use std::sync::Arc;
use tokio::sync::Semaphore;

impl PlayBatch {
    /// Every host goes through the play on its own; with `host_pinned`, no more hosts at a time than there are forks.
    pub(super) async fn run_free_strategy(self: &Arc<Self>) -> Result<(), StopReason> {
        let permits = match self.play.strategy {
            PlayStrategy::HostPinned => self.run.width,
            PlayStrategy::Free | PlayStrategy::Linear => Semaphore::MAX_PERMITS,
        };
        let permits = Arc::new(Semaphore::new(permits));
        if self.max_fail.is_some() {
            self.run
                .warn("max_fail_percentage has no effect with the strategies free and host_pinned");
        }
        let mut running = tokio::task::JoinSet::new();
        for host in self.roster.active(&self.hosts) {
            let (batch, permits) = (Arc::clone(self), Arc::clone(&permits));
            running.spawn(async move {
                let _permit = permits.acquire_owned().await.ok();
                batch.sections(&[host]).await
            });
        }
        let mut ended = Ok(());
        while let Some(one) = running.join_next().await {
            match one {
                Ok(Ok(())) => {}
                // The others end by themselves: `meta` has said so.
                Ok(Err(stop @ (StopReason::Play | StopReason::Batch))) => ended = Err(stop),
                Ok(Err(stop)) => {
                    running.shutdown().await;
                    return Err(stop);
                }
                Err(error) => {
                    running.shutdown().await;
                    return Err(StopReason::Fault(
                        Diagnostic::new(format!(
                            "internal error while running the play on a host: {error}"
                        ))
                        .hint("This is a bug in kopsrun: please report it with the run record."),
                    ));
                }
            }
        }
        ended
    }

    /// What a task can't mean where hosts don't wait for each other.
    pub(super) fn check_free(
        &self,
        task: &Task,
        bypass: bool,
        once: bool,
        fatal: bool,
    ) -> Result<(), StopReason> {
        if bypass {
            return Err(StopReason::Fault(
                Diagnostic::new(format!(
                    "`{}` runs once for all hosts, which the strategies free and host_pinned don't support",
                    task.module
                ))
                .at(&task.place)
                .hint("Move the task into a separate play."),
            ));
        }
        if once {
            self.run.warn("run_once has no effect with the strategies free and host_pinned: the task runs on every host");
        }
        if fatal {
            self.run
                .warn("any_errors_fatal has no effect with the strategies free and host_pinned");
        }
        Ok(())
    }
}

impl HostTask {
    /// Tells a result, below the banner of its task: where hosts don't wait for each other, this is where it stands.
    pub(super) fn emit(&self, result: RunEvent) {
        let sink = &self.batch.run.sink;
        let Some(last) = &self.batch.free else {
            return sink.emit(result);
        };
        let mut last = lock(last);
        if *last != Some(self.task.id) {
            *last = Some(self.task.id);
            let request = &self.batch.run.request;
            sink.emit(task_started_event(
                &self.task,
                &self.name,
                1,
                request.check,
                request.tell.arguments,
            ));
        }
        sink.emit(result);
    }
}
