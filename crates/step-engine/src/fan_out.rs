//! Runs the same work on many hosts, with limited concurrency.

use futures::{Stream, StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;

/// The limit of concurrency. Hosts share a bastion, a package mirror or a hypervisor, so thousands
/// at once would all miss their time limits.
pub const HOSTS_AT_ONCE: usize = 64;

/// Yields each result with its index as soon as it is ready, so a slow host delays no other.
fn run_numbered<F: Future>(work: Vec<F>) -> impl Stream<Item = (usize, F::Output)> {
    let number = |(index, future): (usize, F)| async move { (index, future.await) };
    stream::iter(work.into_iter().enumerate().map(number)).buffer_unordered(HOSTS_AT_ONCE)
}

/// Like `join_all`, but with limited concurrency, for work that grows with the cluster.
pub async fn join_hosts<F: Future>(work: Vec<F>) -> Vec<F::Output> {
    let results: BTreeMap<_, _> = run_numbered(work).collect().await;
    results.into_values().collect()
}

/// Like `try_join_all`: the first failure ends the work on all hosts.
pub async fn try_join_hosts<T, E>(
    work: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    let results = run_numbered(work).map(|(index, result)| Ok((index, result?)));
    let results: BTreeMap<_, _> = results.try_collect().await?;
    Ok(results.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn work_is_limited_and_passes_a_slow_host() {
        let running = Cell::new(0);
        let most = Cell::new(0);
        let ended = Cell::new(0);
        let work = async |index: usize| {
            running.set(running.get() + 1);
            most.set(most.get().max(running.get()));
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            while index == 0 && ended.get() < 499 {
                tokio::task::yield_now().await;
            }
            running.set(running.get() - 1);
            ended.set(ended.get() + 1);
            index
        };

        let futures: Vec<_> = (0..500).map(&work).collect();
        let results = join_hosts(futures).await;
        assert_eq!(results, (0..500).collect::<Vec<_>>());
        assert!(most.get() <= HOSTS_AT_ONCE);
    }
}
