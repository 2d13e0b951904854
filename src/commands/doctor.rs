//! `kopsrun doctor`: is everything there that the other verbs will need?

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::slow_hosts;
use crate::cluster::common_cause::{group_by_cause, merge_hints};
use crate::operations::reports::doctor::{self, DoctorFinding, FindingState};
use crate::operations::wording::count_of;
use crate::output::color::LineTone;
use crate::output::report::ReportText;
use clap::Args;
use indexmap::IndexMap;
use std::collections::BTreeSet;

const STATE_WIDTH: usize = "warning  ".len();

/// Check hosts and the cluster for problems
///
/// Checks SSH, sudo, clocks, disks, etcd, Kubernetes, workloads, certificates and backups. The exit code is 2 if a check is
/// BAD.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun doctor -i inventory.yml  # problems, worst first, with advice\n  kopsrun doctor -i inventory.yml -v  # also the checks that passed"
)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &DoctorArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    if site.inventory.hosts().is_empty() {
        return Err(CliFailure::new(
            ExitKind::Input,
            "the inventory has no hosts",
        ));
    }
    block_on(context, async {
        let checks = doctor::run_checks(&site);
        let findings = slow_hosts::with_notice(&site, context, checks).await;
        match context.format {
            OutputFormat::Json => {
                let each = findings.iter().map(|finding| {
                    let mut object = serde_json::json!(finding);
                    object["commands"] = serde_json::json!(
                        crate::operations::hint_commands::find_commands(&finding.advice)
                    );
                    object
                });
                context.print_json(&each.collect())?;
            }
            OutputFormat::Text => context.print_report(&draw(&findings, context.verbosity > 0))?,
        }
        let bad = findings
            .iter()
            .any(|finding| finding.state == FindingState::Bad);
        Ok(if bad { ExitKind::Failed.code() } else { 0 })
    })
}

/// Each cause once, with all hosts that have it and its advice below it.
fn draw(findings: &[DoctorFinding], all: bool) -> ReportText {
    let mut checks: IndexMap<(&str, bool, FindingState), Vec<&DoctorFinding>> = IndexMap::new();
    for finding in findings {
        if all || finding.state > FindingState::Fine || finding.what == doctor::LAYOUT {
            let key = (
                finding.what,
                finding.about == doctor::CLUSTER,
                finding.state,
            );
            checks.entry(key).or_default().push(finding);
        }
    }
    let check_width = checks.keys().map(|(check, ..)| check.len()).max();
    let check_width = check_width.unwrap_or_default().max("hint".len()) + 2;
    let mut report = ReportText::default();
    let mut advice_given = BTreeSet::new();
    for ((check, is_of_cluster, state), same_check) in checks {
        let (tone, state) = match state {
            FindingState::Fine => (LineTone::Good, "ok"),
            FindingState::Warning => (LineTone::ATTENTION, "warning"),
            FindingState::Bad => (LineTone::Bad, "BAD"),
        };
        for cause in group_by_cause(same_check.iter().map(|f| (&*f.about, &*f.message))) {
            let lead = vec![
                (tone, format!("{state:<STATE_WIDTH$}")),
                (LineTone::Strong, format!("{check:<check_width$}")),
            ];
            let text = if is_of_cluster {
                cause.reason
            } else {
                cause.to_string()
            };
            report.paragraph(lead, LineTone::Plain, &text);
        }
        for hint in merge_hints(same_check.iter().flat_map(|finding| &finding.advice)) {
            let lead = format!("{:STATE_WIDTH$}{:<check_width$}", "", "hint");
            if advice_given.insert(hint.clone()) {
                report.paragraph(vec![(LineTone::Dim, lead)], LineTone::Plain, &hint);
            }
        }
    }
    report.gap();
    report.line(LineTone::Plain, &summarize(findings));
    report
}

fn summarize(findings: &[DoctorFinding]) -> String {
    let count = |state| findings.iter().filter(|f| f.state == state).count();
    let mut hosts: BTreeSet<&str> = findings.iter().map(|f| f.about.as_str()).collect();
    hosts.remove(doctor::CLUSTER);
    format!(
        "{} and the cluster: {} bad, {}, {} ok",
        count_of(hosts.len(), "host"),
        count(FindingState::Bad),
        count_of(count(FindingState::Warning), "warning"),
        count(FindingState::Fine)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::color::AnsiPainter;

    #[test]
    fn each_cause_and_each_hint_is_shown_once() {
        let finding = |about: &str, what, state, message: &str, advice: &str| DoctorFinding {
            about: about.to_owned(),
            what,
            state,
            message: message.to_owned(),
            advice: vec![advice.to_owned()],
        };
        let findings = [
            finding(
                "node2",
                "ssh",
                FindingState::Bad,
                "10.0.0.2:22 refused the connection",
                "is sshd running?",
            ),
            finding(
                "node3",
                "ssh",
                FindingState::Bad,
                "10.0.0.3:22 refused the connection",
                "is sshd running?",
            ),
            finding(
                "cluster",
                "backup",
                FindingState::Warning,
                "none was ever proven",
                "kopsrun backup drill",
            ),
            finding("node1", "disk", FindingState::Fine, "there is space", ""),
        ];
        insta::assert_snapshot!(draw(&findings, false).paint(AnsiPainter { on: false }), @r"
        BAD      ssh     node2, node3: the address refused the connection
                 hint    is sshd running?
        warning  backup  none was ever proven
                 hint    kopsrun backup drill

        3 hosts and the cluster: 2 bad, 1 warning, 1 ok
        ");
    }
}
