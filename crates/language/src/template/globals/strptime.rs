//! Python's `datetime.strptime`, in the C locale: <https://docs.python.org/3/library/datetime.html#format-codes>.

use super::time::{from_fields, local_zone, out_of_range};
use crate::template::TemplateError;
use crate::template::eval::EvalResult;
use crate::template::filters::{CompiledPattern, RegexFlags};
use crate::value::{FixedZone, TimeValue};
use jiff::civil::{Date, ISOWeekDate, Weekday};
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp, ToSpan};
use std::collections::HashMap;

const MONTHS: &str =
    "january|february|march|april|may|june|july|august|september|october|november|december";
const DAYS: &str = "monday|tuesday|wednesday|thursday|friday|saturday|sunday";

/// The pattern for what a directive reads. Two digits are tried before one, so that `%m%d` can be told apart.
fn directive_pattern(directive: char) -> Option<String> {
    let short = |names: &str| {
        names
            .split('|')
            .map(|name| &name[..3])
            .collect::<Vec<_>>()
            .join("|")
    };
    let pattern = match directive {
        'Y' | 'G' => "[0-9]{4}",
        'y' => "[0-9]{2}",
        'm' | 'I' => "1[0-2]|0?[1-9]",
        'd' => "3[01]|[12][0-9]|[0 ]?[1-9]",
        'j' => "36[0-6]|3[0-5][0-9]|[12][0-9]{2}|0?[1-9][0-9]|0{0,2}[1-9]",
        'H' => "2[0-3]|[01]?[0-9]",
        'M' => "[0-5]?[0-9]",
        'S' => "6[01]|[0-5]?[0-9]",
        'f' => "[0-9]{1,6}",
        'U' | 'W' | 'V' => "5[0-3]|[0-4]?[0-9]",
        'w' => "[0-6]",
        'u' => "[1-7]",
        'p' => "am|pm",
        'z' => "[+-][0-9]{2}:?[0-5][0-9](?::?[0-5][0-9])?|(?-i:Z)",
        'B' => MONTHS,
        'A' => DAYS,
        'b' => return Some(short(MONTHS)),
        'a' => return Some(short(DAYS)),
        'Z' => {
            // The controller's own names too, of summer and winter.
            let names = [0, 182].map(|days| {
                let name =
                    local_zone(Timestamp::now() + SignedDuration::from_hours(24 * days)).name();
                fancy_regex::escape(&name).into_owned()
            });
            return Some(format!("utc|gmt|{}", names.join("|")));
        }
        _ => return None,
    };
    Some(pattern.to_owned())
}

/// Adds the pattern of a format, with a group for each of `directives`.
fn translate(format: &str, pattern: &mut String, directives: &mut Vec<char>) -> EvalResult<()> {
    let mut letters = format.chars().peekable();
    while let Some(letter) = letters.next() {
        if letter.is_whitespace() {
            while letters.next_if(|next| next.is_whitespace()).is_some() {}
            pattern.push_str("\\s+");
            continue;
        }
        if letter != '%' {
            pattern.extend(letter.is_ascii_punctuation().then_some('\\'));
            pattern.push(letter);
            continue;
        }
        match letters.next().unwrap_or(' ') {
            '%' => pattern.push('%'),
            'c' => translate("%a %b %d %X %Y", pattern, directives)?,
            'x' => translate("%m/%d/%y", pattern, directives)?,
            'X' => translate("%H:%M:%S", pattern, directives)?,
            directive => {
                let own = directive_pattern(directive).ok_or_else(|| {
                    TemplateError::new(format!(
                        "'{directive}' is a bad directive in format '{format}'"
                    ))
                })?;
                pattern.extend(["(", &own, ")"]);
                directives.push(directive);
            }
        }
    }
    Ok(())
}

/// What was read, by directive.
struct DateFields<'t>(HashMap<char, &'t str>);

impl DateFields<'_> {
    fn number(&self, directive: char) -> Option<i64> {
        self.0.get(&directive)?.trim().parse().ok()
    }

    /// The place of a month's or a day's name, from 0.
    fn name_index(&self, directives: [char; 2], names: &str) -> Option<i64> {
        let text = directives
            .iter()
            .find_map(|directive| self.0.get(directive))?;
        let text = text.to_lowercase();
        let mut names = (0..).zip(names.split('|'));
        names.find_map(|(at, name)| name.starts_with(&text).then_some(at))
    }

    /// The day, where it is given by its number in the year, or by a week and a weekday.
    fn day_in_year(&self, new_year: Date) -> Option<Result<Date, jiff::Error>> {
        if let Some(day) = self.number('j') {
            return Some(new_year.checked_add((day - 1).days()));
        }
        let weekday = self
            .name_index(['a', 'A'], DAYS)
            .or_else(|| Some((self.number('w').or(self.number('u'))? + 6) % 7))?;
        if let (Some(year), Some(week)) = (self.number('G'), self.number('V')) {
            let weekday = Weekday::Monday.wrapping_add(weekday);
            let day = ISOWeekDate::new(year.try_into().ok()?, week.try_into().ok()?, weekday);
            return Some(day.map(ISOWeekDate::date));
        }
        // Week 1 begins with the first Sunday for `%U`, with the first Monday for `%W`.
        let (week, shift) = match self.number('U') {
            Some(week) => (week, 1),
            None => (self.number('W')?, 0),
        };
        let first = (i64::from(new_year.weekday().to_monday_zero_offset()) + shift) % 7;
        let start = match week {
            0 => -first,
            _ => (7 - first) % 7 + 7 * (week - 1),
        };
        Some(new_year.checked_add((start + (weekday + shift) % 7).days()))
    }

    fn zone(&self) -> EvalResult<Option<FixedZone>> {
        let Some(text) = self.0.get(&'z') else {
            return Ok(None);
        };
        let digits = text[1..].replace(':', "");
        let part = |at: usize| digits.get(at..at + 2).and_then(|two| two.parse().ok());
        let [hours, minutes, seconds]: [i32; 3] = [0, 2, 4].map(|at| part(at).unwrap_or(0));
        let sign = if text.starts_with('-') { -1 } else { 1 };
        let offset = Offset::from_seconds(sign * (hours * 3600 + minutes * 60 + seconds));
        Ok(Some(FixedZone {
            offset: offset.map_err(out_of_range)?,
            name: self.0.get(&'Z').map(|name| (*name).into()),
        }))
    }

    fn to_time(&self) -> EvalResult<TimeValue> {
        let short_year = self
            .number('y')
            .map(|year| year + if year < 69 { 2000 } else { 1900 });
        let month = self.name_index(['b', 'B'], MONTHS).map(|at| at + 1);
        let afternoon = self
            .0
            .get(&'p')
            .is_some_and(|half| half.eq_ignore_ascii_case("pm"));
        let hour = self
            .number('I')
            .map(|hour| hour % 12 + 12 * i64::from(afternoon));
        let micros = self
            .0
            .get(&'f')
            .and_then(|digits| format!("{digits:0<6}").parse().ok());
        let mut time = from_fields([
            self.number('Y').or(short_year).unwrap_or(1900),
            self.number('m').or(month).unwrap_or(1),
            self.number('d').unwrap_or(1),
            self.number('H').or(hour).unwrap_or(0),
            self.number('M').unwrap_or(0),
            self.number('S').unwrap_or(0),
            micros.unwrap_or(0),
        ])?;
        if let Some(day) = self.day_in_year(time.date().first_of_year()) {
            time = day.map_err(out_of_range)?.to_datetime(time.time());
        }
        Ok(TimeValue::DateTime(time, self.zone()?))
    }
}

/// A time read by a format. It has a zone only with `%z`: a name alone (`%Z`) is read and dropped.
pub fn strptime(text: &str, format: &str) -> EvalResult {
    let (mut pattern, mut directives) = ("(?i)\\A".to_owned(), Vec::new());
    translate(format, &mut pattern, &mut directives)?;
    let pattern = CompiledPattern::new(&pattern, RegexFlags::default())?;
    let Some(groups) = pattern.search(text)? else {
        return Err(TemplateError::new(format!(
            "time data '{text}' does not match format '{format}'"
        )));
    };
    let mut groups = groups.into_iter().map(Option::unwrap_or_default);
    let rest = &text[groups.next().unwrap_or_default().len()..];
    if !rest.is_empty() {
        return Err(TemplateError::new(format!(
            "unconverted data remains: {rest}"
        )));
    }
    let fields = DateFields(directives.into_iter().zip(groups).collect());
    Ok(fields.to_time()?.into())
}
