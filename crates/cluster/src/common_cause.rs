//! Failures of many hosts, grouped so that each cause and each hint is reported once.

use indexmap::{IndexMap, IndexSet};
use std::fmt;

/// The most hosts that are listed by name. A longer list shows a count and a few samples.
pub const MAX_NAMED_HOSTS: usize = 10;
const SAMPLE_COUNT: usize = 3;

/// Hosts that fail for the same reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommonCause {
    pub hosts: Vec<String>,
    pub reason: String,
}

impl fmt::Display for CommonCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = &self.hosts;
        let reason = &self.reason;
        if hosts.len() <= MAX_NAMED_HOSTS {
            return write!(f, "{}: {reason}", hosts.join(", "));
        }

        let all = hosts.len();
        let first = hosts[..SAMPLE_COUNT].join(", ");
        write!(
            f,
            "{all} hosts: {reason}: {first} and {} more",
            all - SAMPLE_COUNT
        )
    }
}

/// Groups pairs of host and reason by reason, in the order of first appearance. Reasons that differ
/// only in an address count as equal.
pub fn group_by_cause<'a>(
    failures: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Vec<CommonCause> {
    let mut causes: IndexMap<String, CommonCause> = IndexMap::new();
    for (host, reason) in failures {
        let own_name = format!("{host}: ");
        let reason = reason.strip_prefix(&own_name).unwrap_or(reason).trim();
        let general = without_addresses(reason);
        let cause = causes.entry(general.clone()).or_insert(CommonCause {
            hosts: Vec::new(),
            reason: reason.to_owned(),
        });
        if cause.reason != reason {
            cause.reason = general;
        }
        if !cause.hosts.iter().any(|known| known == host) {
            cause.hosts.push(host.to_owned());
        }
    }
    causes.into_values().collect()
}

/// Returns one line for each cause, such as `node1, node2: reason`, cut by [`shorten_list`].
pub fn describe_causes(failures: &[(String, impl AsRef<str>)]) -> Vec<String> {
    let failures = failures.iter().map(|(host, why)| (&**host, why.as_ref()));
    let causes = group_by_cause(failures);
    shorten_list(causes.iter().map(ToString::to_string).collect()).collect()
}

/// Returns the first ten lines, then a line such as `and 7 more` if any were left out.
pub fn shorten_list(mut lines: Vec<String>) -> impl Iterator<Item = String> {
    let more = lines.len().saturating_sub(MAX_NAMED_HOSTS);
    lines.truncate(MAX_NAMED_HOSTS);
    lines
        .into_iter()
        .chain((more > 0).then(|| format!("and {more} more")))
}

/// Removes duplicate hints, including those that differ only in an address.
pub fn merge_hints<'a>(hints: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let hints: IndexSet<&String> = hints.into_iter().collect();
    let causes = group_by_cause(hints.into_iter().map(|hint| ("", hint.as_str())));
    causes.into_iter().map(|cause| cause.reason).collect()
}

/// Replaces addresses such as `10.0.0.1:22` and `node1.example:22` with "the address". Keeps URLs,
/// file paths with line numbers, and fingerprints.
pub fn without_addresses(text: &str) -> String {
    let generalize = |word: &str| {
        let bare = word.trim_end_matches([':', ',']);
        let is_address = bare.rsplit_once(':').is_some_and(|(name, port)| {
            !name.is_empty() && !name.contains('/') && port.parse::<u16>().is_ok()
        });
        if is_address {
            word.replacen(bare, "the address", 1)
        } else {
            word.to_owned()
        }
    };
    let words: Vec<String> = text.split(' ').map(generalize).collect();
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_hosts_are_counted() {
        let failures: Vec<_> = (1..=1994)
            .map(|n| (format!("w{n}"), "connection refused"))
            .collect();
        assert_eq!(
            describe_causes(&failures),
            ["1994 hosts: connection refused: w1, w2, w3 and 1991 more"]
        );
    }

    #[test]
    fn hosts_with_different_addresses_share_a_cause() {
        let failures = [
            ("a", "a: no answer from 10.0.0.1:22 within 10 s"),
            ("b", "b: 10.0.0.2:22 refused the connection"),
            ("c", "c: no answer from [fd00::3]:2222 within 10 s"),
            ("d", "bastion jump:22 is down"),
            ("e", "bastion jump:22 is down"),
            ("f", "unknown key SHA256:abc"),
            ("g", "unknown key SHA256:def"),
        ];
        assert_eq!(
            describe_causes(&failures.map(|(host, why)| (host.to_owned(), why))),
            [
                "a, c: no answer from the address within 10 s",
                "b: 10.0.0.2:22 refused the connection",
                "d, e: bastion jump:22 is down",
                "f: unknown key SHA256:abc",
                "g: unknown key SHA256:def",
            ]
        );
    }
}
