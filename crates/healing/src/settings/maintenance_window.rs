//! The maintenance window: the hours in which disruptive remediations may start.

use super::step::StepKind;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

/// Maintenance window: the hours in which the remediations in `only` may start. A started remediation always finishes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MaintenanceWindow {
    /// Days, such as `sat` or `mon-fri`. The default is every day. A window across midnight belongs to the day on which it opens.
    #[serde(default)]
    pub days: Vec<String>,
    /// Time of day, such as `01:00`.
    #[serde(deserialize_with = "clock")]
    pub from: String,
    #[serde(deserialize_with = "clock")]
    pub to: String,
    /// Time zone, such as `Europe/Berlin`.
    #[serde(default = "utc")]
    pub tz: String,
    #[serde(default = "disruptive")]
    pub only: Vec<StepKind>,
}

/// Deserializes a time of day. YAML 1.1 reads `22:00` as a base-60 number, so a number is taken as
/// the minute of the day.
fn clock<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum WindowText {
        Minute(u16),
        Text(String),
    }

    Ok(match WindowText::deserialize(deserializer)? {
        WindowText::Minute(minute) => format!("{:02}:{:02}", minute / 60, minute % 60),
        WindowText::Text(text) => text,
    })
}

fn utc() -> String {
    "UTC".to_owned()
}

fn disruptive() -> Vec<StepKind> {
    vec![
        StepKind::Reboot,
        StepKind::Fence,
        StepKind::Reprovision,
        StepKind::Replace,
    ]
}

impl MaintenanceWindow {
    /// Returns whether the window is open at `now`. The error names the setting that is invalid.
    pub fn is_open(&self, now: Timestamp) -> Result<bool, String> {
        let Self {
            days, from, to, tz, ..
        } = self.clone();
        kopsrun_health::window::WeeklyHours { days, from, to, tz }.is_open(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(days: &[&str], from: &str, to: &str, now: &str) -> Result<bool, String> {
        let window = MaintenanceWindow {
            days: days.iter().map(ToString::to_string).collect(),
            from: from.to_owned(),
            to: to.to_owned(),
            tz: "Europe/Berlin".to_owned(),
            only: disruptive(),
        };
        window.is_open(now.parse().expect("a time"))
    }

    #[test]
    fn a_night_belongs_to_the_day_on_which_it_begins() {
        // 2026-12-18 is a Friday; Berlin is an hour ahead of UTC.
        let weekdays = &["mon-fri"][..];
        for (days, from, to, now, expected) in [
            (weekdays, "01:00", "05:00", "2026-12-18T00:30:00Z", true),
            (weekdays, "01:00", "05:00", "2026-12-17T23:59:00Z", false),
            (weekdays, "01:00", "05:00", "2026-12-18T04:00:00Z", false),
            (weekdays, "22:00", "05:00", "2026-12-18T22:00:00Z", true),
            (weekdays, "22:00", "05:00", "2026-12-19T03:00:00Z", true),
            (weekdays, "22:00", "05:00", "2026-12-19T22:00:00Z", false),
            (weekdays, "22:00", "05:00", "2026-12-21T03:00:00Z", false),
            (&[], "00:00", "23:59", "2026-12-20T12:00:00Z", true),
            (&["sat-mon"], "10:00", "12:00", "2026-12-20T09:30:00Z", true),
        ] {
            assert_eq!(open(days, from, to, now), Ok(expected), "{now}");
        }
        assert!(open(&["some"], "01:00", "05:00", "2026-12-18T00:30:00Z").is_err());
        assert!(open(&[], "25:00", "05:00", "2026-12-18T00:30:00Z").is_err());
    }
}
