//! One time limit for all kinds of stores. A store that has hung once is not waited for again.

use super::{BackupStore, StoreReader, StoredObject, TransferBegun};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, sleep};

/// The seconds for which a store may answer nothing at all.
const ANSWER_SECONDS: u64 = 30;
/// The seconds after which a long call without progress is accompanied by a probe.
const PROBE_SECONDS: u64 = 10;
/// The most seconds for which a call may show no progress while its store answers probes.
pub(super) const LONGEST_SECONDS: u64 = 600;
/// The slowest speed at which buffers are expected to drain.
const SLOWEST_BYTES_PER_SECOND: u64 = 16 << 10;
/// The time after which a daemon asks a store again that has hung.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// The folder that a probe lists. No set has this name.
const PROBE_FOLDER: &str = ".probe";

/// The state of the stores of one process, which may open each of them several times.
#[derive(Default)]
pub struct StoreWatches {
    by_address: Mutex<BTreeMap<String, Arc<StoreWatch>>>,
    is_daemon: Arc<AtomicBool>,
}

impl StoreWatches {
    /// Puts the time limit on `store`. Stores with the same `address` share their state.
    pub fn limit_time(&self, address: &str, store: Box<dyn BackupStore>) -> Arc<dyn BackupStore> {
        let mut watches = lock(&self.by_address);
        let watch = watches.entry(address.to_owned()).or_insert_with(|| {
            Arc::new(StoreWatch {
                is_daemon: Arc::clone(&self.is_daemon),
                ..StoreWatch::default()
            })
        });
        let watch = Arc::clone(watch);
        Arc::new(LimitedStore { store, watch })
    }

    /// Lets a store that has hung be asked again after a pause. This is for daemons.
    pub fn allow_retries(&self) {
        self.is_daemon.store(true, Ordering::Relaxed);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Default)]
struct StoreWatch {
    /// Counts answers and pieces of data. All calls share it, because they queue behind each other.
    progress: AtomicU64,
    /// The time and the message of the last hang.
    hang: Mutex<Option<(Instant, String)>>,
    is_daemon: Arc<AtomicBool>,
}

impl StoreWatch {
    fn note_progress(&self) {
        self.progress.fetch_add(1, Ordering::Relaxed);
    }

    /// Fails if the store has hung before.
    fn check_hang(&self) -> io::Result<()> {
        match &*lock(&self.hang) {
            Some((at, why))
                if at.elapsed() < RETRY_PAUSE || !self.is_daemon.load(Ordering::Relaxed) =>
            {
                Err(io::Error::new(io::ErrorKind::TimedOut, why.as_str()))
            }
            _ => Ok(()),
        }
    }

    /// Records the end of a call. A time-out of the store's own, such as that of SSH, is a hang too.
    fn note_result<T>(&self, result: &io::Result<T>) {
        match result {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                if self.check_hang().is_ok() {
                    *lock(&self.hang) = Some((Instant::now(), error.to_string()));
                }
            }
            _ => self.note_progress(),
        }
    }

    /// Waits until there was no progress for `seconds`, or another call has hung. Returns the error.
    async fn wait_for_silence(&self, seconds: u64) -> io::Error {
        // Counted, not measured: the time in which this process is stopped or busy is not the store's.
        let mut silent = 0;
        while silent < seconds {
            let before = self.progress.load(Ordering::Relaxed);
            sleep(Duration::from_secs(1)).await;
            if let Err(error) = self.check_hang() {
                return error;
            }
            let has_moved = self.progress.load(Ordering::Relaxed) != before;
            silent = if has_moved { 0 } else { silent + 1 };
        }
        describe_silence(seconds)
    }
}

fn describe_silence(seconds: u64) -> io::Error {
    let why = format!("the store did not answer for {seconds} s");
    io::Error::new(io::ErrorKind::TimedOut, why)
}

struct LimitedStore {
    store: Box<dyn BackupStore>,
    watch: Arc<StoreWatch>,
}

impl LimitedStore {
    /// Awaits `call`, which may show no progress for `seconds` if the store answers probes meanwhile.
    async fn limit_call<T>(
        &self,
        seconds: u64,
        call: BoxFuture<'_, io::Result<T>>,
    ) -> io::Result<T> {
        self.watch.check_hang()?;
        let result = tokio::select! {
            biased;
            result = call => result,
            error = self.watch.wait_for_silence(seconds) => Err(error),
            error = self.probe_until_silent(), if seconds > ANSWER_SECONDS => Err(error),
        };

        self.watch.note_result(&result);
        if self.watch.check_hang().is_err() {
            self.store.disconnect();
        }
        result
    }

    /// Asks the store a small question whenever nothing moves, until it gives no answer. That tells a
    /// hang from work that can't be seen: a long listing, buffers that drain, or a sync to disk.
    async fn probe_until_silent(&self) -> io::Error {
        loop {
            self.watch.wait_for_silence(PROBE_SECONDS).await;
            tokio::select! {
                biased;
                _ = self.watch.wait_for_silence(ANSWER_SECONDS - PROBE_SECONDS) => {
                    return describe_silence(ANSWER_SECONDS);
                }
                _any_answer = self.store.list(Some(PROBE_FOLDER)) => {}
            }
        }
    }
}

impl BackupStore for LimitedStore {
    fn name(&self) -> &str {
        self.store.name()
    }

    fn directory(&self) -> Option<&Path> {
        self.store.directory()
    }

    fn list_folders(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        Box::pin(self.limit_call(LONGEST_SECONDS, self.store.list_folders()))
    }

    fn list<'a>(&'a self, set: Option<&'a str>) -> BoxFuture<'a, io::Result<Vec<StoredObject>>> {
        let seconds = set.map_or(LONGEST_SECONDS, |_| ANSWER_SECONDS);
        Box::pin(self.limit_call(seconds, self.store.list(set)))
    }

    fn read<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<StoreReader>> {
        Box::pin(async move {
            let opening = self.store.read(set, file);
            let reader = self.limit_call(ANSWER_SECONDS, opening).await?;
            Ok(Box::new(WatchedReader::new(reader, &self.watch)) as StoreReader)
        })
    }

    fn write<'a>(
        &'a self,
        set: &'a str,
        file: &'a str,
        from: &'a mut (dyn AsyncRead + Send + Unpin),
        size: u64,
        begun: &'a TransferBegun<'a>,
    ) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let mut from = WatchedReader::new(from, &self.watch);
            let seconds = LONGEST_SECONDS.min(ANSWER_SECONDS + size / SLOWEST_BYTES_PER_SECOND);
            let writing = self.store.write(set, file, &mut from, size, begun);
            self.limit_call(seconds, writing).await
        })
    }

    fn remove<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.limit_call(ANSWER_SECONDS, self.store.remove(set, file)))
    }

    fn remove_folder<'a>(&'a self, set: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.limit_call(ANSWER_SECONDS, self.store.remove_folder(set)))
    }

    fn give_up<'a>(
        &'a self,
        set: &'a str,
        file: &'a str,
        transfer: &'a str,
    ) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.limit_call(ANSWER_SECONDS, self.store.give_up(set, file, transfer)))
    }
}

/// A stream to or from a store. Each piece counts as progress, and it fails if none comes.
struct WatchedReader<R> {
    reader: R,
    watch: Arc<StoreWatch>,
    /// The time limit of the read that is under way.
    silence: Option<BoxFuture<'static, io::Error>>,
}

impl<R> WatchedReader<R> {
    fn new(reader: R, watch: &Arc<StoreWatch>) -> Self {
        Self {
            reader,
            watch: Arc::clone(watch),
            silence: None,
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for WatchedReader<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let result = match Pin::new(&mut this.reader).poll_read(cx, buf) {
            Poll::Ready(result) => result,
            Poll::Pending => {
                let watch = Arc::clone(&this.watch);
                let silence = async move { watch.wait_for_silence(ANSWER_SECONDS).await };
                let silence = this.silence.get_or_insert_with(|| Box::pin(silence));
                Err(ready!(silence.as_mut().poll(cx)))
            }
        };

        this.silence = None;
        this.watch.note_result(&result);
        Poll::Ready(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{StreamExt, stream};
    use tokio::io::AsyncReadExt;
    use tokio_util::io::StreamReader;

    const NEVER: u64 = 1_000_000;

    /// A store that takes so many seconds for each thing.
    #[derive(Clone, Copy, Default)]
    struct SlowStore {
        answer: u64,
        /// Each of the ten bytes of a download.
        piece: u64,
        /// The end of an upload, after all data has left.
        sync: u64,
    }

    async fn pause(seconds: u64) {
        sleep(Duration::from_secs(seconds)).await;
    }

    impl BackupStore for SlowStore {
        fn name(&self) -> &str {
            "slow"
        }

        fn list_folders(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
            Box::pin(async { Ok(Vec::new()) })
        }

        fn list<'a>(&'a self, _: Option<&'a str>) -> BoxFuture<'a, io::Result<Vec<StoredObject>>> {
            Box::pin(async {
                pause(self.answer).await;
                Ok(Vec::new())
            })
        }

        fn read<'a>(&'a self, _: &'a str, _: &'a str) -> BoxFuture<'a, io::Result<StoreReader>> {
            let pieces = stream::iter([self.piece; 10]).then(|seconds| async move {
                pause(seconds).await;
                io::Result::Ok(&b"x"[..])
            });
            Box::pin(async { Ok(Box::new(StreamReader::new(pieces.boxed())) as StoreReader) })
        }

        fn write<'a>(
            &'a self,
            _: &'a str,
            _: &'a str,
            _: &'a mut (dyn AsyncRead + Send + Unpin),
            _: u64,
            _: &'a TransferBegun<'a>,
        ) -> BoxFuture<'a, io::Result<()>> {
            Box::pin(async {
                pause(self.sync).await;
                Ok(())
            })
        }

        fn remove<'a>(&'a self, set: &'a str, _: &'a str) -> BoxFuture<'a, io::Result<()>> {
            Box::pin(async { self.list(Some(set)).await.map(drop) })
        }
    }

    /// Returns whether the call has worked, and its seconds of virtual time.
    async fn measure(store: &dyn BackupStore, call: &str) -> (bool, u64) {
        let begin = Instant::now();
        let mut empty = tokio::io::empty();
        let result = match call {
            "list" => store.list(None).await.map(drop),
            "remove" => store.remove("set", "file").await,
            "write" => {
                store
                    .write("set", "file", &mut empty, 1 << 30, &|_| Ok(()))
                    .await
            }
            _ => match store.read("set", "file").await {
                Ok(mut reader) => reader.read_to_end(&mut Vec::new()).await.map(drop),
                Err(error) => Err(error),
            },
        };
        (result.is_ok(), begin.elapsed().as_secs())
    }

    const CALLS: [&str; 4] = ["list", "remove", "write", "read"];
    const HUNG: SlowStore = SlowStore {
        answer: NEVER,
        piece: NEVER,
        sync: NEVER,
    };

    #[tokio::test(start_paused = true)]
    async fn a_store_that_hangs_is_waited_for_once() {
        for first in CALLS {
            let watches = StoreWatches::default();
            let store = watches.limit_time("a", Box::new(HUNG));
            assert_eq!(measure(&*store, first).await, (false, 30), "{first}");

            pause(3600).await;
            let store = watches.limit_time("a", Box::new(HUNG));
            for later in CALLS {
                assert_eq!(measure(&*store, later).await, (false, 0), "{later}");
            }
            let other = watches.limit_time("b", Box::new(SlowStore::default()));
            assert_eq!(measure(&*other, first).await, (true, 0), "{first}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_daemon_asks_again_later() {
        let watches = StoreWatches::default();
        let hung = watches.limit_time("a", Box::new(HUNG));
        let recovered = watches.limit_time("a", Box::new(SlowStore::default()));
        watches.allow_retries();

        assert_eq!(measure(&*hung, "list").await, (false, 30));
        assert_eq!(measure(&*recovered, "list").await, (false, 0));
        sleep(RETRY_PAUSE).await;
        assert_eq!(measure(&*recovered, "list").await, (true, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_transfer_is_not_cut() {
        let slow = SlowStore {
            answer: 15,
            piece: 25,
            sync: 500,
        };
        let store = StoreWatches::default().limit_time("a", Box::new(slow));
        assert_eq!(measure(&*store, "read").await, (true, 250));
        assert_eq!(measure(&*store, "write").await, (true, 500));

        let stuck = SlowStore {
            sync: NEVER,
            ..slow
        };
        let store = StoreWatches::default().limit_time("a", Box::new(stuck));
        assert_eq!(measure(&*store, "write").await, (false, LONGEST_SECONDS));
    }
}
