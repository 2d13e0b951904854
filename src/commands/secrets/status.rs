//! `kopsrun secrets status`: counts the values in etcd by encryption key, and lists the keys of
//! each API server.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::output::color::LineTone;
use crate::output::report::ReportText;
use crate::output::table::TextTable;
use crate::reports::secrets_status::{SecretsStatus, read_status};
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun secrets status -i inventory.yml
  kopsrun secrets status -i inventory.yml --output json

This command reads etcd itself, and the file of each API server. The exit code
is 2 unless all Secrets have the key with which all API servers write.";

/// Show which keys encrypt the values in etcd
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct SecretsStatusArgs {
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &SecretsStatusArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let status = block_on(context, async { Ok(read_status(&site).await?) })?;
    match context.format {
        OutputFormat::Json => context.print_json(&serde_json::json!(status))?,
        OutputFormat::Text => context.print_report(&draw(&status))?,
    }
    Ok(if status.problems.is_empty() {
        0
    } else {
        ExitKind::Failed.code()
    })
}

fn draw(status: &SecretsStatus) -> ReportText {
    let mut report = ReportText::default();
    let mut values = TextTable::new(["RESOURCE", "KEY", "VALUES"]);
    for stored in &status.stored {
        values.row([
            stored.resource.clone(),
            stored.key.clone(),
            stored.values.to_string(),
        ]);
    }

    let mut servers = TextTable::new(["API SERVER", "WRITES", "ALSO READS"]);
    for server in &status.api_servers {
        servers.row([
            server.host.clone(),
            server.keys[0].clone(),
            server.keys[1..].join(", "),
        ]);
    }

    for table in [values, servers] {
        report.table(&table);
        report.gap();
    }

    for host in &status.hosts_without_api_server {
        report.line(LineTone::Warning, &format!("{host} has no API server"));
    }
    for problem in &status.problems {
        report.line(LineTone::Warning, problem);
    }
    if status.problems.is_empty() {
        report.line(
            LineTone::Good,
            "all Secrets are encrypted with the current key",
        );
    }
    report
}
