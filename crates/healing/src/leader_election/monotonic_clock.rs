//! The time by which leadership is judged.

use rustix::time::clock_gettime;
use std::sync::Arc;
use std::time::Duration;

/// Any time that only goes forward. Tests bring their own.
pub type MonotonicClock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Time since the machine was started, including when it slept: `Instant` stands still then, and a holder that wakes up would
/// believe in a lease that another has long taken.
pub fn since_boot() -> MonotonicClock {
    Arc::new(|| {
        let time = clock_gettime(host::platform::CLOCK_WITH_SLEEP);
        let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
        Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or_default())
    })
}
