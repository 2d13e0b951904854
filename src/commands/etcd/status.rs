//! `kopsrun etcd status`: members, leader, health, what can be lost.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cluster::{MemberHealth, ObservedMember};
use crate::operations::etcd::status::{self, EtcdStatus};
use crate::output::table::TextTable;
use clap::Args;

/// Show members, leader, health and failure tolerance
///
/// Health is tested with a linearizable read on each member. The exit code is 2 if a member is unhealthy or an
/// alarm is active.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun etcd status -i inventory.yml\n  kopsrun etcd status -i inventory.yml --output json"
)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &StatusArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    block_on(context, async {
        let status = status::etcd(&site).await.map_err(|error| CliFailure {
            kind: ExitKind::Input,
            ..CliFailure::from(error)
        })?;
        match context.format {
            OutputFormat::Json => {
                let document = serde_json::to_value(&status)
                    .map_err(|e| CliFailure::new(ExitKind::Broken, e.to_string()))?;
                context.print_json(&document)?;
            }
            OutputFormat::Text => context.print(&text(&status))?,
        }
        let well = status.view.members.iter().all(ObservedMember::healthy)
            && status.view.alarms.is_empty();
        Ok(if well { 0 } else { ExitKind::Failed.code() })
    })
}

fn text(status: &EtcdStatus) -> String {
    let view = &status.view;
    let mut table = TextTable::new([
        "MEMBER", "ID", "STATE", "ROLE", "VERSION", "REVISION", "DB SIZE", "ADDRESS",
    ]);
    for seen in &view.members {
        let (version, revision, size) =
            seen.status
                .as_ref()
                .map_or_else(Default::default, |status| {
                    let mib = status.db_size as f64 / 1_048_576.0;
                    (
                        status.version.clone(),
                        status.revision.to_string(),
                        format!("{mib:.1} MiB"),
                    )
                });
        table.row([
            seen.member.label().to_owned(),
            format!("{:016x}", seen.member.id),
            state(seen).to_owned(),
            role(seen, view.leader).to_owned(),
            version,
            revision,
            size,
            seen.member.peer_urls.join(","),
        ]);
    }
    let voters = view.voters();
    let mut text = table.text();
    for seen in &view.members {
        if let MemberHealth::Sick { reason } = &seen.health {
            text.push_str(&format!("{}: {reason}\n", seen.member.label()));
        }
    }
    let spare = voters.tolerance();
    text.push_str(&match spare {
        spare if spare < 0 => format!(
            "\nQUORUM IS LOST: {} of {} voters healthy, {} are needed, no writes are possible\nrecover with the least data loss: kopsrun recover\n",
            voters.healthy,
            voters.total,
            voters.quorum()
        ),
        spare => format!(
            "\n{} of {} voters healthy, quorum {}, failure tolerance {spare}\n",
            voters.healthy,
            voters.total,
            voters.quorum()
        ),
    });
    for alarm in &view.alarms {
        text.push_str(&format!("ALARM: {alarm}\n"));
    }
    for (host, why) in &status.closed {
        text.push_str(&format!("etcd can't be reached through {host}: {why}\n"));
    }
    if let Some(holder) = &status.lock {
        text.push_str(&format!("cluster lock held by {holder}\n"));
    }
    text
}

fn state(seen: &ObservedMember) -> &'static str {
    match (&seen.health, &seen.status) {
        (MemberHealth::Healthy { .. }, _) => "healthy",
        (MemberHealth::Learning, _) => "learning",
        (MemberHealth::Unstarted, _) => "not started",
        // It runs, and lacks the others or doesn't keep up.
        (MemberHealth::Sick { .. }, Some(_)) => "NOT SERVING",
        (MemberHealth::Sick { .. }, None) => "DEAD",
    }
}

fn role(seen: &ObservedMember, leader: Option<u64>) -> &'static str {
    match seen {
        seen if seen.member.learner => "learner",
        seen if leader == Some(seen.member.id) => "leader",
        _ => "voter",
    }
}
