//! The times at which a job runs. They are stored as a calendar expression of systemd
//! (systemd.time(7)), so that systemd can make up for a missed run.

use super::cron;
use serde::{Deserialize, Serialize};

/// A calendar expression, and the longest random delay of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarTiming {
    /// The value of `OnCalendar=`.
    pub calendar: String,
    /// The value of `RandomizedDelaySec=`, in seconds. It keeps many controllers from starting at
    /// the same moment.
    pub jitter: u64,
    /// The five time fields of a crontab line. `None` if a calendar expression was given directly.
    pub cron: Option<String>,
}

/// The upper limit of the random delay, in seconds. A longer delay has no benefit.
const MAX_JITTER: u64 = 1800;

impl CalendarTiming {
    /// Parses an interval such as `15m`, `6h`, `1d` or `1w`. Minutes must divide an hour, and hours
    /// must divide a day.
    ///
    /// # Errors
    /// The text is not such an interval.
    pub fn parse_interval(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!(
                "'{text}' is not a valid interval: use minutes that divide an hour (15m), hours that divide a day (6h), 1d or 1w"
            )
        };

        let unit = text.chars().last().ok_or_else(wrong)?;
        let count: u64 = text
            .strip_suffix(unit)
            .and_then(|n| n.parse().ok())
            .filter(|n| *n > 0)
            .ok_or_else(wrong)?;

        let (calendar, cron, seconds) = match (unit, count) {
            ('m', n) if n < 60 && 60 % n == 0 => (
                format!("*-*-* *:00/{n}:00"),
                format!("*/{n} * * * *"),
                n * 60,
            ),
            ('h', n) if n < 24 && 24 % n == 0 => (
                format!("*-*-* 00/{n}:00:00"),
                format!("0 */{n} * * *"),
                n * 3600,
            ),
            ('h', 24) | ('d', 1) => ("*-*-* 00:00:00".to_owned(), "0 0 * * *".to_owned(), 86_400),
            ('d', 7) | ('w', 1) => (
                "Mon *-*-* 00:00:00".to_owned(),
                "0 0 * * 1".to_owned(),
                604_800,
            ),
            _ => return Err(wrong()),
        };

        Ok(Self {
            calendar,
            jitter: (seconds / 10).min(MAX_JITTER),
            cron: Some(cron),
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
            cron: Some(fields),
        })
    }

    /// Accepts a calendar expression of systemd unchanged. systemd itself validates it.
    pub fn calendar(text: &str) -> Self {
        Self {
            calendar: text.to_owned(),
            jitter: 300,
            cron: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rhythms_become_calendars() {
        for (text, calendar, cron, jitter) in [
            ("15m", "*-*-* *:00/15:00", "*/15 * * * *", 90),
            ("6h", "*-*-* 00/6:00:00", "0 */6 * * *", 1800),
            ("1d", "*-*-* 00:00:00", "0 0 * * *", 1800),
            ("24h", "*-*-* 00:00:00", "0 0 * * *", 1800),
            ("1w", "Mon *-*-* 00:00:00", "0 0 * * 1", 1800),
        ] {
            let timing = CalendarTiming::parse_interval(text).expect("a rhythm");
            assert_eq!(timing.calendar, calendar);
            assert_eq!(timing.cron.as_deref(), Some(cron));
            assert_eq!(timing.jitter, jitter, "{text}");
        }

        for text in [
            "", "h", "0h", "7h", "25m", "60m", "3d", "6", "6 h", "-6h", "é",
        ] {
            assert!(CalendarTiming::parse_interval(text).is_err(), "{text}");
        }
    }
}
