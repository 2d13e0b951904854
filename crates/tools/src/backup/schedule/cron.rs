//! Converts the five fields of a crontab entry (crontab(5)) to a systemd calendar expression.

use std::collections::BTreeSet;

const DAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
const MONTHS: [&str; 12] = [
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
];
const SHORT: [(&str, &str); 6] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
];

/// Returns the calendar expression, and the five fields in normalized form.
///
/// # Errors
/// A field is invalid. Or both a day of the month and a weekday are set, which cron combines with
/// "or" and systemd with "and".
pub(super) fn calendar(text: &str) -> Result<(String, String), String> {
    let short = SHORT.iter().find(|(name, _)| *name == text.trim());
    let text = short.map_or(text, |(_, fields)| fields);
    let fields: Vec<String> = text.split_whitespace().map(str::to_lowercase).collect();
    let [minute, hour, day, month, weekday] = fields.as_slice() else {
        return Err(format!(
            "'{text}' is not a cron expression: expected minute, hour, day, month and weekday, as in '30 3 * * 1-5'"
        ));
    };
    if day != "*" && weekday != "*" {
        return Err(format!(
            "'{text}' sets both a day of the month and a weekday, which is not supported: create two jobs"
        ));
    }

    let weekdays = match weekday.as_str() {
        "*" => String::new(),
        days => format!("{} ", names(days)?),
    };
    let date = format!(
        "*-{}-{}",
        convert_field(month, 1, 12, &MONTHS)?,
        convert_field(day, 1, 31, &[])?
    );
    let time = format!(
        "{}:{}",
        convert_field(hour, 0, 23, &[])?,
        convert_field(minute, 0, 59, &[])?
    );
    let calendar = format!("{weekdays}{date} {time}:00");
    Ok((calendar, fields.join(" ")))
}

/// Converts one field, such as `*`, `*/6`, `1-5`, `1-5/2` or `0,30`.
fn convert_field(field: &str, least: u32, most: u32, names: &[&str]) -> Result<String, String> {
    let items: Result<Vec<String>, String> = field
        .split(',')
        .map(|item| {
            let (from, to, step) = range(item, least, most, names)?;
            Ok(match (item.split('/').next(), step) {
                (Some("*"), None) => "*".to_owned(),
                (_, None) if from == to => format!("{from:02}"),
                (_, None) => format!("{from:02}..{to:02}"),
                (_, Some(step)) => format!("{from:02}..{to:02}/{step}"),
            })
        })
        .collect();
    Ok(items?.join(","))
}

/// Parses one item of a field. Returns its first value, its last value, and its step if it has one.
fn range(
    item: &str,
    least: u32,
    most: u32,
    names: &[&str],
) -> Result<(u32, u32, Option<u32>), String> {
    let wrong =
        || format!("'{item}' is not a valid cron field: expected values from {least} to {most}");
    let value = |text: &str| {
        let named = names.iter().position(|name| *name == text);
        let named = named.and_then(|at| u32::try_from(at).ok());
        let value = named.map(|at| at + least).or_else(|| text.parse().ok());
        value
            .filter(|n| (least..=most).contains(n))
            .ok_or_else(wrong)
    };

    let (body, step) = match item.split_once('/') {
        Some((body, step)) => {
            let step = step.parse().ok().filter(|step| *step > 0);
            (body, Some(step.ok_or_else(wrong)?))
        }
        None => (item, None),
    };
    let (from, to) = match (body, body.split_once('-')) {
        ("*", _) => (least, most),
        (_, Some((from, to))) => (value(from)?, value(to)?),
        // A single value with a step means the range from that value to the maximum.
        (single, None) if step.is_some() => (value(single)?, most),
        (single, None) => (value(single)?, value(single)?),
    };
    if from <= to {
        Ok((from, to, step))
    } else {
        Err(wrong())
    }
}

/// Expands a weekday field to a list of day names. 0 and 7 both mean Sunday.
fn names(field: &str) -> Result<String, String> {
    let known: Vec<String> = DAYS.iter().map(|day| day.to_lowercase()).collect();
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    let mut days = BTreeSet::new();
    for item in field.split(',') {
        let (from, to, step) = range(item, 0, 7, &known)?;
        let step = usize::try_from(step.unwrap_or(1)).unwrap_or(1);
        days.extend((from..=to).step_by(step).map(|day| day as usize % 7));
    }
    let days: Vec<&str> = days.into_iter().map(|day| DAYS[day]).collect();
    Ok(days.join(","))
}

#[cfg(test)]
mod tests {
    use super::calendar;

    #[test]
    fn fields_become_a_calendar() {
        for (text, wanted) in [
            ("0 */6 * * *", "*-*-* 00..23/6:00:00"),
            ("30 3 * * 1-5", "Mon,Tue,Wed,Thu,Fri *-*-* 03:30:00"),
            ("0,30 8-18/2 1 jan,7 *", "*-01,07-01 08..18/2:00,30:00"),
            ("5/20 * * * sat-7", "Sun,Sat *-*-* *:05..59/20:00"),
            ("@weekly", "Sun *-*-* 00:00:00"),
        ] {
            assert_eq!(calendar(text).expect(text).0, wanted);
        }
        for text in [
            "",
            "* * * *",
            "60 * * * *",
            "0 24 * * *",
            "0 0 0 * *",
            "0 0 1 * 1",
            "*/0 * * * *",
            "5-1 * * * *",
            "x * * * *",
        ] {
            assert!(calendar(text).is_err(), "{text}");
        }
    }
}
