//! A host's clock against this machine's.

use jiff::{SignedDuration, Timestamp};

pub const SCRIPT: &str = r#"echo "time $(date +%s.%N)""#;
/// etcd complains of members whose clocks are further apart.
pub const WARNING: SignedDuration = SignedDuration::from_secs(1);
/// From here on leases break, and new certificates aren't valid yet.
pub const LIMIT: SignedDuration = SignedDuration::from_secs(30);

/// By how much it is ahead at least, when it was asked between these two times. A slow answer is no wrong clock.
pub fn offset(output: &str, [mut before, after]: [Timestamp; 2]) -> SignedDuration {
    let text = crate::readings(output, "time").next().unwrap_or_default();
    // BusyBox knows no parts of a second.
    let text = text.trim_end_matches(['.', '%', 'N']);
    if !text.contains('.') {
        before -= SignedDuration::from_secs(1);
    }
    let there = text.parse().unwrap_or(f64::NAN);
    let [before, after] = [before, after].map(|time| time.as_duration().as_secs_f64());
    SignedDuration::try_from_secs_f64((there - there.max(before).min(after)).clamp(-1e10, 1e10))
        .unwrap_or_default()
}
