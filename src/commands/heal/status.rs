//! `kopsrun heal status`, `pause`, `resume` and `now`: read and change the healing state that is
//! stored in the cluster. The daemon doesn't need to run.

use super::daemon::kube;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::cli::shared_args::OutputFormat;
use crate::cli::skip_check::{SafetyCheck, SkippedChecks, offer_checks};
use crate::cli::slow_hosts;
use crate::cli::values::parse_interval;
use crate::cluster::common_cause::group_by_cause;
use crate::facts::node;
use crate::healing::policy::{
    FleetState, HealRequest, HealingPause as Written, IncidentPhase, PauseScope,
};
use crate::healing::state_store::{HealingStateStore, HealingStatus as Found};
use crate::output::color::LineTone;
use crate::output::report::ReportText;
use crate::output::table::TextTable;
use crate::step_engine::hint::suggest_command;
use clap::Args;
use jiff::Timestamp;
use std::sync::{Mutex, PoisonError};

const NOBODY_ACTS: &str = "no daemon with `mode: act` holds the Kubernetes Lease";

#[derive(Debug, Args)]
struct FleetArgs {
    /// Namespace of the Lease and the ConfigMap that healing uses
    #[arg(long, value_name = "NAMESPACE", default_value = "kube-system")]
    namespace: String,
    #[command(flatten)]
    operation: OperationArgs,
}

/// Show incidents and pauses, or the next step for one node
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun heal status -i inventory.yml\n  kopsrun heal status node4 --config heal.yml -i inventory.yml"
)]
pub(super) struct HealStatusArgs {
    /// Check this node now, and show what blocks its remediation
    #[arg(requires = "config", conflicts_with = "namespace")]
    node: Option<String>,
    /// Settings file with the rules, checks and remediation steps
    #[arg(long, value_name = "FILE", requires = "node")]
    config: Option<std::path::PathBuf>,
    #[command(flatten)]
    fleet: FleetArgs,
}

/// Pause healing for all nodes, one node or one rule
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun heal pause --for 2h --message 'replacing switches' -i inventory.yml\n  kopsrun heal pause node4 --message 'debugging' -i inventory.yml"
)]
pub(super) struct PauseArgs {
    /// Pause only this node
    node: Option<String>,
    /// Pause only the nodes of this rule
    #[arg(long, value_name = "RULE", conflicts_with = "node")]
    rule: Option<String>,
    /// Length of the pause, such as 30m or 2h. Default: until `heal resume`
    #[arg(long = "for", value_name = "TIME", value_parser = parse_interval)]
    lasting: Option<std::time::Duration>,
    /// Reason for the pause, shown by `heal status`
    #[arg(long, value_name = "WHY")]
    message: String,
    #[command(flatten)]
    fleet: FleetArgs,
}

/// Resume healing for all nodes, one node or one rule
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun heal resume -i inventory.yml\n  kopsrun heal resume node4 -i inventory.yml"
)]
pub(super) struct ResumeHealingArgs {
    node: Option<String>,
    #[arg(long, value_name = "RULE", conflicts_with = "node")]
    rule: Option<String>,
    #[command(flatten)]
    fleet: FleetArgs,
}

/// Heal a node now, ignoring attempt limits and the window
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun heal now node4 -i inventory.yml")]
#[command(mut_arg("skip_check", offer_checks(&[SafetyCheck::Health])))]
pub(super) struct HealNowArgs {
    node: String,
    #[command(flatten)]
    skipped: SkippedChecks,
    #[command(flatten)]
    fleet: FleetArgs,
}

fn scope(node: Option<&String>, rule: Option<&String>) -> Option<PauseScope> {
    let rule = rule.map(|rule| PauseScope::Rule(rule.clone()));
    node.map(|node| PauseScope::Node(node.clone())).or(rule)
}

/// Applies `change` to the stored healing state, and returns the status afterwards. Refuses a
/// `node` that is not in the cluster.
fn change(
    fleet: &FleetArgs,
    node: Option<&String>,
    context: &CommandContext,
    change: impl Fn(&mut FleetState) + Send + Sync,
) -> Result<Found, CliFailure> {
    let site = fleet.operation.site_or_none(context)?;
    block_on(context, async {
        let healing_store = HealingStateStore {
            kube: slow_hosts::with_notice(&site, context, kube(&site)).await??,
            namespace: fleet.namespace.clone(),
            agent_of: None,
        };

        if let Some(node) = node {
            let all = healing_store
                .kube
                .nodes()
                .await
                .map_err(crate::step_engine::OperationError::from)?;
            if !all.iter().any(|known| node::name(known) == node) {
                let names: Vec<&str> = all.iter().map(node::name).collect();
                return Err(
                    CliFailure::new(ExitKind::Input, format!("node {node} not found"))
                        .hint(format!("known nodes: {}", names.join(", "))),
                );
            }
        }

        let failed = |why| CliFailure::new(ExitKind::Failed, why);
        if !healing_store.is_in_use().await.map_err(failed)? {
            let text = format!(
                "healing has never run in the namespace {}; if its settings name another, add: --namespace",
                fleet.namespace
            );
            crate::cli::warnings::show(&text, context);
        }
        healing_store.update(change).await.map_err(failed)?;
        healing_store.fleet().await.map_err(failed)
    })
}

pub(super) fn pause(args: &PauseArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let until = args
        .lasting
        .map(|long| Timestamp::now().saturating_add(long));
    let until = until.transpose();
    let until = until.map_err(|error| CliFailure::new(ExitKind::Input, error.to_string()))?;
    let pause = Written {
        of: scope(args.node.as_ref(), args.rule.as_ref()).unwrap_or(PauseScope::Fleet),
        until,
        why: args.message.clone(),
        by: run_record::user(context),
    };

    let found = change(&args.fleet, args.node.as_ref(), context, |fleet_state| {
        fleet_state.pause(&pause);
    })?;
    context.print(&format!("{}\n", describe_pause(&pause)))?;

    for (node, record) in &found.incidents {
        if let IncidentPhase::Acting { step } = record.phase
            && pause.covers(node, &record.rule)
        {
            context.print(&format!(
                "note: step {} of rule {} is under way on {node}. A reboot, a playbook, a reprovisioning or a cloud's order that has started can't be stopped.\n",
                step + 1,
                record.rule
            ))?;
        }
    }
    Ok(0)
}

fn describe_pause(pause: &Written) -> String {
    let until = match &pause.until {
        Some(until) => format!("until {}", until.strftime("%F %T UTC")),
        None => "until it is resumed".to_owned(),
    };
    format!(
        "healing is paused for {} {until} ({}: {})",
        pause.of, pause.by, pause.why
    )
}

pub(super) fn resume(args: &ResumeHealingArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let scope = scope(args.node.as_ref(), args.rule.as_ref());
    let pauses = Mutex::new((false, Vec::new()));
    change(&args.fleet, None, context, |fleet_state| {
        let before = fleet_state.pauses.len();
        fleet_state.resume(scope.as_ref());
        let left = fleet_state.pauses.iter();
        let left = left.filter(|pause| pause.is_valid(Timestamp::now()));
        *pauses.lock().unwrap_or_else(PoisonError::into_inner) = (
            fleet_state.pauses.len() < before,
            left.map(describe_pause).collect(),
        );
    })?;
    let (was_paused, left) = pauses.into_inner().unwrap_or_else(PoisonError::into_inner);

    let what = scope.unwrap_or(PauseScope::Fleet);
    context.print(&if was_paused {
        format!("healing resumed for {what}\n")
    } else {
        format!("nothing changed: there is no pause for {what}\n")
    })?;
    // Show the remaining pauses: one of them may still cover the node.
    for pause in left {
        context.print(&format!("note: {pause}\n"))?;
    }
    Ok(0)
}

pub(super) fn heal_now(args: &HealNowArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let request = HealRequest {
        force: args.skipped.contains(SafetyCheck::Health),
        by: run_record::user(context),
        at: Timestamp::now(),
    };
    let found = change(&args.fleet, Some(&args.node), context, |fleet_state| {
        fleet_state
            .requests
            .insert(args.node.clone(), request.clone());
    })?;

    let node = &args.node;
    let unless = if args.skipped.contains(SafetyCheck::Health) {
        ""
    } else {
        "The request is dropped if the node is healthy by then.\n"
    };
    context.print(&format!(
        "Healing of {node} is requested. The daemon starts it in its next reconcile loop.\nPauses, etcd quorum and `brake` still apply. The request expires in ten minutes.\n{unless}"
    ))?;
    if let Some(why) = found.held.get(node) {
        context.print(&format!("note: {node} is held back now: {why}\n"))?;
    }
    if found.leader.is_none() {
        context.print(&format!("note: {NOBODY_ACTS}\n"))?;
    }
    Ok(0)
}

pub(super) fn status(args: &HealStatusArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    if let (Some(node), Some(config)) = (&args.node, &args.config) {
        return super::daemon::explain(node, config, &args.fleet.operation, context);
    }

    let site = args.fleet.operation.site_or_none(context)?;
    let found = block_on(context, async {
        let healing_store = HealingStateStore {
            kube: slow_hosts::with_notice(&site, context, kube(&site)).await??,
            namespace: args.fleet.namespace.clone(),
            agent_of: None,
        };
        let found = healing_store.fleet().await;
        found.map_err(|why| CliFailure::new(ExitKind::Failed, why))
    })?;
    match context.format {
        OutputFormat::Json => {
            context.print_json(&serde_json::to_value(&found).map_err(CliFailure::internal)?)?;
        }
        OutputFormat::Text => {
            let mut report = draw(&found, Timestamp::now());
            for (node, record) in &found.incidents {
                if matches!(record.phase, IncidentPhase::NeedsHuman { .. }) {
                    report.field("hint", LineTone::Plain, &advise_replacement(node, context));
                }
            }
            context.print_report(&report)?;
        }
    }
    Ok(0)
}

/// Returns the hint for a node that healing can't repair.
pub(super) fn advise_replacement(node: &str, context: &CommandContext) -> String {
    let hint = suggest_command("if its machine is lost", "kopsrun replace-node").value(node);
    context.hint_completer.complete_hint(&hint).to_string()
}

fn draw(found: &Found, now: Timestamp) -> ReportText {
    let mut report = ReportText::default();
    let (tone, leader) = match &found.leader {
        Some(leader) => (LineTone::Plain, leader.as_str()),
        None => (LineTone::ATTENTION, NOBODY_ACTS),
    };
    report.field("leader", tone, leader);
    for pause in found.pauses.iter().filter(|pause| pause.is_valid(now)) {
        report.field("PAUSED", LineTone::ATTENTION, &describe_pause(pause));
    }
    if let Some(storm) = found.storm {
        let at = storm.strftime("%F %T UTC");
        let text = format!("too many nodes were unhealthy at once, last at {at}");
        report.field("storm", LineTone::ATTENTION, &text);
    }
    for cause in group_by_cause(found.held.iter().map(|(node, why)| (&**node, &**why))) {
        report.field("UNHEALTHY", LineTone::Bad, &cause.to_string());
    }

    if found.incidents.is_empty() {
        if found.held.is_empty() {
            report.field("incidents", LineTone::Plain, "none");
        }
        return report;
    }

    let mut table = TextTable::new(["NODE", "STATE", "SINCE (UTC)", "RULE", "WHY"]);
    for (node, record) in &found.incidents {
        let (tone, state) = match &record.phase {
            IncidentPhase::NeedsHuman { why } => {
                (LineTone::Bad, format!("NEEDS MANUAL ACTION: {why}"))
            }
            phase if record.well.is_some() => (
                LineTone::Good,
                format!("{}, healthy again", phase.describe()),
            ),
            phase => (LineTone::ATTENTION, phase.describe().to_owned()),
        };
        let since = record.since.strftime("%F %T").to_string();
        table.row([
            node.clone(),
            state,
            since,
            record.rule.clone(),
            record.why.clone(),
        ]);
        table.set_tone("STATE", tone);
    }
    report.gap();
    report.table(&table);
    report
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::healing::policy::{AppliedChanges, NodeIncident};
    use crate::output::color::AnsiPainter;
    use std::collections::BTreeMap;

    #[test]
    fn it_reads_well_at_three_in_the_morning() {
        let now: Timestamp = "2026-12-18T03:00:00Z".parse().expect("a time");
        let pauses = vec![Written {
            of: PauseScope::Node("node7".to_owned()),
            until: Some("2026-12-18T05:00:00Z".parse().expect("a time")),
            why: "I debug it".to_owned(),
            by: "alice".to_owned(),
        }];
        let record = NodeIncident {
            rule: "workers".to_owned(),
            why: "Ready is Unknown (NodeStatusUnknown)".to_owned(),
            since: "2026-12-18T02:41:00Z".parse().expect("a time"),
            phase: IncidentPhase::NeedsHuman {
                why: "no remediation step is left to try".to_owned(),
            },
            ours: AppliedChanges::default(),
            boot: None,
            well: None,
            asked: false,
            replaced: false,
        };

        let found = Found {
            held: Default::default(),
            leader: Some("ops@one_1".to_owned()),
            incidents: BTreeMap::from([("node4".to_owned(), record)]),
            pauses,
            storm: None,
        };
        insta::assert_snapshot!(draw(&found, now).paint(AnsiPainter { on: false }), @"
        leader        ops@one_1
        PAUSED        healing is paused for node7 until 2026-12-18 05:00:00 UTC (alice: I debug it)

        NODE   STATE                                                    SINCE (UTC)          RULE     WHY
        node4  NEEDS MANUAL ACTION: no remediation step is left to try  2026-12-18 02:41:00  workers  Ready is Unknown (NodeStatusUnknown)
        ");
    }
}
