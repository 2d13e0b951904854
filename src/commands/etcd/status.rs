//! `kopsrun etcd status`: members, leader, health, what can be lost.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::slow_hosts;
use crate::cluster::common_cause::describe_causes;
use crate::cluster::{ClusterView, MemberHealth, ObservedMember};
use crate::operations::engine::cluster_site::ClusterSite;
use crate::operations::etcd::status::{self, EtcdStatus};
use crate::operations::wording::count_of;
use crate::output::color::LineTone;
use crate::output::report::ReportText;
use crate::output::table::TextTable;
use clap::Args;

/// Show members, leader, health and failure tolerance
///
/// Health is tested with a linearizable read on each member. The exit code is 2 if a member is unhealthy or an
/// alarm is active. With -v, the peer URLs are shown too.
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
        let status = read_status(&site, context).await?;
        match context.format {
            OutputFormat::Json => {
                let document = serde_json::to_value(&status).map_err(CliFailure::internal)?;
                context.print_json(&document)?;
            }
            OutputFormat::Text => context.print_report(&draw(&status, context.verbosity > 0))?,
        }
        let well = status.view.members.iter().all(ObservedMember::healthy)
            && status.view.alarms.is_empty()
            && status.split.is_none();
        Ok(if well { 0 } else { ExitKind::Failed.code() })
    })
}

pub(super) async fn read_status(
    site: &ClusterSite,
    context: &CommandContext,
) -> Result<EtcdStatus, CliFailure> {
    let status = slow_hosts::with_notice(site, context, status::etcd(site)).await;
    status.map_err(|error| CliFailure {
        kind: ExitKind::Input,
        ..CliFailure::from(error)
    })
}

fn member_table(view: &ClusterView) -> TextTable {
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
        let (tone, state) = state(seen);
        table.row([
            seen.member.label().to_owned(),
            format!("{:x}", seen.member.id),
            state.to_owned(),
            role(seen, view.leader).to_owned(),
            version,
            revision,
            size,
            seen.member.peer_urls.join(","),
        ]);
        table.set_tone("STATE", tone);
    }
    table
}

fn draw(status: &EtcdStatus, with_addresses: bool) -> ReportText {
    let view = &status.view;
    let mut table = member_table(view);
    if !with_addresses {
        table.remove_column("ADDRESS");
    }
    let mut report = ReportText::default();
    report.table(&table);
    let unhealthy = view.members.iter().filter_map(|seen| match &seen.health {
        MemberHealth::Sick { reason } => Some((seen.member.label().to_owned(), reason)),
        _ => None,
    });
    for cause in describe_causes(&unhealthy.collect::<Vec<_>>()) {
        report.line(LineTone::Plain, &cause);
    }
    for cause in describe_causes(&status.closed) {
        report.line(
            LineTone::Plain,
            &format!("no access to etcd through {cause}"),
        );
    }
    report.gap();
    let voters = view.voters();
    let (quorum, spare) = (voters.quorum(), voters.tolerance());
    let healthy = format!(
        "{} of {} healthy",
        voters.healthy,
        count_of(voters.total, "voter")
    );
    if let Some(split) = &status.split {
        report.line(LineTone::Bad, split);
        report.line(LineTone::Plain, status::SPLIT_ADVICE);
    } else if voters.has_quorum() {
        let tone = match voters.dead() {
            0 => LineTone::Good,
            _ => LineTone::ATTENTION,
        };
        report.line(
            tone,
            &format!("{healthy}, quorum {quorum}, failure tolerance {spare}"),
        );
    } else {
        let lost = format!("QUORUM IS LOST: {healthy}, {quorum} needed, no writes are possible");
        report.line(LineTone::Bad, &lost);
        report.line(
            LineTone::Plain,
            "recover with the least data loss: kopsrun recover",
        );
    }
    for alarm in &view.alarms {
        report.line(LineTone::Bad, &format!("ALARM: {alarm}"));
    }
    if let Some(holder) = &status.lock {
        report.line(
            LineTone::ATTENTION,
            &format!("cluster lock held by {holder}"),
        );
    }
    report
}

fn state(seen: &ObservedMember) -> (LineTone, &'static str) {
    match (&seen.health, &seen.status) {
        (MemberHealth::Healthy { .. }, _) => (LineTone::Good, "healthy"),
        (MemberHealth::Learning, _) => (LineTone::ATTENTION, "learning"),
        (MemberHealth::Unstarted, _) => (LineTone::ATTENTION, "not started"),
        // It runs, and lacks the others or doesn't keep up.
        (MemberHealth::Sick { .. }, Some(_)) => (LineTone::Bad, "NOT SERVING"),
        (MemberHealth::Sick { .. }, None) => (LineTone::Bad, "DEAD"),
    }
}

fn role(seen: &ObservedMember, leader: Option<u64>) -> &'static str {
    match seen {
        seen if seen.member.learner => "learner",
        seen if leader == Some(seen.member.id) => "leader",
        _ => "voter",
    }
}
