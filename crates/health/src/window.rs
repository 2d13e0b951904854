//! The maintenance window: the hours in which disruptive actions may start.

use jiff::Timestamp;
use jiff::civil::{Time, Weekday};
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WeeklyHours {
    /// `sat`, `mon-fri`; none means every day.
    pub days: Vec<String>,
    /// `01:00`
    pub from: String,
    pub to: String,
    /// `Europe/Berlin`
    pub tz: String,
}

impl std::str::FromStr for WeeklyHours {
    type Err = String;

    /// `[DAYS] FROM-TO [ZONE]`
    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            "expected hours like '01:00-05:00' (UTC) or 'mon-fri 22:00-05:00 Europe/Berlin'"
                .to_owned()
        };
        let mut words = text.split_whitespace().peekable();
        let days = words.next_if(|word| !word.contains(':'));
        let (from, to) = words
            .next()
            .and_then(|hours| hours.split_once('-'))
            .ok_or_else(wrong)?;
        let hours = Self {
            days: days
                .iter()
                .flat_map(|days| days.split(','))
                .map(str::to_owned)
                .collect(),
            from: from.to_owned(),
            to: to.to_owned(),
            tz: words.next().unwrap_or("UTC").to_owned(),
        };
        hours.is_open(Timestamp::UNIX_EPOCH)?;
        words.next().map_or(Ok(hours), |_| Err(wrong()))
    }
}

impl WeeklyHours {
    /// Returns whether `now` is inside the window.
    ///
    /// # Errors
    /// The time zone, a time or a day is invalid.
    pub fn is_open(&self, now: Timestamp) -> Result<bool, String> {
        let zone =
            TimeZone::get(&self.tz).map_err(|_| format!("there is no time zone {}", self.tz))?;
        let (from, to) = (time(&self.from)?, time(&self.to)?);
        let mut days = Vec::new();
        for text in &self.days {
            days.extend(range(text)?);
        }
        let now = now.to_zoned(zone);
        let (at, today) = (now.time(), now.weekday());
        // From 22:00 to 05:00: in the morning, yesterday's night is the one that counts.
        let (open, day) = if from <= to {
            (from <= at && at < to, today)
        } else if at < to {
            (true, today.previous())
        } else {
            (from <= at, today)
        };
        Ok(open && (days.is_empty() || days.contains(&day)))
    }
}

fn time(text: &str) -> Result<Time, String> {
    let wrong = || format!("{text} isn't a time like 01:00");
    let (hour, minute) = text.split_once(':').ok_or_else(wrong)?;
    let parts = (hour.parse().ok(), minute.parse().ok());
    let (Some(hour), Some(minute)) = parts else {
        return Err(wrong());
    };
    Time::new(hour, minute, 0, 0).map_err(|_| wrong())
}

fn weekday(text: &str) -> Result<Weekday, String> {
    Ok(match text.trim().to_ascii_lowercase().as_str() {
        "mon" | "monday" => Weekday::Monday,
        "tue" | "tuesday" => Weekday::Tuesday,
        "wed" | "wednesday" => Weekday::Wednesday,
        "thu" | "thursday" => Weekday::Thursday,
        "fri" | "friday" => Weekday::Friday,
        "sat" | "saturday" => Weekday::Saturday,
        "sun" | "sunday" => Weekday::Sunday,
        _ => return Err(format!("{text} isn't a day like mon")),
    })
}

fn range(text: &str) -> Result<Vec<Weekday>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (mut day, last) = (weekday(first)?, weekday(last)?);
    let mut days = vec![day];
    while day != last {
        day = day.next();
        days.push(day);
    }
    Ok(days)
}
