//! `kopsrun certs list`: lists the certificates, when they expire, and whether their keys match.

use crate::backup::find_certificates::KeyState;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::slow_hosts;
use crate::cli::values::parse_days;
use crate::cluster::common_cause::group_by_cause;
use crate::facts::certs::list_certs::{
    self, CertificateLine, CertificateListing, CertificateState, ExpiryLimits,
};
use crate::language::inventory::UnknownNamePolicy;
use crate::output::color::LineTone;
use crate::output::report::ReportText;
use crate::output::table::TextTable;
use crate::reports::list_certs::list_certificates;
use crate::step_engine::hint::{HintCompleter, suggest_command};
use crate::step_engine::wording::count_of;
use clap::Args;
use indexmap::IndexMap;
use jiff::SignedDuration;

const EXAMPLES: &str = "\
Examples:
  kopsrun certs list -i inventory.yml
  kopsrun certs list -i inventory.yml --all
  kopsrun certs list -i inventory.yml --warning 60d --critical 14d --output json

Reads the certificate files of kubespray and kubeadm, and the certificates in
kubeconfigs. Also reads the certificates that etcd, the API server, the
kubelet, the controller manager and the scheduler serve on their ports.

The exit code is 2 if:
- a certificate has expired, or expires within --critical
- a key does not match its certificate, or is world-readable
- a process still serves an old certificate
- a node can't be read";

/// The most certificates that the summary lists as needing attention. There is a limit because in a
/// kubeadm cluster all of them expire on the same day.
const MAX_URGENT: usize = 10;

/// Show when the certificates of all nodes expire
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ListCertsArgs {
    /// Warn about certificates that expire within this time
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = parse_days)]
    warning: i64,
    /// Exit with code 2 if a certificate expires within this time
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = parse_days)]
    critical: i64,
    /// Also read this file or directory (can be repeated)
    #[arg(long = "path", value_name = "PATH")]
    paths: Vec<String>,
    /// List every certificate instead of a summary
    #[arg(long, conflicts_with = "bad")]
    all: bool,
    /// List every certificate with a warning or a problem
    #[arg(long)]
    bad: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &ListCertsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let limit = args.operation.hosts.limit.as_deref();
    let chosen = site
        .inventory
        .select("all", limit, UnknownNamePolicy::Fault)?;
    let hosts: Vec<String> = chosen.hosts.iter().map(ToString::to_string).collect();
    let days = |days: i64| SignedDuration::from_hours(days * 24);
    let limits = ExpiryLimits {
        warning: days(args.warning),
        critical: days(args.critical),
    };

    block_on(context, async {
        let read = list_certificates(&site, &hosts, &args.paths, limits);
        let mut listing = slow_hosts::with_notice(&site, context, read).await??;
        listing.advice = context.hint_completer.complete_hints(&listing.advice);
        let code = if listing.needs_attention() {
            ExitKind::Failed.code()
        } else {
            0
        };

        match context.format {
            OutputFormat::Json => {
                if args.bad {
                    listing.certificates.retain(needs_attention);
                }
                let document = serde_json::to_value(&listing).map_err(CliFailure::internal)?;
                context.print_json(&document)?;
            }
            OutputFormat::Text => {
                context.print_report(&draw(&listing, args, &context.hint_completer))?;
            }
        }
        Ok(code)
    })
}

fn needs_attention(line: &CertificateLine) -> bool {
    line.state > CertificateState::Fine || !line.problems.is_empty()
}

fn draw(
    listing: &CertificateListing,
    args: &ListCertsArgs,
    completer: &HintCompleter,
) -> ReportText {
    let mut report = ReportText::default();
    let all = listing.certificates.iter();
    let mut shown: Vec<_> = all.filter(|l| args.all || needs_attention(l)).collect();
    let is_summary = !args.all && !args.bad;
    let mut hidden = 0;
    if is_summary && !listing.certificates.is_empty() {
        report.table(&node_table(listing));
        report.gap();
        hidden = shown.len().saturating_sub(MAX_URGENT);
        shown.truncate(MAX_URGENT);
    }

    if !shown.is_empty() {
        let mut table = certificate_table(&shown);
        if is_summary {
            table.remove_column("KEY");
            table.remove_column("SUBJECT");
        }
        report.table(&table);
    }
    if hidden > 0 {
        let hint = suggest_command(format!("and {hidden} more"), "kopsrun certs list --bad");
        report.line(LineTone::Plain, &completer.complete_hint(&hint));
    }

    report.gap();
    draw_problems(&mut report, listing);
    if !listing.certificates.is_empty() {
        report.gap();
        report.line(LineTone::Plain, &summarize(listing));
        if is_summary {
            let hint = suggest_command("list them all", "kopsrun certs list --all");
            report.line(LineTone::Plain, &completer.complete_hint(&hint));
        }
    }
    report
}

fn describe_state(line: &CertificateLine) -> (LineTone, &'static str) {
    match line.state {
        CertificateState::Expired => (LineTone::Bad, "EXPIRED"),
        CertificateState::Critical => (LineTone::Bad, "CRITICAL"),
        _ if !line.problems.is_empty() => (LineTone::Bad, "PROBLEM"),
        CertificateState::Warning => (LineTone::ATTENTION, "expiring"),
        CertificateState::Fine => (LineTone::Good, "ok"),
    }
}

/// Builds a table of the nodes with their worst state, ordered by their first expiry.
fn node_table(listing: &CertificateListing) -> TextTable {
    let mut nodes: IndexMap<&str, Vec<&CertificateLine>> = IndexMap::new();
    for line in &listing.certificates {
        nodes.entry(&line.node).or_default().push(line);
    }

    let mut table = TextTable::new(["NODE", "CERTIFICATES", "STATE", "FIRST EXPIRY", "DAYS"]);
    for (node, lines) in nodes {
        let first = lines[0];
        let mut states = lines.iter().map(|line| describe_state(line));
        let worst = states.find(|(tone, _)| *tone == LineTone::Bad);
        let (tone, state) = worst.unwrap_or_else(|| describe_state(first));
        table.row([
            node.to_owned(),
            lines.len().to_string(),
            state.to_owned(),
            first.found.certificate.not_after.strftime("%F").to_string(),
            first.days.to_string(),
        ]);
        table.set_tone("STATE", tone);
    }
    table
}

fn certificate_table(lines: &[&CertificateLine]) -> TextTable {
    let mut table = TextTable::new(["NODE", "DAYS", "STATE", "KEY", "SUBJECT", "LOCATION"]);
    for line in lines {
        let (tone, state) = describe_state(line);
        let (key_tone, key) = match line.found.key {
            KeyState::Match if line.found.place.starts_with("tls:") => (LineTone::Plain, "on disk"),
            KeyState::Match => (LineTone::Plain, "matches"),
            KeyState::Mismatch => (LineTone::Bad, "MISMATCH"),
            KeyState::Unread => (LineTone::ATTENTION, "not checked"),
            KeyState::None => (LineTone::Plain, ""),
        };
        table.row([
            line.node.clone(),
            line.days.to_string(),
            state.to_owned(),
            key.to_owned(),
            line.found.certificate.subject.clone(),
            line.found.place.clone(),
        ]);
        table.set_tone("STATE", tone);
        table.set_tone("KEY", key_tone);
    }
    table
}

fn draw_problems(report: &mut ReportText, listing: &CertificateListing) {
    let mut problems = Vec::new();
    for line in &listing.certificates {
        let describe = |problem| (&*line.node, format!("{}: {problem}", line.found.place));
        problems.extend(line.problems.iter().map(describe));
    }
    for cause in group_by_cause(problems.iter().map(|(node, text)| (*node, &**text))) {
        report.line(LineTone::Bad, &cause.to_string());
    }
    for cause in list_certs::describe_unread(&listing.unread) {
        report.line(LineTone::Bad, &cause);
    }
    for hint in &listing.advice {
        report.paragraph(
            vec![(LineTone::Dim, "hint: ".to_owned())],
            LineTone::Plain,
            hint,
        );
    }
}

fn summarize(listing: &CertificateListing) -> String {
    let mut states: IndexMap<&str, usize> = IndexMap::new();
    for line in &listing.certificates {
        *states.entry(describe_state(line).1).or_default() += 1;
    }
    let states = states
        .iter()
        .map(|(state, count)| format!("{count} {state}"));
    let total = count_of(listing.certificates.len(), "certificate");
    format!("{total}: {}", states.collect::<Vec<_>>().join(", "))
}
