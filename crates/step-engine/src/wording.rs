//! Numbers and lists in messages.

use std::fmt::Display;

/// Formats a count with its noun: `1 voter`, `3 voters`. The plural only adds an `s`.
pub fn count_of(count: impl Display, noun: &str) -> String {
    match count.to_string().as_str() {
        "1" => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// Joins names as `a, b, c`. Shows at most ten, followed by a text such as `and 7 more`.
pub fn list_some<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> String {
    let mut names = names.into_iter();
    let first: Vec<_> = names
        .by_ref()
        .take(10)
        .map(|name| name.as_ref().to_owned())
        .collect();
    match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// Formats seconds as `0.4 s`, `37 s`, `3 min 20 s` or `2 h 5 min`.
pub fn format_duration(seconds: f64) -> String {
    let whole = seconds.round() as u64;
    match whole {
        0..10 => format!("{seconds:.1} s"),
        10..60 => format!("{whole} s"),
        60..3600 => format!("{} min {} s", whole / 60, whole % 60),
        _ => format!("{} h {} min", whole / 3600, whole % 3600 / 60),
    }
}

/// Returns the line of a Kubernetes component's log that says why it exited. An error about a file
/// may quote a key, so long words that look like one are left out.
pub fn describe_last_error(log: &str) -> String {
    let lines = || log.lines().map(str::trim).filter(|line| !line.is_empty());
    let is_fatal = |line: &&str| {
        [
            "Error: ",
            "command failed",
            "flag provided but",
            "invalid value ",
            "\"level\":\"fatal\"",
            "panic: ",
        ]
        .iter()
        .any(|words| line.contains(words))
    };
    let line = lines().rfind(is_fatal).or(lines().next_back());
    let line = line.unwrap_or("its log is empty");

    // A klog line begins with the time and the source location.
    let line = line
        .split_once(".go:")
        .and_then(|(_, rest)| rest.split_once("] "))
        .map_or(line, |parts| parts.1);

    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
    let keys = line.split(|c| !is_base64(c));
    let keys = keys.filter(|word| {
        word.len() >= 24 && word.len() % 4 == 0 && word.ends_with('=')
            || word.len() == 32 && !word.contains(['/', '='])
    });
    let line = keys.fold(line.to_owned(), |line, key| line.replace(key, "…"));

    line.replace("\"command failed\" err=", "")
        .chars()
        .take(500)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let counted = [0, 1, 11].map(|count| count_of(count, "voter"));
        assert_eq!(counted, ["0 voters", "1 voter", "11 voters"]);
    }

    #[test]
    fn durations_have_the_unit_that_fits() {
        let shown = [0.42, 37.2, 59.7, 601.0, 7500.0].map(format_duration);
        assert_eq!(
            shown,
            ["0.4 s", "37 s", "1 min 0 s", "10 min 1 s", "2 h 5 min"]
        );
    }
}
