//! Decides which backup sets are kept: the newest sets, and fewer of the older ones. This module
//! does no I/O.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// The number of sets to keep for each reason. Periods without a set aren't counted. Days begin at
/// midnight UTC, and weeks on Monday.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetentionPolicy {
    pub last: usize,
    pub hourly: usize,
    pub daily: usize,
    pub weekly: usize,
    pub monthly: usize,
    /// The number of newest verified sets that are always kept. If there are fewer, no set is
    /// removed.
    pub verified: usize,
}

impl FromStr for RetentionPolicy {
    type Err = String;

    /// Parses counts such as `last=3,daily=14`. A count alone means `last`. One verified set is kept
    /// unless the text says otherwise.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut policy = Self {
            verified: 1,
            ..Self::default()
        };

        let mut names = BTreeSet::new();
        for part in text.split(',') {
            let (name, count) = part.split_once('=').unwrap_or(("last", part));
            let field = match name {
                "last" => &mut policy.last,
                "hourly" => &mut policy.hourly,
                "daily" => &mut policy.daily,
                "weekly" => &mut policy.weekly,
                "monthly" => &mut policy.monthly,
                VERIFIED => &mut policy.verified,
                _ => {
                    return Err(format!(
                        "'{name}' is none of last, hourly, daily, weekly, monthly and verified"
                    ));
                }
            };
            *field = count
                .parse()
                .map_err(|_| "expected numbers of sets, such as last=3,daily=14")?;
            if !names.insert(name) {
                return Err(format!("{name} is given twice"));
            }
        }
        Ok(policy)
    }
}

impl fmt::Display for RetentionPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            last,
            hourly,
            daily,
            weekly,
            monthly,
            verified,
        } = self;
        write!(
            f,
            "last={last},hourly={hourly},daily={daily},weekly={weekly},monthly={monthly},verified={verified}"
        )
    }
}

/// The properties of a set that the retention policy depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneCandidate {
    pub taken: Timestamp,
    /// The revision of the snapshot.
    pub revision: i64,
    pub verified: bool,
    /// True if the set also has the control plane's files and keys.
    pub complete: bool,
    /// True if the set may be that of an emptied etcd.
    pub doubtful: bool,
    /// The hosts whose files the set has.
    pub hosts: Vec<String>,
    /// The hosts whose files the set lacks, because they couldn't be read.
    pub missing_hosts: Vec<String>,
    /// True if the set belongs to the cluster whose sets are being pruned.
    pub ours: bool,
}

/// The decision to keep or remove a set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RetentionDecision {
    /// The set is kept, for these reasons.
    Keep(Vec<&'static str>),
    Remove,
    /// The set belongs to another or an unknown cluster, so it is kept.
    Foreign,
}

const VERIFIED: &str = "verified";
const NEWEST_DATA: &str = "highest revision";
const LAST_CHECKED: &str = "last checked";

impl RetentionDecision {
    /// Returns whether this is one of the sets that must be intact before any set is removed.
    pub fn must_be_intact(&self) -> bool {
        let is_needed = |why: &&str| [VERIFIED, NEWEST_DATA, LAST_CHECKED].contains(why);
        matches!(self, Self::Keep(reasons) if reasons.iter().any(is_needed))
    }
}

/// Returns a decision for each set, in the order of `sets`.
pub fn plan(sets: &[PruneCandidate], policy: &RetentionPolicy) -> Vec<RetentionDecision> {
    let mut decisions: Vec<RetentionDecision> = sets
        .iter()
        .map(|set| {
            if set.ours {
                RetentionDecision::Keep(Vec::new())
            } else {
                RetentionDecision::Foreign
            }
        })
        .collect();

    let mut newest: Vec<usize> = (0..sets.len()).filter(|&i| sets[i].ours).collect();
    newest.sort_by_key(|&i| std::cmp::Reverse(sets[i].taken));
    let mut keep = |index: usize, why| {
        if let RetentionDecision::Keep(reasons) = &mut decisions[index] {
            reasons.push(why);
        }
    };

    for &index in newest.iter().take(policy.last) {
        keep(index, "last");
    }

    let periods: [PeriodRule; 4] = [
        (policy.hourly, "hourly", |t| (t.date(), t.hour())),
        (policy.daily, "daily", |t| (t.date(), 0)),
        (policy.weekly, "weekly", |t| (monday(t.date()), 0)),
        (policy.monthly, "monthly", |t| {
            (t.date().first_of_month(), 0)
        }),
    ];
    for (count, why, period) in periods {
        let mut seen = BTreeSet::new();
        for &index in &newest {
            let period = period(TimeZone::UTC.to_datetime(sets[index].taken));
            if seen.len() < count && seen.insert(period) {
                keep(index, why);
            }
        }
    }

    let verified: Vec<usize> = newest
        .iter()
        .copied()
        .filter(|&i| sets[i].verified)
        .collect();
    for &index in verified.iter().take(policy.verified) {
        keep(index, VERIFIED);
    }

    // A snapshot alone can't rebuild a cluster, so it never displaces the newest complete set.
    if let Some(at) = verified.iter().position(|&index| sets[index].complete)
        && (1..=at).contains(&policy.verified)
    {
        keep(verified[at], VERIFIED);
        keep(verified[at], "complete");
    }

    // A host that the newest set lacks keeps its last files, in a verified set if there is one.
    let with_hosts = newest.iter().find(|&&index| !sets[index].hosts.is_empty());
    let missing = with_hosts.map_or(&[][..], |&index| &sets[index].missing_hosts);
    let last_files = missing.iter().filter_map(|host| {
        let mut preferred = verified.iter().chain(&newest).copied();
        preferred.find(|&index| sets[index].hosts.contains(host))
    });
    for index in last_files.collect::<BTreeSet<_>>() {
        keep(index, "last files of a host");
    }

    // A later set has older data if it is from members that a recovery has replaced, or from an etcd
    // that has started empty.
    let mut with_newest_data = BTreeSet::new();
    for order in [&newest, &verified] {
        let indexes = order.iter().rev().copied();
        if let Some(index) = indexes.max_by_key(|&index| sets[index].revision)
            && index != order[0]
        {
            with_newest_data.insert(index);
        }
    }
    for index in with_newest_data {
        keep(index, NEWEST_DATA);
    }

    // An emptied etcd passes the old revision in time.
    for order in [&newest, &verified] {
        if let Some(at) = order.iter().position(|&index| !sets[index].doubtful)
            && at > 0
        {
            keep(order[at], LAST_CHECKED);
        }
    }

    if verified.len() < policy.verified {
        for &index in &newest {
            keep(index, "too few are verified");
        }
    }

    for decision in &mut decisions {
        if matches!(decision, RetentionDecision::Keep(reasons) if reasons.is_empty()) {
            *decision = RetentionDecision::Remove;
        }
    }
    decisions
}

/// Identifies a period by its first day and hour.
type RetentionPeriod = (Date, i8);
/// The number of periods to keep, their name, and a function that gives the period of a time.
type PeriodRule = (usize, &'static str, fn(DateTime) -> RetentionPeriod);

/// Returns the Monday of the week of `date`.
fn monday(date: Date) -> Date {
    let days = i64::from(date.weekday().to_monday_zero_offset());
    date.saturating_sub(jiff::Span::new().days(days))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn set(taken: &str, verified: bool) -> PruneCandidate {
        PruneCandidate {
            taken: taken.parse().expect("a time"),
            verified,
            complete: true,
            ours: true,
            ..PruneCandidate::default()
        }
    }

    #[test]
    fn a_policy_is_read_as_it_is_written() {
        let policy: RetentionPolicy = "3,daily=14".parse().expect("a policy");
        assert_eq!((policy.last, policy.daily, policy.verified), (3, 14, 1));
        assert_eq!(policy.to_string().parse(), Ok(policy));
        for wrong in ["", "7d", "yearly=1", "daily=-1", "daily=1,daily=2"] {
            assert!(wrong.parse::<RetentionPolicy>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn older_sets_are_kept_less_densely() {
        let sets = [
            set("2026-11-01T10:00:00Z", true),
            set("2026-11-20T01:00:00Z", false),
            set("2026-11-20T23:00:00Z", true),
            set("2026-11-21T08:00:00Z", false),
            set("2026-11-21T08:30:00Z", false),
        ];
        let policy = RetentionPolicy {
            last: 1,
            daily: 2,
            monthly: 1,
            verified: 2,
            ..RetentionPolicy::default()
        };
        assert_eq!(
            plan(&sets, &policy),
            [
                RetentionDecision::Keep(vec!["verified"]),
                RetentionDecision::Remove,
                RetentionDecision::Keep(vec!["daily", "verified"]),
                RetentionDecision::Remove,
                RetentionDecision::Keep(vec!["last", "daily", "monthly"]),
            ]
        );
        assert_eq!(
            monday("2026-11-22".parse().expect("a Sunday")).to_string(),
            "2026-11-16"
        );
    }

    #[test]
    fn a_set_that_may_be_of_an_emptied_etcd_displaces_no_other() {
        let mut sets = [1, 2, 3].map(|day| set(&format!("2026-11-0{day}T10:00:00Z"), true));
        sets[2].doubtful = true;
        let policy = RetentionPolicy {
            last: 1,
            verified: 1,
            ..RetentionPolicy::default()
        };
        assert_eq!(left(&sets, &policy), sets[1..]);
    }

    #[test]
    fn newest_complete_set_outlives_newer_incomplete_sets() {
        let mut sets = [1, 2, 3, 4].map(|day| set(&format!("2026-11-0{day}T10:00:00Z"), true));
        sets[2].complete = false;
        sets[3].complete = false;
        let policy = RetentionPolicy {
            last: 1,
            verified: 1,
            ..RetentionPolicy::default()
        };
        assert_eq!(left(&sets, &policy), [sets[1].clone(), sets[3].clone()]);
    }

    #[test]
    fn each_absent_host_keeps_its_last_files() {
        let mut sets = [1, 2, 3, 4, 5].map(|day| set(&format!("2026-11-0{day}T10:00:00Z"), true));
        let hosts = ["abc", "abc", "ab", "a", "a"];
        for (set, own) in sets.iter_mut().zip(hosts) {
            let all = "abc".chars().map(String::from);
            (set.hosts, set.missing_hosts) = all.partition(|host| own.contains(host));
        }
        let policy = "last=1".parse().expect("a policy");
        assert_eq!(left(&sets, &policy), [1, 2, 4].map(|at| sets[at].clone()));
    }

    #[test]
    fn later_sets_of_older_data_dont_displace_the_newest_data() {
        let mut sets = [1, 2, 3, 4].map(|day| set(&format!("2026-11-0{day}T10:00:00Z"), true));
        for (set, revision) in sets.iter_mut().zip([50, 1_000, 60, 70]) {
            set.revision = revision;
        }
        let policy = "last=1".parse().expect("a policy");
        assert_eq!(left(&sets, &policy), [sets[1].clone(), sets[3].clone()]);
    }

    fn candidates() -> impl Strategy<Value = Vec<PruneCandidate>> {
        let fields = (0i64..200 * 86_400, any::<bool>(), prop::bool::weighted(0.8));
        let candidate = fields.prop_map(|(seconds, verified, ours)| PruneCandidate {
            taken: Timestamp::from_second(1_790_000_000 + seconds).expect("a time"),
            verified,
            complete: true,
            ours,
            ..PruneCandidate::default()
        });
        prop::collection::vec(candidate, 0..60)
    }

    fn policies() -> impl Strategy<Value = RetentionPolicy> {
        (
            0usize..5,
            0usize..5,
            0usize..5,
            0usize..5,
            0usize..5,
            0usize..5,
        )
            .prop_map(
                |(last, hourly, daily, weekly, monthly, verified)| RetentionPolicy {
                    last,
                    hourly,
                    daily,
                    weekly,
                    monthly,
                    verified,
                },
            )
    }

    /// Returns the sets that remain after pruning.
    fn left(sets: &[PruneCandidate], policy: &RetentionPolicy) -> Vec<PruneCandidate> {
        let decisions = plan(sets, policy);
        let kept = sets
            .iter()
            .zip(decisions)
            .filter(|(_, decision)| *decision != RetentionDecision::Remove);
        kept.map(|(set, _)| set.clone()).collect()
    }

    /// Returns the time of the newest set in each of the last `count` periods. A period is the
    /// first `letters` characters of the formatted time, which is independent of the code under
    /// test.
    fn newest_of_each(sets: &[PruneCandidate], letters: usize, count: usize) -> Vec<Timestamp> {
        let mut ours: Vec<Timestamp> = sets.iter().filter(|s| s.ours).map(|s| s.taken).collect();
        ours.sort_by(|a, b| b.cmp(a));
        let mut seen: Vec<String> = Vec::new();
        ours.retain(|taken| {
            let period = taken.to_string()[..letters].to_owned();
            let new = !seen.contains(&period) && seen.len() < count;
            seen.push(period);
            seen.dedup();
            new
        });
        ours
    }

    proptest! {
        #[test]
        fn sets_required_by_the_policy_are_kept(sets in candidates(), policy in policies()) {
            let kept = left(&sets, &policy);
            let count = |sets: &[PruneCandidate], what: fn(&PruneCandidate) -> bool| sets.iter().filter(|s| what(s)).count();
            prop_assert_eq!(count(&kept, |s| !s.ours), count(&sets, |s| !s.ours), "another cluster's");
            let verified: fn(&PruneCandidate) -> bool = |s| s.ours && s.verified;
            prop_assert!(count(&kept, verified) >= policy.verified.min(count(&sets, verified)));
            if count(&sets, verified) < policy.verified {
                prop_assert_eq!(&kept, &sets);
            }
            for (letters, wanted) in [(20, policy.last), (13, policy.hourly), (10, policy.daily), (7, policy.monthly)] {
                for taken in newest_of_each(&sets, letters, wanted) {
                    prop_assert!(kept.iter().any(|s| s.ours && s.taken == taken), "{}: {}", letters, taken);
                }
            }
        }

        #[test]
        fn second_prune_removes_nothing(sets in candidates(), policy in policies()) {
            let kept = left(&sets, &policy);
            prop_assert_eq!(left(&kept, &policy), kept);
        }

        #[test]
        fn larger_policy_keeps_all_sets_of_a_smaller_one(sets in candidates(), policy in policies(), more in 0usize..4) {
            let larger = RetentionPolicy { last: policy.last + more, weekly: policy.weekly + more, ..policy };
            let few = left(&sets, &policy);
            let many = left(&sets, &larger);
            prop_assert!(few.iter().all(|set| many.contains(set)));
        }

        #[test]
        fn no_more_sets_are_kept_than_the_policy_allows(sets in candidates(), policy in policies()) {
            let ours = sets.iter().filter(|s| s.ours).count();
            let kept = left(&sets, &policy).iter().filter(|s| s.ours).count();
            let verified = sets.iter().filter(|s| s.ours && s.verified).count();
            let most = policy.last + policy.hourly + policy.daily + policy.weekly + policy.monthly + policy.verified;
            prop_assert!(verified < policy.verified || kept <= most.min(ours));
        }
    }
}
