//! Holds kubespray's playbook while a restarted kubelet replaces its API server.
//!
//! The kubelet does that some seconds after its start, if its version or the manifest has changed.
//! kubespray's own wait is over by then, because the old API server has answered it.

use kopsrun_facts::node::api;
use kopsrun_runner::HandlerFollowUp;
use kopsrun_step_engine::{RunContext, WaitControl};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// An API server that stays ready for this long after the kubelet's start is not being replaced.
const STOP_LIMIT: Duration = Duration::from_secs(12);
/// After this time, kubespray's next task reports the API server.
const START_LIMIT: Duration = Duration::from_mins(5);
const PAUSE: Duration = Duration::from_millis(250);

/// Returns the wait that follows each of kubespray's handlers that restart the kubelet of `host`.
pub(super) fn follow_kubelet_restarts(cx: &RunContext, host: &str) -> HandlerFollowUp {
    let context = Arc::new((cx.clone(), host.to_owned()));
    Arc::new(move |handler| {
        let context = Arc::clone(&context);
        Box::pin(async move {
            let (cx, host) = &*context;
            if handler.ends_with(" kubelet") {
                let is_ready = || async move { api::readiness(&cx.site, host).await.is_ok() };
                wait_out_restart(cx.wait().uninterruptible(), is_ready).await;
            }
        })
    })
}

async fn wait_out_restart<F: Future<Output = bool>>(
    wait: WaitControl<'_>,
    is_ready: impl Fn() -> F,
) {
    let mut wait = wait.begin("the API server of the restarted kubelet");
    for (limit, is_wanted) in [(STOP_LIMIT, false), (START_LIMIT, true)] {
        let poll =
            async { while is_ready().await != is_wanted && wait.pause(PAUSE, "").await.is_ok() {} };
        if timeout(limit, poll).await.is_err() {
            break;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn the_old_api_server_does_not_end_the_wait() {
        for (down, expected) in [(3..40, 40), (0..0, 12), (3..9000, 303)] {
            let began = Instant::now();
            let is_ready = || std::future::ready(!down.contains(&began.elapsed().as_secs()));

            wait_out_restart(WaitControl::SILENT, is_ready).await;

            assert_eq!(began.elapsed().as_secs(), expected);
        }
    }
}
