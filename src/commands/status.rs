//! `kopsrun status`: the whole cluster on one screen.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cluster::kube::NodeTaint;
use crate::operations::checks::cluster_status::{
    self, BackupOverview, ClusterOverview, ExpiringCertificate, KubernetesOverview, NodeLine,
};
use crate::operations::etcd::status::EtcdStatus as Etcd;
use crate::operations::node::api_route;
use crate::output::table::TextTable;
use clap::Args;
use jiff::{SignedDuration, Timestamp};

/// Show an overview of the cluster
///
/// Shows nodes, etcd, certificates, backups and running operations. The exit code is 2 if there is a problem.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun status -i inventory.yml\n  kopsrun status -i inventory.yml --output json"
)]
pub(crate) struct ClusterStatusArgs {
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &ClusterStatusArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    block_on(context, async {
        let (overview, routes) = tokio::join!(
            cluster_status::read_cluster(&site),
            api_route::summary(&site)
        );
        match context.format {
            OutputFormat::Json => {
                let mut document = serde_json::to_value(&overview)
                    .map_err(|e| CliFailure::new(ExitKind::Broken, e.to_string()))?;
                document["api_routes"] = routes.into();
                context.print_json(&document)?;
            }
            OutputFormat::Text => {
                let routes: String = routes
                    .iter()
                    .map(|line| format!("route         {line}\n"))
                    .collect();
                context.print(&(text(&overview, Timestamp::now()) + &routes))?;
            }
        }
        let well = overview.problems.is_empty();
        Ok(if well { 0 } else { ExitKind::Failed.code() })
    })
}

pub(super) fn text(overview: &ClusterOverview, now: Timestamp) -> String {
    let mut text = overview.kubernetes.as_ref().map_or_else(String::new, nodes);
    let mut line = |name: &str, what: String| text.push_str(&format!("{name:<14}{what}\n"));
    if let Some(etcd) = &overview.etcd {
        line("etcd", members(etcd));
    }
    if let Some(first) = &overview.certificate {
        let soon = match overview.certificates_soon {
            0 => String::new(),
            count => format!("{count} EXPIRE WITHIN 30 DAYS; "),
        };
        let ExpiringCertificate { days, place, node } = first;
        line(
            "certificates",
            format!("{soon}the first expires in {days} days: {place} on {node}"),
        );
    }
    line("backup", backup(overview.backup.as_ref(), now));
    let lock = overview.etcd.as_ref().and_then(|etcd| etcd.lock.as_ref());
    if let Some(holder) = lock {
        line("locked", format!("by {holder}"));
    }
    for run in &overview.runs {
        match run.waits {
            true => line(
                "unfinished",
                format!("kopsrun {}: kopsrun resume {}", run.command, run.id),
            ),
            false => line(
                "running",
                format!("kopsrun {} by {}, run {}", run.command, run.by, run.id),
            ),
        }
    }
    for problem in &overview.problems {
        line("PROBLEM", problem.clone());
    }
    text
}

fn nodes(kubernetes: &KubernetesOverview) -> String {
    let mut table = TextTable::new(["NODE", "STATE", "ROLES", "VERSION", "ADDRESS", "TAINTS"]);
    for node in &kubernetes.nodes {
        // Kubernetes' own say again what the state says.
        let own = |taint: &&NodeTaint| !taint.key.starts_with("node.kubernetes.io/");
        let taints = node.taints.iter().filter(own).map(ToString::to_string);
        table.row([
            node.name.clone(),
            state(node),
            match node.roles.as_slice() {
                [] => "worker".to_owned(),
                roles => roles.join(","),
            },
            node.version.clone(),
            node.address.clone(),
            taints.collect::<Vec<_>>().join(" "),
        ]);
    }
    let through = kubernetes.through.as_ref();
    let ready = kubernetes
        .nodes
        .iter()
        .filter(|n| n.ready == "True")
        .count();
    format!(
        "{}\nKubernetes    {}{}, {ready} of {} nodes ready\n",
        table.text(),
        kubernetes.version,
        through.map_or_else(String::new, |host| format!(" through {host}")),
        kubernetes.nodes.len()
    )
}

fn state(node: &NodeLine) -> String {
    let ready = match node.ready.as_str() {
        "True" => "Ready",
        "False" => "NotReady",
        _ => "NotReady (no heartbeat)",
    };
    match &node.cordoned {
        None => ready.to_owned(),
        Some(cordon) => format!("{ready}, cordoned by {}", cordon.by),
    }
}

fn members(etcd: &Etcd) -> String {
    let voters = etcd.view.voters();
    let leader = etcd.view.leader.and_then(|id| etcd.view.by_id(id));
    let version = leader
        .and_then(|l| l.status.as_ref())
        .map(|s| s.version.as_str());
    let led = leader.map_or_else(
        || "NO LEADER".to_owned(),
        |leader| format!("leader {}", leader.member.label()),
    );
    format!(
        "{} {} of {} voters healthy, failure tolerance {}, {led}",
        version.unwrap_or_default(),
        voters.healthy,
        voters.total,
        voters.tolerance().max(0),
    )
}

fn backup(backup: Option<&BackupOverview>, now: Timestamp) -> String {
    let Some(backup) = backup else {
        return "NONE on this controller; create one: kopsrun backup create".to_owned();
    };
    let old = if backup.is_old(now) { ", OLD" } else { "" };
    let proven = match (&backup.verified, backup.verified_taken) {
        (Some(set), _) if *set == backup.newest => ", VERIFIED".to_owned(),
        (Some(_), Some(taken)) => format!(", the last VERIFIED one {} ago", ago(taken, now)),
        _ => ", none VERIFIED; verify it: kopsrun backup drill".to_owned(),
    };
    format!(
        "{} taken {} ago{old}{proven}",
        backup.newest,
        ago(backup.taken, now)
    )
}

fn ago(then: Timestamp, now: Timestamp) -> String {
    let passed: SignedDuration = now.duration_since(then);
    match (passed.as_hours(), passed.as_mins()) {
        (hours @ 48.., _) => format!("{} days", hours / 24),
        (hours @ 2.., _) => format!("{hours} hours"),
        (_, minutes) => format!("{minutes} minutes"),
    }
}
