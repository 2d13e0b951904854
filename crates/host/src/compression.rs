//! Whether a long transfer is faster with compression. That depends on the data, the link and the processors, so it is measured.

use crate::wire::{Frame, WireError};
use std::time::{Duration, Instant};

/// So many bytes go with compression, then as many without. The rest of the cycle goes the faster way.
const SAMPLE: usize = 8 << 20;
const CYCLE: usize = 16 * SAMPLE;
/// 16 MiB/s. Any processor compresses faster, so below that the link is the limit.
const SLOW: Duration = Duration::from_millis(500);

/// For one direction of a connection.
#[derive(Debug, Default)]
pub struct CompressionChoice {
    /// Bytes in this cycle.
    sent: usize,
    last: Option<Instant>,
    /// Of the two samples.
    took: [Duration; 2],
}

impl CompressionChoice {
    /// # Errors
    /// The frame is too long.
    pub fn encode_frame(&mut self, frame: &Frame) -> Result<Vec<u8>, WireError> {
        frame.encode_with(match frame {
            Frame::Data(_, data) => self.should_compress(data.len(), Instant::now()),
            Frame::Control(_) => true,
        })
    }

    fn should_compress(&mut self, bytes: usize, now: Instant) -> bool {
        let gap = now - self.last.replace(now).unwrap_or(now);
        if self.sent >= CYCLE || gap > SLOW {
            (self.sent, self.took) = Default::default();
        } else if let Some(took) = self.took.get_mut(self.sent / SAMPLE) {
            *took += gap;
        }
        self.sent += bytes;
        let [packed, plain] = self.took;
        self.sent <= SAMPLE
            || packed > SLOW
            || plain > packed && self.sent > 2 * SAMPLE
            || plain > SLOW
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_faster_way_wins() {
        // Microseconds for 64 KiB with and without compression, and how many of 1,280 pieces go without.
        for (packed, plain, expected) in [(1000, 500, 1152), (500, 1000, 128), (9000, 20_000, 0)] {
            let (mut choice, mut now, mut count) =
                (CompressionChoice::default(), Instant::now(), 0);
            for _ in 0..1280 {
                let compresses = choice.should_compress(1 << 16, now);
                now += Duration::from_micros(if compresses { packed } else { plain });
                count += usize::from(!compresses);
            }
            assert_eq!(count, expected);
        }
    }
}
