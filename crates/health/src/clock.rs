//! Compares a host's clock with the controller's.

use jiff::{SignedDuration, Timestamp};

pub const SCRIPT: &str = r#"echo "time $(date +%s.%N)""#;
/// etcd complains of members whose clocks are further apart.
pub const WARNING: SignedDuration = SignedDuration::from_secs(1);
/// Beyond this offset, leases break and new certificates aren't valid yet.
pub const LIMIT: SignedDuration = SignedDuration::from_secs(30);

/// Returns the least offset of the host's clock, given that it was read between the two times. So a slow answer doesn't count as an offset.
pub fn offset(output: &str, [mut before, after]: [Timestamp; 2]) -> SignedDuration {
    let text = crate::readings(output, "time").next().unwrap_or_default();
    // BusyBox's `date` has no fractions of a second.
    let text = text.trim_end_matches(['.', '%', 'N']);
    if !text.contains('.') {
        before -= SignedDuration::from_secs(1);
    }
    let there = text.parse().unwrap_or(f64::NAN);
    let [before, after] = [before, after].map(|time| time.as_duration().as_secs_f64());
    SignedDuration::try_from_secs_f64((there - there.max(before).min(after)).clamp(-1e10, 1e10))
        .unwrap_or_default()
}
