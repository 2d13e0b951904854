//! Calls of one host that follow each other without waiting for answers: they are sent in their order, and the host runs
//! them in it. What would see the answer of the one before it has to wait as ever.

use super::actions;
use super::host_task::HostTask;
use super::loops::locals;
use super::run_state::lock;
use super::task_result::{TaskProblem, TaskResult};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use kopsrun_language::playbook::{InheritedKeyword, TaskLoop};
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::template::Templar;
use kopsrun_language::value::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

/// No call gets a turn any more.
const CLOSED: usize = usize::MAX;

/// Calls of one loop that may be under way at the same time.
const UNDER_WAY: usize = 32;

/// The order of some calls to one host.
pub(super) struct CallQueue {
    /// What the host knows it by.
    number: u64,
    /// Whose turn it is.
    turn: watch::Sender<usize>,
}

/// One call's turn; when it is dropped the next one's has come.
pub(super) struct CallTurn {
    queue: Arc<CallQueue>,
    index: usize,
}

impl CallQueue {
    pub(super) fn new() -> Arc<Self> {
        static NUMBERS: AtomicU64 = AtomicU64::new(0);
        Arc::new(Self {
            number: NUMBERS.fetch_add(1, Ordering::Relaxed),
            turn: watch::Sender::new(0),
        })
    }

    /// Waits until the calls before this one are on their way; None when it has to wait for their answers too.
    pub(super) async fn wait_for_turn(self: &Arc<Self>, index: usize) -> Option<CallTurn> {
        let mut turn = self.turn.subscribe();
        let now = turn.wait_for(|now| *now == index || *now == CLOSED).await;
        now.is_ok_and(|now| *now == index).then(|| CallTurn {
            queue: Arc::clone(self),
            index,
        })
    }
}

impl CallTurn {
    pub(super) fn number(&self) -> u64 {
        self.queue.number
    }

    pub(super) fn is_first(&self) -> bool {
        self.index == 0
    }

    /// Nobody follows before the answer is there.
    pub(super) fn close(self) {
        self.queue.turn.send_replace(CLOSED);
    }
}

impl Drop for CallTurn {
    fn drop(&mut self) {
        self.queue.turn.send_if_modified(|now| {
            let mine = *now == self.index;
            *now += usize::from(mine);
            mine
        });
    }
}

impl HostTask {
    /// The calls of a loop's items, each sent right after the one before it. None from an item on that may depend on the
    /// result before it; as a whole where the task doesn't allow it.
    pub(super) fn pipeline_items<'a>(
        &'a self,
        looping: &'a TaskLoop,
        templar: &'a Templar,
        items: &'a [Value],
    ) -> Option<BoxStream<'a, Option<TaskResult>>> {
        let task = &self.task;
        let waits = task.retries.is_some()
            || !task.until.is_empty()
            || task.asynchronous.is_some()
            || looping.pause.is_some()
            || !looping.break_when.is_empty()
            || [InheritedKeyword::DelegateTo, InheritedKeyword::Timeout]
                .into_iter()
                .any(|keyword| task.frame.get(keyword).is_some());
        if items.len() < 2
            || waits
            || self.batch.run.request.shadow.is_some()
            || task.args.foreign.is_some()
            || !actions::may_queue(&task.module)
        {
            return None;
        }
        let queue = CallQueue::new();
        let calls = (0..items.len()).map(move |index| {
            let queue = Arc::clone(&queue);
            async move {
                let turn = queue.wait_for_turn(index).await?;
                let locals = locals(looping, items, index, templar);
                let templar = templar.with_locals(locals.clone()).with_usage_tracking();
                let attempt = self.with_turn(turn);
                let done = attempt.run_with_retries(&templar, &locals).await;
                // Still there: nothing was sent.
                let Some(turn) = lock(&attempt.turn).take() else {
                    return Some(done);
                };
                let depends = self.uses_own_result(&templar) && !turn.is_first();
                if depends || done.unready {
                    turn.close();
                }
                (!depends).then_some(done)
            }
        });
        Some(stream::iter(calls).buffered(UNDER_WAY).boxed())
    }

    /// Takes the turn of the call that is about to be sent.
    pub(super) fn take_turn(&self, templar: &Templar) -> Result<Option<CallTurn>, TaskProblem> {
        let mut place = lock(&self.turn);
        let depends = self.uses_own_result(templar);
        match place.as_ref().map(CallTurn::is_first) {
            // Rendered without the result that it asks for. The turn stays where it is, by which the loop knows.
            Some(false) if depends => {
                let fault = Diagnostic::new("it depends on the result before it");
                Err(TaskProblem::Unready(fault))
            }
            // The others will do the same.
            Some(true) if depends || templar.is_changing() => {
                place.take().into_iter().for_each(CallTurn::close);
                Ok(None)
            }
            _ => Ok(place.take()),
        }
    }

    /// What was rendered may have used a result of the task itself: in a loop that is the one before.
    fn uses_own_result(&self, templar: &Templar) -> bool {
        let own = self.task.register.as_ref();
        own.is_some_and(|name| templar.has_used(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn turns_come_in_their_order_until_the_queue_is_closed() {
        let queue = CallQueue::new();
        let first = queue.wait_for_turn(0).await.expect("nobody is before it");
        let (second, third) = (queue.wait_for_turn(1), queue.wait_for_turn(2));
        tokio::pin!(second, third);
        assert!(futures::poll!(second.as_mut()).is_pending());
        drop(first);
        let second = second.await.expect("its turn");
        assert!(futures::poll!(third.as_mut()).is_pending());
        second.close();
        assert!(third.await.is_none());
    }
}
