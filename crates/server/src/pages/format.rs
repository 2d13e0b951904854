//! Times, lengths and sizes in words.

use super::charts::StatusTone;
use jiff::{SignedDuration, Timestamp};
use kopsrun_safe_types::foreign::flatten_text;
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::wording::{count_of, format_duration};
use minijinja::value::Serde;
use minijinja::{Environment, Value};

/// Returns `text` as one line that Markdown shows as it is.
fn escape_markdown(text: &str) -> String {
    let mut escaped = String::new();
    for c in flatten_text(text).chars() {
        if "\\`*_[]<>|&~#".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

pub(super) fn filters(environment: &mut Environment<'static>) {
    environment.add_filter("ago", |time: &str| {
        time_element(time, " data-ago", |then| ago(then, Timestamp::now()))
    });
    environment.add_filter("local", |time: &str| {
        time_element(time, "", |time| time.strftime("%F %H:%M UTC").to_string())
    });
    environment.add_filter("time", |time: &str| {
        time.parse::<Timestamp>().map_or_else(
            |_| time.to_owned(),
            |time| time.strftime("%F %H:%M").to_string(),
        )
    });
    environment.add_filter("long", format_duration);
    environment.add_filter("count_of", |count: i64, noun: &str| count_of(count, noun));
    environment.add_filter("bytes", bytes);
    environment.add_filter("markdown", |text: Value| escape_markdown(&text.to_string()));
    environment.add_filter("plain", shorten_command);
    environment.add_filter("tone_of_run", |state: &str| {
        Value::from(Serde(StatusTone::from_run_state(state)))
    });
    environment.add_filter("tone_of_days", |days: i64| {
        Value::from(Serde(StatusTone::from_days_left(days)))
    });

    let find_impact = |note: &str| PlanImpact::split_note(note).map(|(impact, _)| impact);
    environment.add_test("impact", move |note: &str| find_impact(note).is_some());
    environment.add_test("loss", move |note: &str| {
        find_impact(note) == Some(PlanImpact::Lost)
    });
    environment.add_test("estimate", move |note: &str| {
        find_impact(note) == Some(PlanImpact::Time)
    });
    environment.add_filter("tone_of_impact", move |note: &str| {
        match find_impact(note) {
            Some(PlanImpact::Lost | PlanImpact::Downtime) => "bad",
            Some(PlanImpact::Time) | None => "",
            Some(_) => "warn",
        }
    });
}

/// `live.js` puts it into the reader's time zone. Text that is no time stays text, and is escaped.
fn time_element(time: &str, attribute: &str, text: impl Fn(Timestamp) -> String) -> Value {
    time.parse().map_or_else(
        |_| Value::from(time),
        |time: Timestamp| {
            let (exact, text) = (time.strftime("%FT%TZ"), text(time));
            Value::from_safe_string(format!(
                "<time datetime=\"{exact}\"{attribute}>{text}</time>"
            ))
        },
    )
}

fn ago(then: Timestamp, now: Timestamp) -> String {
    let passed: SignedDuration = now.duration_since(then);
    let (days, hours, minutes) = (passed.as_hours() / 24, passed.as_hours(), passed.as_mins());
    let said = |count: i64, unit: &str| format!("{} ago", count_of(count, unit));
    match () {
        () if passed.as_secs() < 0 => "just now".to_owned(),
        () if days >= 2 => said(days, "day"),
        () if hours >= 2 => said(hours, "hour"),
        () if minutes >= 1 => said(minutes, "minute"),
        () => said(passed.as_secs(), "second"),
    }
}

fn bytes(count: Value) -> String {
    let count = f64::try_from(count).unwrap_or(0.0);
    match count {
        ..1024.0 => format!("{count} B"),
        ..1_048_576.0 => format!("{:.0} KiB", count / 1024.0),
        ..1_073_741_824.0 => format!("{:.1} MiB", count / 1_048_576.0),
        _ => format!("{:.1} GiB", count / 1_073_741_824.0),
    }
}

/// What was meant, without the words that all of a daemon's runs have.
pub(super) fn shorten_command(line: &str) -> String {
    const COMMON: [&str; 11] = [
        "--host-key=",
        "--shown-plan=",
        "--inventory=",
        "--backups-dir=",
        "--passphrase-file=",
        "--private-key=",
        "--kubeconfig=",
        "--identity=",
        "--user=",
        "--store=",
        "--output=",
    ];
    let mut kept = Vec::new();
    let mut skip = false;
    for word in line.split(' ') {
        if std::mem::take(&mut skip) {
            continue;
        }
        skip = word == "-i" || word == "--inventory";
        if !skip && !COMMON.iter().any(|common| word.starts_with(common)) {
            kept.push(word);
        }
    }
    kept.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_sizes_are_words() {
        let now = Timestamp::UNIX_EPOCH;
        let before = |seconds| ago(now - SignedDuration::from_secs(seconds), now);
        assert_eq!(
            [before(5), before(61), before(7300), before(200_000)],
            ["5 seconds ago", "1 minute ago", "2 hours ago", "2 days ago"]
        );
        assert_eq!(
            [
                format_duration(0.42),
                format_duration(200.0),
                format_duration(7500.0)
            ],
            ["0.4 s", "3 min 20 s", "2 h 5 min"]
        );
        assert_eq!(bytes(Value::from(5_242_880)), "5.0 MiB");
        assert_eq!(
            shorten_command("drain node4 -i x.yml --plan --user=ops"),
            "drain node4 --plan"
        );
    }
}
