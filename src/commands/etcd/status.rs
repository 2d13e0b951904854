//! `kopsrun etcd status`: shows the members, the leader, their health and the failure tolerance.

use super::tolerance;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::slow_hosts;
use crate::cluster::common_cause::describe_causes;
use crate::cluster::{ClusterView, MemberHealth, ObservedMember};
use crate::facts::etcd::status::{self, EtcdStatus};
use crate::output::color::LineTone;
use crate::output::report::ReportText;
use crate::output::table::TextTable;
use crate::reports::etcd_status::read_etcd_status;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::{HintCompleter, suggest_command};
use crate::step_engine::wording::count_of;
use crate::steps::members;
use clap::Args;
use serde::Serialize;
use serde_json::json;

/// Show members, leader, health, alarms and failure tolerance
///
/// Health is tested with a linearizable read on each member. The exit code is 2 if a member is unhealthy or an
/// alarm is active. With -v, the peer URLs and client URLs are shown too.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun etcd status -i inventory.yml\n  kopsrun etcd status -i inventory.yml --hashes --failures 2\n  kopsrun etcd status -i inventory.yml --output json"
)]
pub(super) struct StatusArgs {
    /// Also compare the data hashes of all members
    ///
    /// Each member reads its whole database for this. The exit code is 2 if the hashes differ or can't be compared.
    #[arg(long)]
    hashes: bool,
    /// Also show which failures of up to N members cost the quorum
    ///
    /// The failure tolerance after each step of a member replacement is shown too.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=4))]
    failures: Option<u8>,
    #[command(flatten)]
    operation: OperationArgs,
}

/// The result of `--hashes`.
#[derive(Serialize)]
#[serde(untagged)]
enum HashComparison {
    Compared {
        revision: i64,
        same: bool,
        members: Vec<String>,
    },
    Failed {
        error: String,
    },
}

pub(super) fn run(args: &StatusArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    block_on(context, async {
        let status = read_status(&site, context).await?;
        let hashes = if args.hashes {
            Some(compare_hashes(&site).await)
        } else {
            None
        };

        match context.format {
            OutputFormat::Json => {
                context.print_json(&to_json(&status, args.failures, hashes.as_ref())?)?;
            }
            OutputFormat::Text => {
                let mut report = draw(&status, context.verbosity > 0, &context.hint_completer);
                if let Some(failures) = args.failures {
                    tolerance::draw(&mut report, &status.view, failures);
                }
                if let Some(hashes) = &hashes {
                    draw_hashes(&mut report, hashes);
                }
                context.print_report(&report)?;
            }
        }

        let is_healthy = status.view.members.iter().all(ObservedMember::healthy)
            && status.view.alarms.is_empty()
            && status.split.is_none()
            && matches!(
                hashes,
                None | Some(HashComparison::Compared { same: true, .. })
            );
        Ok(if is_healthy {
            0
        } else {
            ExitKind::Failed.code()
        })
    })
}

/// Compares the members' data hashes. A failure is part of the result, so that the rest of the
/// status is still shown.
async fn compare_hashes(site: &ClusterSite) -> HashComparison {
    match members::compare_hashes(site).await {
        Ok((revision, same, members)) => HashComparison::Compared {
            revision,
            same,
            members,
        },
        Err(why) => HashComparison::Failed { error: why.message },
    }
}

fn to_json(
    status: &EtcdStatus,
    failures: Option<u8>,
    hashes: Option<&HashComparison>,
) -> Result<serde_json::Value, CliFailure> {
    let mut document = serde_json::to_value(status).map_err(CliFailure::internal)?;
    let voters = status.view.voters();
    document["voters"] = json!({
        "total": voters.total, "healthy": voters.healthy, "quorum": voters.quorum(), "tolerance": voters.tolerance(),
    });
    if let Some(failures) = failures {
        document["fatal_failures"] = tolerance::list_fatal_failures(&status.view, failures).into();
    }
    if let Some(hashes) = hashes {
        document["hashes"] = json!(hashes);
    }
    Ok(document)
}

fn draw_hashes(report: &mut ReportText, hashes: &HashComparison) {
    report.gap();
    match hashes {
        HashComparison::Failed { error } => report.line(LineTone::Bad, error),
        HashComparison::Compared {
            revision,
            same,
            members,
        } => {
            for member in members {
                report.line(LineTone::Plain, member);
            }
            let (tone, verdict) = if *same {
                (LineTone::Good, "the same data")
            } else {
                (LineTone::Bad, "DIFFERENT DATA")
            };
            report.line(tone, &format!("{verdict} at revision {revision}"));
        }
    }
}

async fn read_status(
    site: &ClusterSite,
    context: &CommandContext,
) -> Result<EtcdStatus, CliFailure> {
    let status = slow_hosts::with_notice(site, context, read_etcd_status(site)).await?;
    status.map_err(|error| CliFailure {
        kind: ExitKind::Input,
        ..CliFailure::from(error)
    })
}

fn member_table(view: &ClusterView) -> TextTable {
    let mut table = TextTable::new([
        "MEMBER",
        "ID",
        "STATE",
        "ROLE",
        "VERSION",
        "REVISION",
        "DB SIZE",
        "PEER URLS",
        "CLIENT URLS",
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
            seen.member.client_urls.join(","),
        ]);
        table.set_tone("STATE", tone);
    }
    table
}

fn draw(status: &EtcdStatus, with_addresses: bool, completer: &HintCompleter) -> ReportText {
    let view = &status.view;
    let mut table = member_table(view);
    if !with_addresses {
        table.remove_column("PEER URLS");
        table.remove_column("CLIENT URLS");
    }
    let mut report = ReportText::default();
    report.table(&table);
    if view.stale {
        let text = "this member list is not confirmed by a quorum and may be out of date";
        report.line(LineTone::ATTENTION, text);
    }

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
    let quorum = voters.quorum();
    let spare = voters.tolerance();
    let healthy = format!(
        "{} of {} healthy",
        voters.healthy,
        count_of(voters.total, "voter")
    );
    if let Some(split) = &status.split {
        report.line(LineTone::Bad, split);
        let hint = completer.complete_hint(&status::advise_on_split());
        report.line(LineTone::Plain, &hint);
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
        let hint = suggest_command("recover with the least data loss", "kopsrun recover");
        report.line(LineTone::Plain, &completer.complete_hint(&hint));
    }

    for alarm in &view.alarms {
        report.line(LineTone::Bad, &format!("ALARM: {alarm}"));
    }
    if let Some(holder) = &status.lock {
        report.line(
            LineTone::ATTENTION,
            &format!("cluster lock held by {holder}"),
        );
    } else if status.is_lock_unknown {
        let text = "the cluster lock can't be read: another run may hold it";
        report.line(LineTone::ATTENTION, text);
    }
    report
}

fn state(seen: &ObservedMember) -> (LineTone, &'static str) {
    match (&seen.health, &seen.status) {
        (MemberHealth::Healthy { .. }, _) => (LineTone::Good, "healthy"),
        (MemberHealth::Learning, _) => (LineTone::ATTENTION, "learning"),
        (MemberHealth::Unstarted, _) => (LineTone::ATTENTION, "not started"),
        // The member runs, but can't reach the other members or lags behind them.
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
