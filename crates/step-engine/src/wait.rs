//! The only way to wait in an operation. The progress line shows what is awaited, and why it has
//! not happened yet.

use crate::OperationError;
use kopsrun_journal::{EventSink, NullSink};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The sink that shows a wait, and the token with which Ctrl-C ends it. In a run, get it from
/// `RunContext::wait`.
#[derive(Clone, Copy)]
pub struct WaitControl<'a> {
    pub sink: &'a dyn EventSink,
    /// The token that Ctrl-C cancels, or `None` if the wait can't be interrupted.
    pub stop: Option<&'a CancellationToken>,
}

impl<'a> WaitControl<'a> {
    /// Shows nothing and can't be interrupted. For reports, which have no run to show the wait.
    pub const SILENT: Self = Self {
        sink: &NullSink,
        stop: None,
    };

    /// Returns a control that ignores Ctrl-C. Use it in the middle of a change or in an undo, where
    /// giving up would leave the change half done.
    #[must_use]
    pub fn uninterruptible(self) -> Self {
        Self { stop: None, ..self }
    }

    pub fn is_cancelled(self) -> bool {
        self.stop.is_some_and(CancellationToken::is_cancelled)
    }

    /// Checks for a stop request.
    ///
    /// # Errors
    /// Fails if the operator has stopped the run.
    pub fn check_cancelled(self) -> Result<(), OperationError> {
        if self.is_cancelled() {
            return Err(OperationError::stopped_by_operator());
        }
        Ok(())
    }

    /// Calls `probe` every `pause` until it returns `Ok(Ok(value))`. `what` follows the words
    /// "waiting for".
    ///
    /// While the wait must continue, `probe` returns `Ok(Err(reason))`. The reason may be empty. It
    /// is shown and recorded, so it must not contain a secret.
    ///
    /// # Errors
    /// Fails if the probe fails, or if the operator stops the run. After `limit`, returns the error
    /// that `on_timeout` makes from the last reason.
    pub async fn until<T, F>(
        self,
        what: &str,
        pause: Duration,
        limit: Duration,
        probe: impl Fn() -> F,
        on_timeout: impl FnOnce(String) -> OperationError,
    ) -> Result<T, OperationError>
    where
        F: Future<Output = Result<Result<T, String>, OperationError>>,
    {
        let mut wait = self.begin(what);
        loop {
            let reason = match probe().await? {
                Ok(value) => return Ok(value),
                Err(reason) => reason,
            };
            if wait.duration() > limit && !self.is_cancelled() {
                return Err(on_timeout(reason));
            }
            wait.pause(pause, &reason).await?;
        }
    }

    /// Awaits `work`, which must change nothing and may take long.
    ///
    /// # Errors
    /// Fails if the operator stops the run.
    pub async fn unless_stopped<T>(
        self,
        work: impl Future<Output = T>,
    ) -> Result<T, OperationError> {
        match self.stop {
            Some(stop) => until_stopped(stop, work)
                .await
                .ok_or_else(OperationError::stopped_by_operator),
            None => Ok(work.await),
        }
    }

    /// Begins a wait for a hand-written loop: one that keeps state between its probes, or ends
    /// differently from [`Self::until`].
    pub fn begin(self, what: &str) -> ActiveWait<'a> {
        ActiveWait {
            control: self,
            text: format!("waiting for {what}"),
            span: tracing::debug_span!("wait", what),
            started: Instant::now(),
            shown: None,
        }
    }
}

/// Sleeps between two readings, for a second or less, when there is no run to show the wait. It
/// appears only with `-vvv`.
pub async fn pause(what: &str, time: Duration) {
    WaitControl::SILENT.begin(what).pause(time, "").await.ok();
}

/// Awaits `work`, which must not change any host. Returns `None` if it is still running one second
/// after `stop` is cancelled.
///
/// That second lets a request that takes a lock or creates a temporary object get its answer, so
/// that the caller can remove it again.
pub async fn until_stopped<T>(
    stop: &CancellationToken,
    work: impl Future<Output = T>,
) -> Option<T> {
    let grace = async {
        stop.cancelled().await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    tokio::select! {
        result = work => Some(result),
        () = grace => None,
    }
}

/// A wait in progress. Dropping it clears its text from the progress line.
pub struct ActiveWait<'a> {
    control: WaitControl<'a>,
    text: String,
    span: tracing::Span,
    started: Instant,
    /// The reason that the progress line shows now.
    shown: Option<String>,
}

impl ActiveWait<'_> {
    pub fn duration(&self) -> Duration {
        self.started.elapsed()
    }

    /// Shows the reason if it is new, and sleeps.
    ///
    /// # Errors
    /// Fails if the operator has stopped the run.
    pub async fn pause(&mut self, time: Duration, reason: &str) -> Result<(), OperationError> {
        self.control.check_cancelled()?;
        if self.shown.as_deref() != Some(reason) {
            tracing::debug!(parent: &self.span, "{reason}");
            let separator = if reason.is_empty() { "" } else { ": " };
            let line = format!("{}{separator}{reason}", self.text);
            self.control.sink.progress(line);
            self.shown = Some(reason.to_owned());
        }

        let sleep = tokio::time::sleep(time);
        match self.control.stop {
            Some(stop) => drop(stop.run_until_cancelled(sleep).await),
            None => sleep.await,
        }
        Ok(())
    }
}

impl Drop for ActiveWait<'_> {
    fn drop(&mut self) {
        if self.shown.is_some() {
            self.control.sink.progress(String::new());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_journal::RunEvent;
    use std::sync::Mutex;

    const PAUSE: Duration = Duration::from_millis(1);
    const LIMIT: Duration = Duration::from_secs(60);

    #[derive(Default)]
    struct LiveTexts(Mutex<Vec<String>>);

    impl EventSink for LiveTexts {
        fn emit(&self, event: RunEvent) {
            if let RunEvent::Progress { text, .. } = event {
                self.0.lock().expect("a lock").push(text);
            }
        }

        fn emit_synced(&self, event: RunEvent) -> std::io::Result<()> {
            self.emit(event);
            Ok(())
        }
    }

    async fn wait_through(wait: WaitControl<'_>, reasons: &[&str]) -> Result<(), OperationError> {
        let reasons = Mutex::new(reasons.iter());
        let probe = async || {
            let reason = reasons.lock().expect("a lock").next();
            Ok(reason.map_or(Ok(()), |reason| Err((*reason).to_owned())))
        };
        wait.until("node4", PAUSE, LIMIT, probe, OperationError::new)
            .await
    }

    #[tokio::test]
    async fn live_line_follows_the_reason_and_is_cleared() {
        let sink = &LiveTexts::default();
        let reasons = ["NotReady", "NotReady", "", "coredns crashes"];
        let waited = wait_through(WaitControl { sink, stop: None }, &reasons).await;
        assert_eq!(waited, Ok(()));
        assert_eq!(
            *sink.0.lock().expect("a lock"),
            [
                "waiting for node4: NotReady",
                "waiting for node4",
                "waiting for node4: coredns crashes",
                ""
            ]
        );
    }

    #[tokio::test]
    async fn ctrl_c_ends_only_an_interruptible_wait() {
        let sink = &LiveTexts::default();
        let token = CancellationToken::new();
        token.cancel();
        let stop = Some(&token);
        let wait = WaitControl { sink, stop };

        let stopped = Err(OperationError::stopped_by_operator());
        assert_eq!(wait_through(wait, &["NotReady"]).await, stopped);
        let waited = wait_through(wait.uninterruptible(), &["NotReady"]).await;
        assert_eq!(waited, Ok(()));
    }
}
