//! Runs work whose future is not `Send`, such as the reading of a cluster's state, for a daemon.

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// Runs `work` on a thread of its own. The returned future is `Send`, and dropping it drops the work.
pub async fn run_on_own_thread<T: Send + 'static>(
    work: impl AsyncFnOnce() -> T + Send + 'static,
) -> T {
    let dropped = CancellationToken::new();
    let _guard = dropped.clone().drop_guard();
    let runtime = Handle::current();

    let thread = tokio::task::spawn_blocking(move || {
        runtime.block_on(async {
            tokio::select! {
                biased;
                () = dropped.cancelled() => None,
                result = Box::pin(work()) => Some(result),
            }
        })
    });
    match thread.await {
        Ok(Some(result)) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and will drop this future too.
        _ => std::future::pending().await,
    }
}
