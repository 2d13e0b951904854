//! How many bytes of content an agent takes before it has said that it wants more.
//!
//! sshd holds back what its program hasn't read yet, in a buffer that it copies whenever it grows: 500 small files take a
//! fifth longer where a whole [`WINDOW`] lies there. A long way needs the whole window, and shows it by late answers; a large
//! file is sent faster with it.

use host::wire::WINDOW;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// What is sent at first. The agent speaks up after a quarter of the window.
const FIRST: usize = WINDOW as usize * 3 / 8;

/// An answer that takes longer than this comes from far away.
const NEAR: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct SendWindow {
    left: Semaphore,
    /// The part of the window that only long ways and large files need.
    kept_back: AtomicUsize,
}

impl Default for SendWindow {
    fn default() -> Self {
        Self {
            left: Semaphore::new(FIRST),
            kept_back: AtomicUsize::new(WINDOW as usize - FIRST),
        }
    }
}

impl SendWindow {
    /// Waits until so many bytes may be sent. False: nobody takes them any more.
    pub(super) async fn take(&self, bytes: usize) -> bool {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let permit = match timeout(NEAR, self.left.acquire_many(bytes)).await {
            Ok(permit) => permit,
            Err(_) => {
                self.open();
                self.left.acquire_many(bytes).await
            }
        };
        permit.map(|permit| permit.forget()).is_ok()
    }

    /// Allows the whole window.
    pub(super) fn open(&self) {
        let rest = self.kept_back.swap(0, Ordering::Relaxed);
        self.left.add_permits(rest);
    }

    pub(super) fn grant_bytes(&self, bytes: u64) {
        let room = Semaphore::MAX_PERMITS - self.left.available_permits();
        let bytes = usize::try_from(bytes).unwrap_or(room).min(room);
        self.left.add_permits(bytes);
    }

    pub(super) fn close(&self) {
        self.left.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_long_way_gets_the_whole_window() {
        let credit = SendWindow::default();
        assert!(credit.take(FIRST).await);
        // Nobody answers for a while; then all of the window may be on its way, and no byte more.
        assert!(credit.take(WINDOW as usize - FIRST).await);
        let more = timeout(Duration::from_secs(60), credit.take(1)).await;
        assert!(more.is_err());
        credit.grant_bytes(1);
        assert!(credit.take(1).await);
        credit.close();
        assert!(!credit.take(1).await);
    }
}
