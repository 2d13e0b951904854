//! Reports the progress of a transfer, with its rate and the remaining time.

use kopsrun_journal::{EventSink, RunEvent};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The interval between two reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Counts the bytes of one transfer, and emits progress events at a limited rate.
pub struct ProgressMeter<'a> {
    sink: &'a dyn EventSink,
    /// The name of the transfer, which is shown before the numbers.
    what: String,
    begin: Instant,
    /// The time of the last report, and the number of bytes transferred.
    state: Mutex<(Instant, u64)>,
}

impl<'a> ProgressMeter<'a> {
    pub fn new(sink: &'a dyn EventSink, what: &str) -> Self {
        let begin = Instant::now();
        Self {
            sink,
            what: what.to_owned(),
            begin,
            state: Mutex::new((begin, 0)),
        }
    }

    /// Adds `count` transferred bytes. `total` is 0 if it is unknown.
    pub fn add(&self, count: u64, total: u64) {
        let done = {
            let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
            state.1 += count;
            state.1
        };
        self.report_progress(done, total);
    }

    /// Emits a progress event, unless the last one is too recent and the transfer is not finished.
    pub(super) fn report_progress(&self, done: u64, total: u64) {
        {
            let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
            if state.0.elapsed() < REPORT_INTERVAL && (done < total || total == 0) {
                return;
            }
            state.0 = Instant::now();
        }
        self.sink.emit(RunEvent::Progress {
            step: None,
            text: format!(
                "{}{}",
                self.what,
                format_progress(done, total, self.begin.elapsed())
            ),
            done: (total > 0).then_some(done),
            total: (total > 0).then_some(total),
        });
    }
}

fn format_progress(done: u64, total: u64, took: Duration) -> String {
    let mib = |bytes: f64| bytes / 1_048_576.0;
    let rate = done as f64 / took.as_secs_f64().max(0.001);
    if total == 0 {
        return format!("{:.1} MiB, {:.1} MiB/s", mib(done as f64), mib(rate));
    }

    let left = total.saturating_sub(done) as f64 / rate.max(1.0);
    let left = match left.round() as u64 {
        0 => String::new(),
        seconds @ 1..100 => format!(", {seconds} s left"),
        seconds => format!(", {} min left", seconds.div_ceil(60)),
    };
    format!(
        "{:.1} of {:.1} MiB, {:.1} MiB/s{left}",
        mib(done as f64),
        mib(total as f64),
        mib(rate)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_shows_rate_and_remaining_time() {
        let mib = 1 << 20;
        let describe =
            |done, total, seconds| format_progress(done, total, Duration::from_secs(seconds));
        assert_eq!(
            describe(20 * mib, 60 * mib, 2),
            "20.0 of 60.0 MiB, 10.0 MiB/s, 4 s left"
        );
        assert_eq!(
            describe(mib, 601 * mib, 1),
            "1.0 of 601.0 MiB, 1.0 MiB/s, 10 min left"
        );
        assert_eq!(describe(mib, mib, 1), "1.0 of 1.0 MiB, 1.0 MiB/s");
    }
}
