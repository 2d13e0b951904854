//! Schedules nodes that share a budget. The next node starts as soon as any other has finished, so
//! a slow node blocks only its own slot.

use futures::stream::{FuturesUnordered, StreamExt};
use kopsrun_step_engine::OperationError;
use std::collections::BTreeSet;
use std::pin::pin;

/// Runs `change` once for each node in `0..count`. After a failure no further node starts, but the
/// running ones finish.
///
/// `admit` gets the waiting and the running nodes, and returns the nodes that start now: at least
/// one, if no node is running. Its refusal counts only while no node is running, because the
/// running nodes may be the reason for it.
///
/// # Errors
/// The first failure of `change`, or the refusal.
pub(super) async fn change_nodes(
    count: usize,
    admit: impl AsyncFn(&BTreeSet<usize>, &BTreeSet<usize>) -> Result<Vec<usize>, OperationError>,
    change: impl AsyncFn(usize) -> Result<(), OperationError>,
) -> Result<(), OperationError> {
    let mut waiting: BTreeSet<_> = (0..count).collect();
    let mut window = WindowState::default();
    let mut changes = FuturesUnordered::new();
    let change = &change;

    while window.failure.is_none() && !waiting.is_empty() {
        let earlier = window.running.clone();
        let admitted = {
            let mut admission = pin!(admit(&waiting, &earlier));
            loop {
                tokio::select! {
                    biased;
                    Some((node, result)) = changes.next() => window.note_end(node, result),
                    admitted = &mut admission => break admitted,
                }
            }
        };

        let has_room = window.running != earlier;
        match admitted {
            _ if window.failure.is_some() => {}
            Ok(nodes) => {
                for node in nodes {
                    waiting.remove(&node);
                    window.running.insert(node);
                    changes.push(async move { (node, change(node).await) });
                }
                if !has_room && let Some((node, result)) = changes.next().await {
                    window.note_end(node, result);
                }
            }
            Err(why) if earlier.is_empty() => return Err(why),
            Err(_) => {
                while let Some((node, result)) = changes.next().await {
                    window.note_end(node, result);
                }
            }
        }
    }

    while let Some((node, result)) = changes.next().await {
        window.note_end(node, result);
    }
    window.failure.map_or(Ok(()), Err)
}

#[derive(Default)]
struct WindowState {
    running: BTreeSet<usize>,
    failure: Option<OperationError>,
}

impl WindowState {
    fn note_end(&mut self, node: usize, result: Result<(), OperationError>) {
        self.running.remove(&node);
        self.failure = self.failure.take().or(result.err());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;
    use std::time::Duration;
    use tokio::time::sleep;

    /// Changes two nodes at a time, on tokio's paused clock. An admission takes 5 s. Returns the
    /// events, such as `+0` for the start of node 0 and `-0` for its end.
    async fn trace(
        seconds: &[u64],
        failing: Option<usize>,
        refuses: fn(next: usize, running: usize) -> bool,
    ) -> String {
        let events = RefCell::new(Vec::new());
        let admit = async |waiting: &BTreeSet<usize>, running: &BTreeSet<usize>| {
            sleep(Duration::from_secs(5)).await;
            let next: Vec<_> = waiting.iter().copied().take(2 - running.len()).collect();
            if refuses(next[0], running.len()) {
                return Err(OperationError::new("refused"));
            }
            Ok(next)
        };
        let change = async |node: usize| {
            events.borrow_mut().push(format!("+{node}"));
            sleep(Duration::from_secs(seconds[node])).await;
            events.borrow_mut().push(format!("-{node}"));
            if failing == Some(node) {
                return Err(OperationError::new("failed"));
            }
            Ok(())
        };

        let result = change_nodes(seconds.len(), admit, change).await;
        let mut events = events.take();
        events.extend(result.err().map(|why| why.message));
        events.join(" ")
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_keeps_only_its_own_place() {
        let events = trace(&[100, 10, 10, 10], None, |_, _| false).await;
        assert_eq!(events, "+0 +1 -1 +2 -2 +3 -3 -0");
    }

    #[tokio::test(start_paused = true)]
    async fn a_place_that_gets_free_during_an_admission_is_filled() {
        let events = trace(&[12, 10, 100, 10], None, |_, _| false).await;
        assert_eq!(events, "+0 +1 -1 -0 +2 +3 -3 -2");
    }

    #[tokio::test(start_paused = true)]
    async fn no_node_begins_after_a_failure_and_none_is_abandoned() {
        let events = trace(&[100, 10, 10], Some(1), |_, _| false).await;
        assert_eq!(events, "+0 +1 -1 -0 failed");
        let during_admission = trace(&[12, 10, 10], Some(0), |_, _| false).await;
        assert_eq!(during_admission, "+0 +1 -1 -0 failed");
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_counts_only_when_no_node_is_running() {
        let events = trace(&[100, 10, 10], None, |_, running| running > 0).await;
        assert_eq!(events, "+0 +1 -1 -0 +2 -2");
        let lasting = trace(&[100, 10, 10], None, |next, _| next == 2).await;
        assert_eq!(lasting, "+0 +1 -1 -0 refused");
    }
}
