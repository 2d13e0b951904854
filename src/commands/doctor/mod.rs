//! `kopsrun doctor`: checks that the hosts and the cluster have what the other commands need.

mod bug_report;
mod loss_table;

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::build_recorded_site;
use crate::cli::shared_args::OutputFormat;
use crate::cli::{slow_hosts, span_log};
use crate::cluster::common_cause::group_by_cause;
use crate::output::color::LineTone;
use crate::output::report::ReportText;
use crate::reports::doctor::{
    self, DoctorFinding, DoctorReport, FindingCheck, FindingSeverity, FindingSubject, LossForecast,
};
use crate::reports::recorded_plans;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::{deduplicate_hints, list_commands};
use crate::step_engine::wording::count_of;
use clap::Args;
use indexmap::IndexMap;
use std::collections::BTreeSet;
use std::path::PathBuf;

const STATE_WIDTH: usize = "warning  ".len();
const MAX_LINES: usize = 60;
/// The part of [`MAX_LINES`] that the table of losses may take.
const MAX_TABLE_LINES: usize = 16;

/// Check hosts and the cluster for problems
///
/// Checks SSH, sudo, clocks, disks, etcd, Kubernetes, workloads, certificates and backups. Shows what the loss of each node
/// would do, and the recovery path. The exit code is 2 if a check is BAD.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun doctor -i inventory.yml  # problems, worst first, with advice\n  kopsrun doctor -i inventory.yml -v  # also the checks that passed\n  kopsrun doctor -i inventory.yml --report report.json"
)]
pub(crate) struct DoctorArgs {
    /// Show every problem and hint, also beyond 60 lines
    #[arg(long)]
    all: bool,
    /// Also write a new file for a bug report
    ///
    /// It has the findings, the names of hosts, groups and variables, how the last runs ended, and the state from which plans are
    /// made (see --from-report). It leaves out login errors, options of runs, task output, the environment and arguments of pods, keys,
    /// the text of units and manifests, and the values of most variables. Names, labels, addresses, paths, versions and the settings of the
    /// components are not hidden.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Check the cluster in a file of --report, without connecting to it
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "report",
        hide_short_help = true
    )]
    from_report: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &DoctorArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    if let Some(path) = &args.report {
        bug_report::check_path(&context.absolute_path(path))?;
    }

    let site = match &args.from_report {
        Some(path) => build_recorded_site(path, &args.operation, context)?,
        None => args.operation.site_with_hosts(context)?,
    };
    span_log::start(context);
    block_on(context, async {
        let mut report = None;
        let checked = if let Some(path) = &args.report {
            let record = recorded_plans::record_cluster(&site);
            let (checked, recording) = slow_hosts::with_notice(&site, context, record).await??;
            report = Some((path, recording));
            checked
        } else {
            slow_hosts::with_notice(&site, context, doctor::run_checks(&site)).await?
        };

        match context.format {
            OutputFormat::Json => context.print_json(&build_json(&site, &checked))?,
            OutputFormat::Text => {
                let is_verbose = context.verbosity > 0;
                context.print_report(&draw_report(&site, &checked, args.all, is_verbose))?;
            }
        }

        // The bug report gets the findings without the login options that the shown hints have. It
        // gets no losses, because the refusal of a plan may quote the login of any host.
        let findings = checked.findings;
        if let Some((path, recording)) = report {
            bug_report::write_report(&context.absolute_path(path), &site, &findings, &recording)?;
            if context.format == OutputFormat::Text {
                context.print(&format!(
                    "wrote {}; it names hosts, addresses and pods, so read it before you share it\n",
                    path.display()
                ))?;
            }
        }

        let bad = findings
            .iter()
            .any(|finding| finding.severity == FindingSeverity::Bad);
        Ok(if bad { ExitKind::Failed.code() } else { 0 })
    })
}

/// Adds the typed options to the commands in the hints.
fn complete_hints(site: &ClusterSite, mut finding: DoctorFinding) -> DoctorFinding {
    finding.advice = site.hint_completer.complete_hints(&finding.advice);
    finding
}

fn build_json(site: &ClusterSite, report: &DoctorReport) -> serde_json::Value {
    let build_object = |finding: DoctorFinding| {
        let finding = complete_hints(site, finding);
        let mut object = serde_json::json!(finding);
        object["commands"] = serde_json::json!(list_commands(&finding.advice));
        object
    };
    let losses = report.losses.iter().map(|loss| {
        let mut object = build_object(loss.to_finding());
        loss_table::add_json_fields(&mut object, loss);
        object
    });
    report
        .findings
        .iter()
        .cloned()
        .map(build_object)
        .chain(losses)
        .collect()
}

fn draw_report(
    site: &ClusterSite,
    report: &DoctorReport,
    shows_all: bool,
    is_verbose: bool,
) -> ReportText {
    let losses = report.losses.iter().map(LossForecast::to_finding);
    let problems = losses.filter(|finding| finding.severity > FindingSeverity::Fine);
    let findings = report.findings.iter().cloned().chain(problems);
    let mut findings: Vec<_> = findings
        .map(|finding| complete_hints(site, finding))
        .collect();
    doctor::sort_findings(&mut findings);

    if shows_all || is_verbose {
        let table = loss_table::draw_losses(&report.losses, usize::MAX);
        return draw(&findings, &table, is_verbose);
    }
    draw_short(
        &findings,
        &loss_table::draw_losses(&report.losses, MAX_TABLE_LINES),
    )
}

/// The most that is drawn of one check.
#[derive(Clone, Copy)]
struct CheckLimits {
    bad_causes: usize,
    warning_causes: usize,
    hints: usize,
}

impl CheckLimits {
    const fn new(bad_causes: usize, warning_causes: usize, hints: usize) -> Self {
        Self {
            bad_causes,
            warning_causes,
            hints,
        }
    }
}

/// The ways to shorten the findings, in the order in which they are tried.
const SHORTENINGS: [CheckLimits; 6] = [
    CheckLimits::new(10, 10, 3),
    CheckLimits::new(10, 10, 1),
    CheckLimits::new(10, 1, 1),
    CheckLimits::new(10, 10, 0),
    CheckLimits::new(3, 3, 0),
    CheckLimits::new(1, 1, 0),
];

/// Draws the findings in at most [`MAX_LINES`] lines. Warnings are shortened before the last hints
/// are dropped, hints before bad findings, and every check before any check is left out.
fn draw_short(findings: &[DoctorFinding], table: &ReportText) -> ReportText {
    let mut report = draw(findings, table, false);
    if report.lines.len() <= MAX_LINES {
        return report;
    }

    let mut head = ReportText::default();
    head.line(LineTone::Plain, &summarize(findings));
    head.line(LineTone::Dim, "not everything is shown; to see it: --all");
    head.gap();

    let room = MAX_LINES.saturating_sub(head.lines.len() + table.lines.len() + 1);
    let problems = findings
        .iter()
        .filter(|finding| finding.severity > FindingSeverity::Fine);
    let problems: Vec<_> = problems.cloned().collect();
    for limits in SHORTENINGS {
        report = draw_checks(&problems, false, limits);
        if report.lines.len() <= room {
            break;
        }
    }
    head.lines.extend(report.lines.into_iter().take(room));
    if !table.lines.is_empty() {
        head.gap();
        head.lines.extend(table.lines.iter().cloned());
    }
    head
}

fn draw(findings: &[DoctorFinding], table: &ReportText, with_passed: bool) -> ReportText {
    let limits = CheckLimits::new(usize::MAX, usize::MAX, usize::MAX);
    let mut report = draw_checks(findings, with_passed, limits);
    report.gap();
    report.lines.extend(table.lines.iter().cloned());
    report.gap();
    report.line(LineTone::Plain, &summarize(findings));
    report
}

/// Draws each cause once, with all hosts that have it, and the hints below the causes of each
/// check.
fn draw_checks(findings: &[DoctorFinding], with_passed: bool, limits: CheckLimits) -> ReportText {
    let mut checks: IndexMap<(&str, bool, FindingSeverity), Vec<&DoctorFinding>> = IndexMap::new();
    for finding in findings {
        if with_passed
            || finding.severity > FindingSeverity::Fine
            || finding.check == FindingCheck::Upgrade
        {
            let key = (
                finding.check.name(),
                finding.subject == FindingSubject::Cluster,
                finding.severity,
            );
            checks.entry(key).or_default().push(finding);
        }
    }

    let check_width = checks.keys().map(|(check, ..)| check.len()).max();
    let check_width = check_width.unwrap_or_default().max("hint".len()) + 2;
    let mut report = ReportText::default();
    let mut advice_given = BTreeSet::new();
    for ((check, is_of_cluster, state), same_check) in checks {
        let most_causes = match state {
            FindingSeverity::Bad => limits.bad_causes,
            _ => limits.warning_causes,
        };
        let (tone, state) = match state {
            FindingSeverity::Fine => (LineTone::Good, "ok"),
            FindingSeverity::Warning => (LineTone::ATTENTION, "warning"),
            FindingSeverity::Bad => (LineTone::Bad, "BAD"),
        };

        let mut causes = group_by_cause(same_check.iter().map(|f| (f.subject.name(), &*f.message)));
        let mut more = Vec::new();
        if causes.len() > most_causes {
            causes.sort_by_key(|cause| std::cmp::Reverse(cause.hosts.len()));
            more = causes.split_off(most_causes);
        }
        let texts = causes.into_iter().map(|cause| {
            if is_of_cluster {
                cause.reason
            } else {
                cause.to_string()
            }
        });
        for text in texts.chain((!more.is_empty()).then(|| format!("and {} more", more.len()))) {
            let lead = vec![
                (tone, format!("{state:<STATE_WIDTH$}")),
                (LineTone::Strong, format!("{check:<check_width$}")),
            ];
            report.paragraph(lead, LineTone::Plain, &text);
        }

        let hints = deduplicate_hints(same_check.iter().flat_map(|finding| &finding.advice));
        for hint in hints.into_iter().take(limits.hints) {
            let lead = format!("{:STATE_WIDTH$}{:<check_width$}", "", "hint");
            if advice_given.insert(hint.clone()) {
                report.paragraph(vec![(LineTone::Dim, lead)], LineTone::Plain, &hint);
            }
        }
    }
    report
}

fn summarize(findings: &[DoctorFinding]) -> String {
    let count = |severity| findings.iter().filter(|f| f.severity == severity).count();
    let mut hosts: BTreeSet<_> = findings.iter().map(|f| &f.subject).collect();
    hosts.remove(&FindingSubject::Cluster);
    format!(
        "{} and the cluster: {} bad, {}, {} ok",
        count_of(hosts.len(), "host"),
        count(FindingSeverity::Bad),
        count_of(count(FindingSeverity::Warning), "warning"),
        count(FindingSeverity::Fine)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::color::AnsiPainter;

    #[test]
    fn many_findings_of_one_check_hide_no_other_check() {
        let finding = |number: usize, check| DoctorFinding {
            subject: FindingSubject::Host(format!("w{number}")),
            check,
            severity: FindingSeverity::Bad,
            message: format!("{number} s behind"),
            advice: vec![format!("repair w{number}").into()],
        };
        let clocks = (0..2000).map(|number| finding(number, FindingCheck::Clock));
        let findings: Vec<_> = clocks.chain([finding(7, FindingCheck::Disk)]).collect();
        let text = draw_short(&findings, &ReportText::default()).paint(AnsiPainter { on: false });
        assert!(text.lines().count() <= MAX_LINES, "{text}");
        assert!(
            text.starts_with("2000 hosts and the cluster: 2001 bad"),
            "{text}"
        );
        assert!(
            text.contains("and 1990 more") && text.contains("disk"),
            "{text}"
        );
    }

    #[test]
    fn many_warnings_hide_no_hint_of_a_bad_finding() {
        let finding = |number: usize, check, severity| DoctorFinding {
            subject: FindingSubject::Host(format!("w{number}")),
            check,
            severity,
            message: format!("{number} s behind"),
            advice: vec![format!("repair w{number}").into()],
        };
        let mut findings = vec![finding(99, FindingCheck::Root, FindingSeverity::Bad)];
        for check in [
            FindingCheck::Clock,
            FindingCheck::Disk,
            FindingCheck::Fence,
            FindingCheck::Inventory,
            FindingCheck::Ssh,
        ] {
            findings.extend((0..20).map(|number| finding(number, check, FindingSeverity::Warning)));
        }

        let text = draw_short(&findings, &ReportText::default()).paint(AnsiPainter { on: false });

        assert!(text.contains("repair w99"), "{text}");
    }

    #[test]
    fn each_cause_and_each_hint_is_shown_once() {
        let finding = |about: &str, check, severity, message: &str, advice: &str| DoctorFinding {
            subject: match about {
                "cluster" => FindingSubject::Cluster,
                host => FindingSubject::Host(host.to_owned()),
            },
            check,
            severity,
            message: message.to_owned(),
            advice: vec![advice.into()],
        };
        let findings = [
            finding(
                "node2",
                FindingCheck::Ssh,
                FindingSeverity::Bad,
                "10.0.0.2:22 refused the connection",
                "is sshd running?",
            ),
            finding(
                "node3",
                FindingCheck::Ssh,
                FindingSeverity::Bad,
                "10.0.0.3:22 refused the connection",
                "is sshd running?",
            ),
            finding(
                "cluster",
                FindingCheck::Backup,
                FindingSeverity::Warning,
                "none was ever proven",
                "kopsrun backup drill",
            ),
            finding(
                "node1",
                FindingCheck::Disk,
                FindingSeverity::Fine,
                "there is space",
                "",
            ),
        ];
        insta::assert_snapshot!(draw(&findings, &ReportText::default(), false).paint(AnsiPainter { on: false }), @r"
        BAD      ssh     node2, node3: the address refused the connection
                 hint    is sshd running?
        warning  backup  none was ever proven
                 hint    kopsrun backup drill

        3 hosts and the cluster: 2 bad, 1 warning, 1 ok
        ");
    }
}
