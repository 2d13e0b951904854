//! `kopsrun certs list`: what there is, how long it lasts, and whether keys fit.

use crate::backup::find_certificates::KeyState;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::language::inventory::UnknownNamePolicy;
use crate::operations::certs::list_certs::{
    self, CertificateLine, CertificateListing, CertificateState, ExpiryLimits,
};
use crate::output::table::TextTable;
use clap::Args;
use jiff::SignedDuration;

const EXAMPLES: &str = "\
Examples:
  kopsrun certs list -i inventory.yml
  kopsrun certs list -i inventory.yml --warning 60 --critical 14 --output json

Reads the certificate files of kubespray and kubeadm, and the certificates in
kubeconfigs. Also reads the certificates that etcd, the API server, the
kubelet, the controller manager and the scheduler serve on their ports.

The exit code is 2 if:
- a certificate has expired, or expires within --critical days
- a key does not match its certificate, or is world-readable
- a process still serves an old certificate
- a node can't be read";

/// List the certificates of all nodes by expiry date
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ListCertsArgs {
    /// Warn about certificates that expire within this many days
    #[arg(long, value_name = "DAYS", default_value_t = 30)]
    warning: i64,
    /// Exit with code 2 if a certificate expires within this many days
    #[arg(long, value_name = "DAYS", default_value_t = 7)]
    critical: i64,
    /// Also read this file or directory (can be repeated)
    #[arg(long = "path", value_name = "PATH")]
    paths: Vec<String>,
    /// Show only certificates with a warning or a problem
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
    let days = |days: i64| SignedDuration::from_hours(days.saturating_mul(24).min(24 * 36_500));
    let limits = ExpiryLimits {
        warning: days(args.warning),
        critical: days(args.critical),
    };
    block_on(context, async {
        let mut listing = list_certs::list(&site, &hosts, &args.paths, limits).await;
        let code = if listing.needs_attention() {
            ExitKind::Failed.code()
        } else {
            0
        };
        if args.bad {
            let marked = |line: &CertificateLine| {
                line.state > CertificateState::Fine || !line.problems.is_empty()
            };
            listing.certificates.retain(marked);
        }
        match context.format {
            OutputFormat::Json => {
                let document = serde_json::to_value(&listing)
                    .map_err(|e| CliFailure::new(ExitKind::Broken, e.to_string()))?;
                context.print_json(&document)?;
            }
            OutputFormat::Text => context.print(&text(&listing))?,
        }
        Ok(code)
    })
}

fn text(listing: &CertificateListing) -> String {
    let mut table = TextTable::new(["NODE", "DAYS", "STATE", "KEY", "SUBJECT", "LOCATION"]);
    for line in &listing.certificates {
        let state = match line.state {
            CertificateState::Fine => "",
            CertificateState::Warning => "expires soon",
            CertificateState::Critical => "CRITICAL",
            CertificateState::Expired => "EXPIRED",
        };
        let key = match line.found.key {
            KeyState::Match if line.found.place.starts_with("tls:") => "on disk",
            KeyState::Match => "matches",
            KeyState::Mismatch => "MISMATCH",
            KeyState::Unread => "not checked",
            KeyState::None => "",
        };
        table.row([
            line.node.clone(),
            line.days.to_string(),
            state.to_owned(),
            key.to_owned(),
            line.found.certificate.subject.clone(),
            line.found.place.clone(),
        ]);
    }
    let mut text = table.text();
    for line in &listing.certificates {
        for problem in &line.problems {
            text.push_str(&format!("{}: {}: {problem}\n", line.node, line.found.place));
        }
    }
    for (node, why) in &listing.unread {
        text.push_str(&format!("{node} can't be read: {why}\n"));
    }
    text
}
