//! Numbers and lists in messages.

use std::fmt::Display;

/// `1 voter`, `3 voters`. For nouns whose plural ends in s.
pub fn count_of(count: impl Display, noun: &str) -> String {
    match count.to_string().as_str() {
        "1" => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// `a, b, c`, or the first ten `and 7 more`.
pub fn list_some<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> String {
    let mut names = names.into_iter();
    let first = Vec::from_iter(names.by_ref().take(10).map(|name| name.as_ref().to_owned()));
    match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// Of seconds: `0.4 s`, `37 s`, `3 min 20 s`, `2 h 5 min`.
pub fn format_duration(seconds: f64) -> String {
    let whole = seconds.round() as u64;
    match whole {
        0..10 => format!("{seconds:.1} s"),
        10..60 => format!("{whole} s"),
        60..3600 => format!("{} min {} s", whole / 60, whole % 60),
        _ => format!("{} h {} min", whole / 3600, whole % 3600 / 60),
    }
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
