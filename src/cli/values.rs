//! Parsers for the values that many options take. Each kind of value has one syntax, which
//! docs/command-line.md describes.

use clap::builder::{PathBufValueParser, TypedValueParser};
use jiff::{Span, SpanRelativeTo};
use kopsrun_cluster::ReleaseVersion;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::time::Duration;

const SECONDS_PER_DAY: u64 = 86_400;
/// A hundred years. Longer times are typing errors, and would overflow dates.
const MAX_DAYS: u64 = 36_500;

/// Parses a time such as `90s`, `2h`, `1h30m` or `30d`. Only `0` needs no unit: `30` could mean
/// seconds as well as days.
pub(crate) fn parse_time(text: &str) -> Result<Duration, String> {
    match text.parse::<u64>() {
        Ok(0) => return Ok(Duration::ZERO),
        Ok(count) => {
            return Err(format!(
                "the unit is missing: write {count}s, {count}m, {count}h or {count}d"
            ));
        }
        Err(_) => {}
    }

    let span: Option<Span> = text.parse().ok();
    let time = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
    let time = time
        .and_then(|time| Duration::try_from(time).ok())
        .ok_or("expected a time such as 30s, 10m, 2h or 30d")?;
    if time.as_secs() > MAX_DAYS * SECONDS_PER_DAY {
        return Err(format!("the longest time is {MAX_DAYS}d"));
    }
    Ok(time)
}

/// Parses a time that is not zero.
pub(crate) fn parse_interval(text: &str) -> Result<Duration, String> {
    match parse_time(text)? {
        Duration::ZERO => Err("the time must be more than 0".to_owned()),
        time => Ok(time),
    }
}

/// Parses a time, and returns it in seconds. A fraction is rounded up.
pub(crate) fn parse_seconds(text: &str) -> Result<u64, String> {
    let time = parse_time(text)?;
    Ok(time.as_secs() + u64::from(time.subsec_nanos() > 0))
}

/// Parses a time for an option of Ansible or kubectl. There, a plain number means seconds.
pub(crate) fn parse_plain_seconds<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let seconds = text.parse().or_else(|_| parse_seconds(text))?;
    T::try_from(seconds).map_err(|_| "the time is too long".to_owned())
}

/// Parses a time, and returns it in days.
pub(crate) fn parse_days(text: &str) -> Result<i64, String> {
    let seconds = parse_seconds(text)?;
    if seconds % SECONDS_PER_DAY != 0 {
        return Err("expected whole days, such as 30d".to_owned());
    }
    Ok((seconds / SECONDS_PER_DAY).cast_signed())
}

/// Parses the validity of a certificate, and returns it in days.
pub(crate) fn parse_validity(text: &str) -> Result<i64, String> {
    parse_interval(text)?;
    parse_days(text)
}

/// Checks a version such as `1.35` or `v1.35.2`, and returns it as it was typed.
pub(crate) fn parse_version(text: &str) -> Result<String, String> {
    match ReleaseVersion::parse_wanted(text) {
        Some(_) => Ok(text.to_owned()),
        None => Err("expected a version such as 1.35 or 1.35.2".to_owned()),
    }
}

/// The first characters of an age secret key.
pub(crate) const SECRET_KEY: &str = "AGE-SECRET-KEY-";

/// Parses the path of a key file. Unlike clap's own errors, it doesn't repeat a key that is given instead.
#[derive(Clone)]
pub(crate) struct KeyFileParser;

impl TypedValueParser for KeyFileParser {
    type Value = PathBuf;

    fn parse_ref(
        &self,
        command: &clap::Command,
        option: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<PathBuf, clap::Error> {
        if value.to_string_lossy().contains(SECRET_KEY) {
            let why = "--identity takes the name of a file, but got the secret key itself\n";
            let error = clap::Error::raw(clap::error::ErrorKind::ValueValidation, why);
            return Err(error.with_cmd(command));
        }
        PathBufValueParser::new().parse_ref(command, option, value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_a_unit() {
        for (text, seconds) in [("0", 0), ("90s", 90), ("1h 30m", 5400), ("1w", 604_800)] {
            assert_eq!(parse_seconds(text), Ok(seconds), "{text}");
        }
        for wrong in ["", "x", "-1s", "30", "1y", "36501d"] {
            assert!(parse_time(wrong).is_err(), "{wrong}");
        }
        assert_eq!(parse_plain_seconds("30"), Ok(30_u32));
        assert_eq!(parse_plain_seconds("2m"), Ok(120_u32));
    }

    #[test]
    fn days_are_whole() {
        assert_eq!(parse_days("48h"), Ok(2));
        assert_eq!(parse_days("0"), Ok(0));
        assert!(parse_days("12h").is_err());
        assert!(parse_validity("0").is_err());
    }
}
