//! `kopsrun recover`: recovers a cluster that is down. It chooses the suitable operations and runs
//! them in order.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::operations::recovery::RecoverOptions;
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun recover -i inventory.yml --plan
  kopsrun recover -i inventory.yml --accept-new-host-key node2  # node2 is a new, empty machine
  kopsrun recover -i inventory.yml --fenced node3  # node3 is confirmed to be powered off
  kopsrun recover -i inventory.yml --from node1  # keep only the data on node1

This command first renews certificates that have expired.
Then it reads the etcd data on every reachable host and chooses the method
that loses the least data. It starts the members, recovers from a surviving
member, or restores the newest verified backup. Then empty machines rejoin as
etcd members and nodes. If all control-plane machines of a kubeadm cluster are
empty, it rebuilds them from a backup. Pods on living workers keep running.

A recovery from a surviving member stops that member and copies its data to the
controller. A temporary etcd turns the copy into a verified backup set. That
set is restored on all etcd hosts. Old data is moved aside. Writes that only
other members had will be lost.

Each operation shows its plan and asks for confirmation. After an interruption,
run the same command again.";

/// Recover etcd and the control plane with the least data loss
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("plan", |plan| plan.help("Show the surviving data and the plan without changing anything")))]
pub(crate) struct RecoverClusterArgs {
    #[command(flatten)]
    planning: PlanArgs,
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
    /// Accept only the host key with this fingerprint (SHA256:…)
    ///
    /// It confirms one new machine, and is stored also with --plan. The run is refused if no etcd or control-plane host presents it.
    #[arg(long, value_name = "FINGERPRINT", hide_short_help = true)]
    host_key: Option<String>,
    /// Directory on the controller with etcd and etcdutl
    ///
    /// The binaries are used for machines that do not have them. Before etcd 3.5, etcdctl is needed instead of etcdutl.
    #[arg(long, value_name = "DIR", env = "KOPSRUN_ETCD_PROGRAMS")]
    programs: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &RecoverClusterArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let options = RecoverOptions {
        fenced: args.fenced.clone(),
        from: args.from.clone(),
        host_key: args.host_key.clone(),
        programs: args.programs.as_deref().map(|dir| context.path(dir)),
        path: context
            .variable("PATH")
            .map_or_else(Vec::new, |path| std::env::split_paths(path).collect()),
        ..RecoverOptions::default()
    };
    let mode = args.planning.mode();
    let site = args.planning.site(&args.operation, context)?;
    args.operation.execute(options, mode, &site, context)
}
