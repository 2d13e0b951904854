//! `kopsrun node cordon`, `uncordon`, `label` and `taint`: small changes to node objects.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::cli::slow_hosts;
use crate::facts::addresses;
use crate::facts::node::{self, parse_labels};
use crate::journal::RunMeta;
use crate::steps::drain::settle_detached_pods;
use crate::steps::maintenance_cordon;
use crate::steps::taints::retaint;
use clap::Args;

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun node cordon node4 node5 -i inventory.yml\n  kopsrun node uncordon node4 node5 -i inventory.yml"
)]
pub(crate) struct NodesArgs {
    /// Node names, from the inventory or from Kubernetes
    #[arg(required = true)]
    nodes: Vec<String>,
    /// Show what would change without changing anything
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

/// Set or remove labels of a node
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun node label node4 disk=ssd zone- -i inventory.yml")]
pub(super) struct LabelArgs {
    node: String,
    /// key=value sets a label, key- removes it
    #[arg(required = true)]
    labels: Vec<String>,
    /// Show what would change without changing anything
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

/// Set or remove taints of a node
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun node taint node4 dedicated=db:NoSchedule -i inventory.yml\n  kopsrun node taint node4 dedicated- -i inventory.yml"
)]
pub(super) struct TaintArgs {
    node: String,
    /// key=value:EFFECT sets a taint, key- or key:EFFECT- removes it
    #[arg(required = true)]
    taints: Vec<String>,
    /// Show what would change without changing anything
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

/// Cordons the nodes if `on` is true. Otherwise uncordons them.
pub(crate) fn cordon(
    args: &NodesArgs,
    on: bool,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let by = format!(
        "{}@{}",
        run_record::user(context),
        RunMeta::new("", &[], Vec::new()).host
    );

    block_on(context, async {
        let kube = slow_hosts::with_notice(&site, context, node::open(&site)).await??;
        let all = addresses::list_nodes(&site, &kube).await?;
        let chosen: Result<Vec<&str>, _> = args
            .nodes
            .iter()
            .map(|node| node::require_node(&site, &all, node).map(node::name))
            .collect();

        let state = if on { "cordoned" } else { "uncordoned" };
        for node in chosen? {
            if args.plan {
                context.print(&format!("{node} would be {state}\n"))?;
                continue;
            }
            if on {
                kube.cordon(node, &by).await.map_err(kube_failure)?;
            } else {
                // Also remove the marks and the extra pods that an abandoned run may have left.
                match settle_detached_pods(&kube, Some(node)).await {
                    // An uncordon needs no right to pods.
                    Err(why) if why.is_rejected_by_policy() => {}
                    settled => settled.map_err(kube_failure)?,
                }
                maintenance_cordon::release(&kube, node).await?;
                kube.uncordon(node).await.map_err(kube_failure)?;
            }
            context.print(&format!("{node} is {state}\n"))?;
        }
        if !args.plan {
            let verb = if on { "node cordon" } else { "node uncordon" };
            run_record::record_change(verb, &args.operation, &site, context).await?;
        }
        Ok(0)
    })
}

pub(super) fn label(args: &LabelArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let labels = parse_labels::labels(&args.labels)?;
    let site = args.operation.site(context)?;

    block_on(context, async {
        let kube = slow_hosts::with_notice(&site, context, node::open(&site)).await??;
        let all = addresses::list_nodes(&site, &kube).await?;
        let node = node::name(node::require_node(&site, &all, &args.node)?);
        if args.plan {
            context.print(&format!(
                "{node} would be labelled: {}\n",
                args.labels.join(" ")
            ))?;
            return Ok(0);
        }

        kube.label(node, &labels).await.map_err(kube_failure)?;
        context.print(&format!("{node} is labelled\n"))?;
        run_record::record_change("node label", &args.operation, &site, context).await?;
        Ok(0)
    })
}

pub(super) fn taint(args: &TaintArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    // Report invalid arguments before any connection is opened.
    parse_labels::taints(&[], &args.taints)?;
    let site = args.operation.site(context)?;

    block_on(context, async {
        let kube = slow_hosts::with_notice(&site, context, node::open(&site)).await??;
        let all = addresses::list_nodes(&site, &kube).await?;
        let node = node::require_node(&site, &all, &args.node)?;

        if args.plan {
            let changes = args.taints.join(" ");
            context.print(&format!(
                "{} would be tainted: {changes}\n",
                node::name(node)
            ))?;
            return Ok(0);
        }

        let change = |now: &[_]| parse_labels::taints(now, &args.taints);
        let taints = retaint(&kube, node::name(node), change).await?;

        let texts = taints.iter().map(ToString::to_string).collect::<Vec<_>>();
        let now = match texts.as_slice() {
            [] => "no taints".to_owned(),
            texts => texts.join(", "),
        };
        context.print(&format!("{} has {now}\n", node::name(node)))?;
        run_record::record_change("node taint", &args.operation, &site, context).await?;
        Ok(0)
    })
}

fn kube_failure(error: crate::cluster::kube::KubeError) -> CliFailure {
    crate::step_engine::OperationError::from(error).into()
}
