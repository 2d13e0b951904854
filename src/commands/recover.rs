//! `kopsrun recover`: one command for a cluster that is down. It runs the operations that fit, one after the other.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::slow_hosts;
use crate::journal::RunMeta;
use crate::operations::OperationRequest;
use crate::operations::engine::RunMode;
use crate::operations::ops::recover_etcd::RecoverOptions;
use crate::operations::ops::recovery::{self, RecoveryAction, RecoveryPlan};
use crate::operations::ops::replace_node::ReplaceOptions;
use crate::operations::ops::restore_etcd::{RestoreEtcdOptions, RestoreOverrides};
use crate::operations::ops::start_etcd::ColdstartOptions;
use crate::operations::steps::members::MemberChange;
use clap::Args;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun recover -i inventory.yml --plan
  kopsrun recover -i inventory.yml --accept-new-host-key node2  # node2 is a new, empty machine
  kopsrun recover -i inventory.yml --fenced node3  # node3 is confirmed to be powered off
  kopsrun recover -i inventory.yml --from node1  # keep only the data on node1

This command reads the etcd data on every reachable host and chooses the method
that loses the least data. It starts the members, recovers from a surviving
member, or restores the newest verified backup. Then empty machines rejoin as
etcd members and nodes.

A recovery from a surviving member stops that member and copies its data to the
controller. A temporary etcd turns the copy into a verified backup set. That
set is restored on all etcd hosts. Old data is moved aside. Writes that only
other members had will be lost.

Each operation shows its plan and asks for confirmation. After an interruption,
run the same command again.";

/// Recover etcd and the control plane with the least data loss
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RecoverClusterArgs {
    /// Show the surviving data and the plan without changing anything
    #[arg(long)]
    plan: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Confirm that this unreachable host is powered off
    ///
    /// The host is left out. It must not come back with its old etcd data. Can be repeated.
    #[arg(long, value_name = "NODE")]
    fenced: Vec<String>,
    /// Recover etcd from this host's data
    ///
    /// The data of all other members, and newer backups, are not used. It is refused while etcd has quorum.
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
    /// Directory on the controller with etcd and etcdutl
    ///
    /// The binaries are used for machines that do not have them. Before etcd 3.5, etcdctl is needed instead of etcdutl.
    #[arg(long, value_name = "DIR", env = "KOPSRUN_ETCD_PROGRAMS")]
    programs: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

/// The key of [`RecordedRecovery`] among the options of a run.
const RECORD_KEY: &str = "recover";

/// What `resume` needs to go on after the part that was interrupted.
#[derive(Serialize, Deserialize)]
struct RecordedRecovery {
    fenced: Vec<String>,
    programs: Option<PathBuf>,
}

/// After `resume` has finished this run: the rest of the recovery that it is a part of. Returns 0 for any other run.
pub(super) fn continue_after(
    meta: &RunMeta,
    operation: OperationArgs,
    yes: bool,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let Ok(RecordedRecovery { fenced, programs }) =
        serde_json::from_value(meta.options[RECORD_KEY].clone())
    else {
        return Ok(0);
    };
    let args = RecoverClusterArgs {
        plan: false,
        yes,
        fenced,
        from: None,
        programs,
        operation,
    };
    run_actions(&args, true, context)
}

pub(super) fn run(args: &RecoverClusterArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    // No assessment comes first: it refuses in the very situations in which a person has to choose the data.
    if args.from.is_some() {
        let action = RecoveryAction::FromSurvivor(args.from.clone());
        let code = carry_out(&action, args, context)?;
        if code != 0 || args.plan {
            return Ok(code);
        }
    }
    run_actions(args, args.from.is_some(), context)
}

/// `has_begun`: an earlier part of this recovery is done.
fn run_actions(
    args: &RecoverClusterArgs,
    has_begun: bool,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let mut done = Vec::new();
    loop {
        let site = args.operation.site(context)?;
        let plan = block_on(context, async {
            let assess = recovery::assess(&site, &args.fenced);
            Ok(slow_hosts::with_notice(&site, context, assess).await?)
        })?;
        show(&plan, context)?;
        let Some(action) = plan.actions.first() else {
            return Ok(if plan.problems.is_empty() {
                0
            } else {
                ExitKind::Failed.code()
            });
        };
        // Data are replaced only for the disaster that the person has called us for.
        let replaces_data = matches!(
            action,
            RecoveryAction::Restore(_) | RecoveryAction::FromSurvivor(_)
        );
        if done.contains(action) || replaces_data && (has_begun || !done.is_empty()) {
            return Err(CliFailure::new(
                ExitKind::Failed,
                "the cluster is still failing, or has failed again, after the last recovery operation",
            )
            .hint("find the cause: kopsrun doctor"));
        }
        let code = carry_out(action, args, context)?;
        if code != 0 || args.plan {
            return Ok(code);
        }
        done.push(action.clone());
    }
}

fn show(plan: &RecoveryPlan, context: &CommandContext) -> Result<(), CliFailure> {
    let actions: Vec<String> = plan.actions.iter().map(ToString::to_string).collect();
    if context.format == OutputFormat::Json {
        let event = serde_json::json!({ "event": "recovery", "notes": plan.notes, "actions": actions, "problems": plan.problems });
        return context.print(&format!("{}{event}\n", context.line_begin()));
    }
    let end = match (actions.is_empty(), plan.problems.is_empty()) {
        (false, _) => format!("To do: {}\n", actions.join(", then ")),
        (true, false) => plan.problems.join("\n"),
        (true, true) => {
            "Nothing is left to recover. To check certificates, disks and backups too: kopsrun doctor"
                .to_owned()
        }
    };
    context.print(&format!("{}\n{end}\n", plan.notes.join("\n")))
}

/// Each part is a run of its own, as if it had been typed.
fn carry_out(
    action: &RecoveryAction,
    args: &RecoverClusterArgs,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let programs = args.programs.as_deref().map(|dir| context.path(dir));
    let path = context
        .variable("PATH")
        .map_or_else(Vec::new, |path| std::env::split_paths(path).collect());
    let fenced = args.fenced.clone();
    let whole = serde_json::json!(RecordedRecovery {
        fenced: fenced.clone(),
        programs: programs.clone()
    });
    let request: OperationRequest = match action.clone() {
        RecoveryAction::Coldstart => ColdstartOptions {}.into(),
        RecoveryAction::FromSurvivor(from) => RecoverOptions {
            fenced,
            from,
            programs,
            path,
        }
        .into(),
        RecoveryAction::Restore(set) => {
            let overrides = RestoreOverrides {
                fenced,
                ..Default::default()
            };
            RestoreEtcdOptions {
                set,
                overrides,
                programs,
                path,
            }
            .into()
        }
        RecoveryAction::Reclaim => MemberChange::Reclaim {}.into(),
        RecoveryAction::RemoveCorrupt { ids, .. } => MemberChange::RemoveCorrupt(ids).into(),
        RecoveryAction::RemoveMember(id) => MemberChange::Remove(id).into(),
        RecoveryAction::ReplaceNode(node) => ReplaceOptions {
            node,
            ..Default::default()
        }
        .into(),
    };
    let mode = RunMode {
        plan_only: args.plan,
        yes: args.yes,
    };
    let site = args.operation.site(context)?;
    args.operation
        .execute_part(&request, mode, Some((RECORD_KEY, whole)), &site, context)
}
