//! Waiting until something is so in the cluster.

use crate::engine::{StepFailure, check_cancelled};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Looks every `pause` until there is something. What it finds instead is the reason why not yet.
///
/// # Errors
/// When a look fails, when the operator stops it, and after `limit` what `late` makes of the last reason.
pub(crate) async fn poll_until<T, F>(
    look: impl Fn() -> F,
    (pause, limit): (Duration, Duration),
    stop: &CancellationToken,
    late: impl FnOnce(String) -> StepFailure,
) -> Result<T, StepFailure>
where
    F: Future<Output = Result<Result<T, String>, StepFailure>>,
{
    let begin = Instant::now();
    loop {
        let why = match look().await? {
            Ok(found) => return Ok(found),
            Err(why) => why,
        };
        check_cancelled(stop)?;
        if begin.elapsed() > limit {
            return Err(late(why));
        }
        tokio::time::sleep(pause).await;
    }
}
