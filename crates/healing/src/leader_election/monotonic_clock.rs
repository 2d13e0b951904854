//! The clock with which the duration of a leadership is measured.

use rustix::time::clock_gettime;
use std::sync::Arc;
use std::time::Duration;

/// A clock that never goes backward. Tests supply their own.
pub type MonotonicClock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Returns a clock of the time since boot, including the time in which the machine was suspended.
/// `Instant` stops during a suspend, so after it a holder would still rely on a lease that another
/// candidate has taken.
pub fn since_boot() -> MonotonicClock {
    Arc::new(|| {
        let time = clock_gettime(host::platform::CLOCK_WITH_SLEEP);
        let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
        Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or_default())
    })
}
