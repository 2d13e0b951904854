//! A run's events as they are written down, for whoever looks on.

use crate::viewer;
use axum::response::sse::Event;
use futures::stream::{self, Stream};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::SeekFrom;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

const LOOK: Duration = Duration::from_millis(200);
/// Read at once; a record of hours is reported piece by piece.
const PIECE: u64 = 256 << 10;

struct EventStreamReader {
    path: PathBuf,
    at: u64,
    /// A line that isn't whole yet.
    rest: Vec<u8>,
    ready: VecDeque<Event>,
    /// Up to here everything was seen before.
    seen: Option<u64>,
    over: bool,
    /// A viewer isn't shown what tasks have returned: there may be keys in it.
    results: bool,
}

/// Events behind the one with the number `seen`. The last one is called `end`: the run is over, or its process is gone.
pub fn events(
    path: PathBuf,
    seen: Option<u64>,
    results: bool,
) -> impl Stream<Item = Result<Event, Infallible>> {
    let reader = EventStreamReader {
        path,
        at: 0,
        rest: Vec::new(),
        ready: VecDeque::new(),
        seen,
        over: false,
        results,
    };
    stream::unfold(reader, |mut reader| async move {
        loop {
            if let Some(event) = reader.ready.pop_front() {
                return Some((Ok(event), reader));
            }
            if reader.over {
                return None;
            }
            // Asked first: what is written until the process ends is read after it.
            let alive = kopsrun_journal::alive(&reader.path);
            if reader.read().await == 0 {
                if !alive {
                    reader.over = true;
                    reader
                        .ready
                        .push_back(Event::default().event("end").data("{}"));
                    continue;
                }
                tokio::time::sleep(LOOK).await;
            }
        }
    })
}

impl EventStreamReader {
    /// How many bytes were new.
    async fn read(&mut self) -> u64 {
        let Ok(mut file) = tokio::fs::File::open(&self.path).await else {
            return 0;
        };
        if file.seek(SeekFrom::Start(self.at)).await.is_err() {
            return 0;
        }
        let before = self.rest.len();
        let read = file.take(PIECE).read_to_end(&mut self.rest).await;
        let new = (self.rest.len() - before) as u64;
        self.at += new;
        if read.is_err() {
            return 0;
        }
        let whole = self
            .rest
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |end| end + 1);
        let lines: Vec<u8> = self.rest.drain(..whole).collect();
        for line in lines
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty())
        {
            let text = String::from_utf8_lossy(line);
            let Some(number) = number(&text) else {
                continue;
            };
            if self.seen.is_none_or(|seen| number > seen) {
                let text = if self.results {
                    text.into_owned()
                } else {
                    // Pages refresh on every event, so a hidden one still has its number.
                    viewer::event_line(&text).unwrap_or_else(|| format!("{{\"seq\":{number}}}"))
                };
                let event = Event::default().id(number.to_string()).data(text);
                self.ready.push_back(event);
            }
        }
        new
    }
}

/// Every line begins with its number: `{"seq":7,`.
fn number(line: &str) -> Option<u64> {
    line.strip_prefix("{\"seq\":")?
        .split(',')
        .next()?
        .parse()
        .ok()
}
