//! `kopsrun etcd status --failures`: which failures cost the quorum, and the failure tolerance during a replacement.

use crate::cluster::ClusterView;
use crate::cluster::etcd::quorum::{VoterCount, replacement};
use crate::output::color::LineTone;
use crate::output::report::ReportText;
use crate::step_engine::wording::count_of;

/// Returns the smallest sets of up to `most` healthy voters whose failure loses the quorum, each as
/// `a + b`. The list is empty if there is no such set, or if the quorum is already lost.
pub(super) fn list_fatal_failures(view: &ClusterView, most: u8) -> Vec<String> {
    let members = view.members.iter();
    let voters = members.filter(|seen| seen.healthy() && !seen.member.learner);
    let names: Vec<&str> = voters.map(|seen| seen.member.label()).collect();
    find_fatal_sets(&names, view.voters(), usize::from(most))
}

fn find_fatal_sets(healthy: &[&str], voters: VoterCount, most: usize) -> Vec<String> {
    let mut found: Vec<Vec<usize>> = Vec::new();
    for set in 0u32..1 << healthy.len().min(20) {
        let members: Vec<usize> = (0..healthy.len()).filter(|i| set >> i & 1 == 1).collect();
        let then = VoterCount {
            healthy: voters.healthy - members.len(),
            ..voters
        };
        if members.len() <= most && !then.has_quorum() {
            found.push(members);
        }
    }

    let smallest = found.iter().map(Vec::len).min().unwrap_or_default();
    found.retain(|set| set.len() == smallest);
    let names = |set: &Vec<usize>| {
        set.iter()
            .map(|&i| healthy[i])
            .collect::<Vec<_>>()
            .join(" + ")
    };
    found.iter().map(names).filter(|n| !n.is_empty()).collect()
}

/// Adds the failures that lose the quorum, and the failure tolerance after each step of a member
/// replacement. Adds nothing if the quorum is already lost.
pub(super) fn draw(report: &mut ReportText, view: &ClusterView, failures: u8) {
    let voters = view.voters();
    if !voters.has_quorum() {
        return;
    }

    let describe = |voters: VoterCount| {
        let healthy = voters.healthy;
        let all = count_of(voters.total, "voter");
        let count = format!("{healthy} of {all} healthy, {} needed", voters.quorum());
        match voters.tolerance() {
            ..0 => (LineTone::Bad, format!("{count}: QUORUM IS LOST")),
            0 => (LineTone::ATTENTION, format!("{count}, 0 more may fail")),
            spare => (LineTone::Good, format!("{count}, {spare} more may fail")),
        }
    };

    report.gap();
    let outlook = match list_fatal_failures(view, failures).as_slice() {
        [] => format!("the quorum survives the failure of any {failures} of the healthy members"),
        fatal => format!("the quorum is lost if these fail: {}", fatal.join(", ")),
    };
    report.line(LineTone::Plain, &outlook);

    report.line(LineTone::Plain, "after each step of a member replacement:");
    let dead = voters.dead() > 0;
    let mut now = voters;
    for change in replacement(dead, dead) {
        let lead = vec![(LineTone::Plain, format!("  {:<24}", change.to_string()))];
        match now.step(*change) {
            Ok(then) => now = then,
            Err(why) => {
                report.paragraph(lead, LineTone::Bad, &format!("refused: {why}"));
                break;
            }
        }
        let (tone, text) = describe(now);
        report.paragraph(lead, tone, &text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crashes_that_cost_the_quorum_are_found() {
        let names = ["a", "b", "c", "d", "e"];
        for total in 1..=5usize {
            for healthy in 0..=total {
                let voters = VoterCount {
                    total,
                    healthy,
                    learners: 0,
                };
                for most in 1..=3 {
                    let found = find_fatal_sets(&names[..healthy], voters, most);
                    // The quorum is lost after one failure more than the failure tolerance.
                    let needed = usize::try_from(voters.tolerance() + 1).unwrap_or_default();
                    let is_expected = (1..=most).contains(&needed);
                    assert_eq!(
                        !found.is_empty(),
                        is_expected,
                        "{healthy} of {total}, {most}"
                    );
                }
            }
        }
    }
}
