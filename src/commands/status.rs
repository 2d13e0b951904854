//! `kopsrun status`: the whole cluster on one screen.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::slow_hosts;
use crate::cli::values::parse_interval;
use crate::cluster::common_cause::shorten_list;
use crate::cluster::kube::NodeTaint;
use crate::facts::etcd::status::EtcdStatus;
use crate::journal;
use crate::output::color::LineTone;
use crate::output::report::{ReportText, TextSpan};
use crate::output::table::TextTable;
use crate::reports::cluster_status::{
    self, BackupOverview, ClusterOverview, ExpiringCertificate, KubernetesOverview, NodeLine,
};
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::hint::{HintCompleter, OperatorHint, list_texts, suggest_command};
use crate::step_engine::wording::{count_of, format_duration};
use clap::Args;
use jiff::{SignedDuration, Timestamp};
use std::io::{self, Write};
use std::time::Duration;

/// Moves the cursor to the top left corner, and erases all below it.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";
/// The number of nodes that are shown without `--all`. With ten problems and ten hints, the
/// overview then fits into 60 lines.
const MAX_NODES: usize = 20;

/// Show an overview of the cluster
///
/// Shows nodes, etcd, certificates, backups and running operations. The exit code is 2 if there is a problem.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun status -i inventory.yml\n  kopsrun status -i inventory.yml --output json\n  kopsrun status -i inventory.yml --watch"
)]
pub(crate) struct ClusterStatusArgs {
    /// Refresh the overview on the terminal until Ctrl-C
    ///
    /// The pause between two checks is 5 seconds, or TIME.
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "5s", value_parser = parse_interval)]
    watch: Option<Duration>,
    /// Show every node and problem
    ///
    /// Otherwise at most 20 nodes are shown: the control plane, then those with a problem.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &ClusterStatusArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    if args.watch.is_some() && (!context.terminal || context.format == OutputFormat::Json) {
        let why = "--watch needs a terminal and text output";
        return Err(CliFailure::new(ExitKind::Usage, why).hint(suggest_command(
            "to print the status once",
            "kopsrun status",
        )));
    }

    let site = args.operation.site(context)?;
    block_on(context, async {
        if let Some(pause) = args.watch {
            let watching = watch(&site, pause, args.all, context);
            let ended = context.cancel.run_until_cancelled(watching).await;
            return ended.unwrap_or(Ok(0));
        }

        let (overview, routes) = read_overview(&site, context).await?;
        match context.format {
            OutputFormat::Json => {
                let mut document = serde_json::to_value(&overview).map_err(CliFailure::internal)?;
                document["api_routes"] = routes.into();
                context.print_json(&document)?;
            }
            OutputFormat::Text => {
                let mut report = ReportText::default();
                draw(
                    &mut report,
                    &overview,
                    &routes,
                    args.all,
                    Timestamp::now(),
                    &site,
                );
                context.print_report(&report)?;
            }
        }

        let is_healthy = overview.findings.is_empty();
        Ok(if is_healthy {
            0
        } else {
            ExitKind::Failed.code()
        })
    })
}

/// Reads the state of the cluster, and a summary of the routes to its API servers.
async fn read_overview(
    site: &ClusterSite,
    context: &CommandContext,
) -> Result<(ClusterOverview, Vec<String>), CliFailure> {
    let read = cluster_status::read_cluster(site);
    let (mut overview, routes) = slow_hosts::with_notice(site, context, read).await?;
    for finding in &mut overview.findings {
        finding.advice = site.hint_completer.complete_hints(&finding.advice);
    }
    Ok((overview, routes))
}

/// Redraws the overview after each pause, and returns only with an error. The old overview stays on
/// the screen until the new one is complete.
async fn watch(
    site: &ClusterSite,
    pause: Duration,
    all: bool,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    loop {
        let (overview, routes) = read_overview(site, context).await?;
        let mut report = ReportText::default();
        let now = Timestamp::now();
        draw(&mut report, &overview, &routes, all, now, site);
        let time = format!("{} UTC (press Ctrl-C to stop)", now.strftime("%T"));
        report.field("updated", LineTone::Dim, &time);

        // `print` would escape the control sequence. If the terminal is closed, `print_report`
        // returns the error.
        let _closed = write!(io::stdout(), "{CLEAR_SCREEN}");
        context.print_report(&report)?;
        tokio::time::sleep(pause).await;
    }
}

fn draw(
    report: &mut ReportText,
    overview: &ClusterOverview,
    routes: &[String],
    all: bool,
    now: Timestamp,
    site: &ClusterSite,
) {
    let completer = &site.hint_completer;
    match &overview.kubernetes {
        Some(kubernetes) => draw_nodes(report, kubernetes, all),
        None => report.field("Kubernetes", LineTone::Dim, "unknown"),
    }

    let (tone, text) = overview
        .etcd
        .as_ref()
        .map_or_else(|| (LineTone::Dim, "unknown".to_owned()), describe_etcd);
    report.field("etcd", tone, &text);

    if let Some(first) = &overview.certificate {
        let (tone, text) = describe_expiry(first, overview.certificates_soon);
        report.field("certificates", tone, &text);
    }
    if overview.workers_not_read > 0 {
        let workers = count_of(overview.workers_not_read, "worker");
        let purpose = format!("those of {workers} were not read; to see them");
        let hint = suggest_command(purpose, "kopsrun certs list");
        report.field(
            "certificates",
            LineTone::Dim,
            &completer.complete_hint(&hint),
        );
    }

    let (tone, backup) = if overview.is_unidentified {
        (
            LineTone::Dim,
            suggest_command(
                "unknown without etcd; to see the sets of all clusters",
                "kopsrun backup list",
            ),
        )
    } else if overview.backup.is_none() && !overview.unread_stores.is_empty() {
        let list = suggest_command("UNKNOWN; see the details", "kopsrun backup list");
        (LineTone::Bad, list)
    } else {
        describe_backup(overview.backup.as_ref(), now)
    };
    report.field("backup", tone, &completer.complete_hint(&backup));
    for why in &overview.unread_stores {
        report.field("stores", LineTone::ATTENTION, why);
    }

    for job in &overview.jobs {
        let tone = job
            .last_error
            .as_ref()
            .map_or(LineTone::Plain, |_| LineTone::Bad);
        report.field("schedule", tone, &job.describe());
    }

    for route in routes {
        report.field("route", LineTone::Plain, route);
    }

    let etcd = overview.etcd.as_ref();
    if let Some(holder) = etcd.and_then(|etcd| etcd.lock.as_ref()) {
        report.field("locked", LineTone::ATTENTION, &format!("by {holder}"));
        if journal::is_dead(&site.runs, &holder.run) {
            let text = "that process has ended; the next run on this controller takes the lock";
            report.field("", LineTone::Dim, text);
        }
    } else if etcd.is_some_and(|etcd| etcd.is_lock_unknown) {
        let text = "unknown: the cluster lock can't be read";
        report.field("locked", LineTone::ATTENTION, text);
    }
    draw_runs(report, overview, completer);

    let problems = cluster_status::list_problems(&overview.findings);
    let advice = list_texts(&cluster_status::list_advice(&overview.findings));
    for (name, tone, lines) in [
        ("PROBLEM", LineTone::Bad, problems),
        ("hint", LineTone::Plain, advice),
    ] {
        let lines = if all {
            lines
        } else {
            shorten_list(lines).collect()
        };
        for line in lines {
            report.field(name, tone, &line);
        }
    }
}

fn draw_runs(report: &mut ReportText, overview: &ClusterOverview, completer: &HintCompleter) {
    let own = overview.runs.iter().map(|run| (run, false));
    for (run, is_remote) in own.chain(overview.remote_runs.iter().map(|run| (run, true))) {
        let text = format!("kopsrun {} by {}, run {}", run.command, run.by, run.id);
        if !run.waits {
            report.field("running", LineTone::Plain, &text);
            continue;
        }

        if is_remote {
            report.field("unfinished", LineTone::ATTENTION, &text);
            report.field("", LineTone::Dim, "to finish it, run the same command");
        } else {
            let line = format!("kopsrun {}", run.command);
            let resume =
                completer.complete_hint(&suggest_command(line, "kopsrun resume").value(&run.id));
            report.field("unfinished", LineTone::ATTENTION, &resume);
        }
        let dismiss = suggest_command("or dismiss it", "kopsrun runs dismiss").value(&run.id);
        report.field("", LineTone::Dim, &completer.complete_hint(&dismiss));
    }
}

fn draw_nodes(report: &mut ReportText, kubernetes: &KubernetesOverview, all: bool) {
    let mut nodes: Vec<_> = kubernetes.nodes.iter().collect();
    if all || nodes.len() <= MAX_NODES {
        draw_table(report, &nodes);
        report.gap();
        draw_counts(report, kubernetes);
        return;
    }

    // Control-plane nodes come first, or a few failed worker nodes would push them off the list.
    let is_server = |node: &NodeLine| {
        let mut roles = node.roles.iter().map(String::as_str);
        roles.any(|role| ["control-plane", "master", "etcd"].contains(&role))
    };
    nodes.sort_by_key(|node| {
        (
            !is_server(node),
            node.ready == "True",
            node.cordoned.is_none(),
        )
    });

    draw_counts(report, kubernetes);
    report.gap();
    draw_table(report, &nodes[..MAX_NODES]);
    let more = nodes.len() - MAX_NODES;
    report.line(
        LineTone::Dim,
        &format!("and {more} more; to show every node: --all"),
    );
    report.gap();
}

fn draw_table(report: &mut ReportText, nodes: &[&NodeLine]) {
    let mut table = TextTable::new(["NODE", "STATE", "ROLES", "VERSION", "ADDRESS", "TAINTS"]);
    for node in nodes {
        // The taints that Kubernetes sets only repeat the state. The taints of roles are shortened
        // like the roles.
        let is_custom = |taint: &&NodeTaint| !taint.key.starts_with("node.kubernetes.io/");
        let shorten = |taint: &NodeTaint| taint.to_string().replace("node-role.kubernetes.io/", "");
        let taints = node.taints.iter().filter(is_custom).map(shorten);
        let (tone, state) = describe_node(node);
        table.row([
            node.name.clone(),
            state,
            match node.roles.as_slice() {
                [] => "worker".to_owned(),
                roles => roles.join(","),
            },
            node.version.clone(),
            node.address.clone(),
            taints.collect::<Vec<_>>().join(" "),
        ]);
        table.set_tone("STATE", tone);
    }
    report.table(&table);
}

fn draw_counts(report: &mut ReportText, kubernetes: &KubernetesOverview) {
    let through = kubernetes.through.as_ref();
    let all = kubernetes.nodes.len();
    let ready = kubernetes.nodes.iter().filter(|n| n.ready == "True");
    let ready = ready.count();
    let text = format!(
        "{}{}, {ready} of {} ready",
        kubernetes.version,
        through.map_or_else(String::new, |host| format!(" through {host}")),
        count_of(all, "node")
    );
    let tone = if ready == all {
        LineTone::Plain
    } else {
        LineTone::Bad
    };
    report.field("Kubernetes", tone, &text);
}

fn describe_node(node: &NodeLine) -> TextSpan {
    let (tone, ready) = match node.ready.as_str() {
        "True" if node.cordoned.is_some() => (LineTone::ATTENTION, "Ready"),
        "True" => (LineTone::Good, "Ready"),
        "False" => (LineTone::Bad, "NotReady"),
        _ => (LineTone::Bad, "NotReady (no heartbeat)"),
    };
    match &node.cordoned {
        None => (tone, ready.to_owned()),
        Some(cordon) => (tone, format!("{ready}, cordoned by {}", cordon.by)),
    }
}

fn describe_etcd(etcd: &EtcdStatus) -> TextSpan {
    let voters = etcd.view.voters();
    let leader = etcd.view.leader.and_then(|id| etcd.view.by_id(id));
    let version = leader.and_then(|leader| leader.status.as_ref());
    let led = leader.map_or_else(
        || "NO LEADER".to_owned(),
        |leader| format!("leader {}", leader.member.label()),
    );

    let text = format!(
        "{}{} of {} healthy, failure tolerance {}, {led}",
        version.map_or_else(String::new, |status| format!("{} ", status.version)),
        voters.healthy,
        count_of(voters.total, "voter"),
        voters.tolerance().max(0),
    );
    match (leader, voters.dead()) {
        (Some(_), 0) => (LineTone::Plain, text),
        _ => (LineTone::Bad, text),
    }
}

/// Describes the certificate that expires first. `soon` counts those that expire within 30 days.
fn describe_expiry(first: &ExpiringCertificate, soon: usize) -> TextSpan {
    let ExpiringCertificate { days, place, node } = first;
    let (tone, when) = match (*days, soon) {
        (..0, _) => (LineTone::Bad, "has EXPIRED".to_owned()),
        (_, 0) => (
            LineTone::Plain,
            format!("expires in {}", count_of(days, "day")),
        ),
        _ => (
            LineTone::ATTENTION,
            format!("expires in {}", count_of(days, "day")),
        ),
    };

    let soon = match soon {
        0 => String::new(),
        1 => "1 EXPIRES WITHIN 30 DAYS; ".to_owned(),
        count => format!("{count} EXPIRE WITHIN 30 DAYS; "),
    };
    (tone, format!("{soon}the first {when}: {place} on {node}"))
}

fn describe_backup(backup: Option<&BackupOverview>, now: Timestamp) -> (LineTone, OperatorHint) {
    let Some(backup) = backup else {
        let purpose = "NONE on this controller or in a store; create one";
        return (
            LineTone::Bad,
            suggest_command(purpose, "kopsrun backup create"),
        );
    };

    let old = if backup.is_old(now) { ", OLD" } else { "" };
    let verified = match (&backup.verified, backup.verified_taken) {
        (Some(set), _) if *set == backup.newest => ", VERIFIED".to_owned(),
        (Some(_), Some(taken)) => format!(", the last VERIFIED one {} ago", ago(taken, now)),
        _ => ", none VERIFIED".to_owned(),
    };
    let tone = if backup.is_old(now) || backup.verified.is_none() {
        LineTone::ATTENTION
    } else {
        LineTone::Good
    };

    let set = &backup.newest;
    let age = ago(backup.taken, now);
    let depth = match (backup.etcd_only, backup.lacks_control_plane) {
        (true, true) => " (etcd only), no control plane",
        (true, false) => " (etcd only)",
        (false, true) => ", no control plane",
        (false, false) => "",
    };
    let recovery = backup.recovery.map_or_else(String::new, |time| {
        let took = format_duration(time.seconds);
        let age = ago(time.at, now);
        format!(", recovery time {took} (full drill {age} ago)")
    });
    let text = format!("{set} taken {age} ago{old}{verified}{depth}{recovery}");
    if backup.verified.is_none() {
        let purpose = format!("{text}; verify it");
        return (tone, suggest_command(purpose, "kopsrun backup drill"));
    }
    (tone, text.into())
}

fn ago(then: Timestamp, now: Timestamp) -> String {
    let passed: SignedDuration = now.duration_since(then);
    match (passed.as_hours(), passed.as_mins()) {
        (hours @ 48.., _) => count_of(hours / 24, "day"),
        (hours @ 2.., _) => count_of(hours, "hour"),
        (_, minutes) => count_of(minutes, "minute"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::color::AnsiPainter;

    #[test]
    fn a_big_cluster_shows_its_counts_its_servers_and_what_is_wrong() {
        let node = |number: usize| NodeLine {
            zone: String::new(),
            name: format!("n{number}"),
            ready: if number == 4000 { "False" } else { "True" }.to_owned(),
            roles: if number == 4999 {
                vec!["etcd".to_owned()]
            } else {
                Vec::new()
            },
            version: "v1.34.3".to_owned(),
            address: String::new(),
            cordoned: None,
            taints: Vec::new(),
        };
        let kubernetes = KubernetesOverview {
            version: "v1.34.3".to_owned(),
            through: None,
            nodes: (0..5000).map(node).collect(),
            stalled: Vec::new(),
            leases_unread: None,
        };

        let paint = |all| {
            let mut report = ReportText::default();
            draw_nodes(&mut report, &kubernetes, all);
            report.paint(AnsiPainter { on: false })
        };

        let text = paint(false);
        let lines: Vec<_> = text.lines().collect();
        assert!(lines[0].contains("4999 of 5000 nodes ready"), "{text}");
        assert!(
            lines[3].starts_with("n4999 ") && lines[4].starts_with("n4000 "),
            "{text}"
        );
        assert!(text.contains("and 4980 more") && lines.len() < 30, "{text}");
        assert!(paint(true).lines().count() > 5000);
    }
}
