//! The times at which a job runs. They are stored as a calendar expression of systemd
//! (systemd.time(7)), so that systemd can make up for a missed run.

use super::cron;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A calendar expression, and the longest random delay of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarTiming {
    /// The value of `OnCalendar=`.
    pub calendar: String,
    /// The value of `RandomizedDelaySec=`, in seconds. It keeps many controllers from starting at
    /// the same moment.
    pub jitter: u64,
    /// The five time fields of a crontab line. Empty in an old job that has only a calendar.
    pub cron: String,
}

/// The upper limit of the random delay, in seconds. A longer delay has no benefit.
const MAX_JITTER: u64 = 1800;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

impl CalendarTiming {
    /// Returns the timing for an interval. Minutes must divide an hour, and hours must divide a day.
    ///
    /// # Errors
    /// The interval is none of those, and neither a day nor a week.
    pub fn every(interval: Duration) -> Result<Self, String> {
        let divides = |whole: u64, unit: u64| {
            let seconds = interval.as_secs();
            seconds.is_multiple_of(unit)
                && (1..whole).contains(&seconds)
                && whole.is_multiple_of(seconds)
        };

        let seconds = interval.as_secs();
        let (calendar, cron) = if divides(HOUR, MINUTE) {
            let minutes = seconds / MINUTE;
            (
                format!("*-*-* *:00/{minutes}:00"),
                format!("*/{minutes} * * * *"),
            )
        } else if divides(DAY, HOUR) {
            let hours = seconds / HOUR;
            (
                format!("*-*-* 00/{hours}:00:00"),
                format!("0 */{hours} * * *"),
            )
        } else if seconds == DAY {
            ("*-*-* 00:00:00".to_owned(), "0 0 * * *".to_owned())
        } else if seconds == 7 * DAY {
            ("Mon *-*-* 00:00:00".to_owned(), "0 0 * * 1".to_owned())
        } else {
            return Err("a timer can't keep this interval: use minutes that divide an hour (15m), hours that divide a day (6h), 1d or 1w".to_owned());
        };

        Ok(Self {
            calendar,
            jitter: (seconds / 10).min(MAX_JITTER),
            cron,
        })
    }

    /// Parses the five time fields of a crontab line.
    ///
    /// # Errors
    /// A field is invalid. The error names it.
    pub fn cron(text: &str) -> Result<Self, String> {
        let (calendar, fields) = cron::calendar(text)?;
        Ok(Self {
            calendar,
            jitter: 300,
            cron: fields,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rhythms_become_calendars() {
        let every = |seconds| CalendarTiming::every(Duration::from_secs(seconds));
        for (seconds, calendar, cron, jitter) in [
            (15 * MINUTE, "*-*-* *:00/15:00", "*/15 * * * *", 90),
            (6 * HOUR, "*-*-* 00/6:00:00", "0 */6 * * *", 1800),
            (DAY, "*-*-* 00:00:00", "0 0 * * *", 1800),
            (7 * DAY, "Mon *-*-* 00:00:00", "0 0 * * 1", 1800),
        ] {
            let timing = every(seconds).expect("a rhythm");
            assert_eq!(timing.calendar, calendar);
            assert_eq!(timing.cron, cron);
            assert_eq!(timing.jitter, jitter, "{seconds}");
        }

        for seconds in [0, 30, 7 * HOUR, 25 * MINUTE, 90 * MINUTE, 3 * DAY] {
            assert!(every(seconds).is_err(), "{seconds}");
        }
    }
}
