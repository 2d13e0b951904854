//! `kopsrun doctor`: is everything there that the other verbs will need?

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::operations::checks::doctor::{self, DoctorFinding, FindingState};
use crate::output::table::TextTable;
use clap::Args;
use std::collections::BTreeSet;

/// Check hosts and the cluster for problems
///
/// Checks SSH, sudo, clocks, disks, etcd, Kubernetes, certificates and backups. The exit code is 2 if a check is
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
    block_on(context, async {
        let findings = doctor::run_checks(&site).await;
        match context.format {
            OutputFormat::Json => {
                let document = serde_json::to_value(&findings)
                    .map_err(|e| CliFailure::new(ExitKind::Broken, e.to_string()))?;
                context.print_json(&document)?;
            }
            OutputFormat::Text => context.print(&text(&findings, context.verbosity > 0))?,
        }
        let bad = findings
            .iter()
            .any(|finding| finding.state == FindingState::Bad);
        Ok(if bad { ExitKind::Failed.code() } else { 0 })
    })
}

fn text(findings: &[DoctorFinding], all: bool) -> String {
    let count = |state| findings.iter().filter(|f| f.state == state).count();
    let shown: Vec<&DoctorFinding> = findings
        .iter()
        .filter(|finding| all || finding.state > FindingState::Fine)
        .collect();
    let mut text = String::new();
    if !shown.is_empty() {
        let mut table = TextTable::new(["", "WHERE", "CHECK", "RESULT"]);
        for finding in &shown {
            let state = match finding.state {
                FindingState::Fine => "ok",
                FindingState::Warning => "warning",
                FindingState::Bad => "BAD",
            };
            table.row([
                state.to_owned(),
                finding.about.clone(),
                finding.what.to_owned(),
                finding.told.clone(),
            ]);
        }
        text = table.text() + "\n";
    }
    // What mends several things is said once.
    let mut said = BTreeSet::new();
    let advice = shown.iter().flat_map(|finding| {
        let advice = finding.advice.iter();
        advice.map(|advice| format!("{}: {advice}", finding.what))
    });
    let advice: Vec<String> = advice.filter(|line| said.insert(line.clone())).collect();
    if !advice.is_empty() {
        text += &format!("What to do\n  {}\n\n", advice.join("\n  "));
    }
    let looked_at: BTreeSet<&str> = findings.iter().map(|f| f.about.as_str()).collect();
    let hosts = looked_at.iter().filter(|about| **about != doctor::CLUSTER);
    text + &format!(
        "{} hosts and the cluster: {} bad, {} warnings, {} ok\n",
        hosts.count(),
        count(FindingState::Bad),
        count(FindingState::Warning),
        count(FindingState::Fine)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_comes_first_and_advice_once() {
        let finding = |about: &str, what, state, told: &str, advice: &str| DoctorFinding {
            about: about.to_owned(),
            what,
            state,
            told: told.to_owned(),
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
        insta::assert_snapshot!(text(&findings, false), @r"
                 WHERE    CHECK   RESULT
        BAD      node2    ssh     10.0.0.2:22 refused the connection
        BAD      node3    ssh     10.0.0.3:22 refused the connection
        warning  cluster  backup  none was ever proven

        What to do
          ssh: is sshd running?
          backup: kopsrun backup drill

        3 hosts and the cluster: 2 bad, 1 warnings, 1 ok
        ");
    }
}
