//! The same work on many hosts.

use futures::{Stream, StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;

/// Hosts share a bastion, a package mirror or a hypervisor. Thousands at once would all miss their time limits.
const HOSTS_AT_ONCE: usize = 64;

/// A slow host holds up no other.
fn run_numbered<F: Future>(work: Vec<F>) -> impl Stream<Item = (usize, F::Output)> {
    let number = |(index, one): (usize, F)| async move { (index, one.await) };
    stream::iter(work.into_iter().enumerate().map(number)).buffer_unordered(HOSTS_AT_ONCE)
}

/// Like `join_all`, for work that grows with the cluster.
pub(crate) async fn join_hosts<F: Future>(work: Vec<F>) -> Vec<F::Output> {
    let results: BTreeMap<_, _> = run_numbered(work).collect().await;
    results.into_values().collect()
}

/// Like `try_join_all`: the first failure ends the work on all hosts.
pub(crate) async fn try_join_hosts<T, E>(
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
        let (running, most, ended) = (Cell::new(0), Cell::new(0), Cell::new(0));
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
        let results = join_hosts(Vec::from_iter((0..500).map(&work))).await;
        assert_eq!(results, Vec::from_iter(0..500));
        assert!(most.get() <= HOSTS_AT_ONCE);
    }
}
