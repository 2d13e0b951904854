//! `kopsrun certs renew`: renews certificates, one node at a time.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::cli::values::{parse_days, parse_validity};
use crate::language::inventory::UnknownNamePolicy;
use crate::operations::renew_certs::{CertificateUse, RenewOptions};
use crate::operations::rotate_certs::{
    DEFAULT_CA_DAYS, KeyPurpose, RotateCertsOptions, RotationGoal,
};
use clap::{Args, ValueEnum};

const EXAMPLES: &str = "\
Examples:
  kopsrun certs renew -i inventory.yml --plan
  kopsrun certs renew -i inventory.yml --only etcd --within 60d
  kopsrun certs renew -i inventory.yml --valid-for 365d --yes
  kopsrun certs renew -i inventory.yml --ca

A certificate is renewed if its CA key is on a host in the inventory. openssl
on that host signs it, so the CA key never leaves the host. Subject, names,
extensions and private keys do not change. All copies of a certificate get the
same new certificate. Old files are kept next to the new ones. A kubelet's
client certificate is renewed only if the kubelet has failed to do that itself.
The exit code is 2 if a certificate is due and can't be renewed.

Nodes are renewed one at a time. The next node starts only when every etcd
member answers on a new connection. etcd needs no restart. Control-plane
components that read a changed file are restarted.

You can interrupt this command at any time. To continue, run it again or use
`kopsrun resume`.";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum RenewScope {
    Etcd,
    Kubernetes,
}

/// Renew leaf certificates, one node at a time
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("plan", |plan| plan.help("Show what would be renewed without changing anything")))]
pub(super) struct RenewCertsArgs {
    /// Renew the CAs instead, with the same keys, for 3650d or --valid-for
    ///
    /// It also works after a CA has expired. etcd, the control plane and the kubelets restart.
    #[arg(long, conflicts_with_all = ["within", "paths", "limit"])]
    ca: bool,
    /// Renew only certificates signed by the etcd or the Kubernetes CAs
    #[arg(long, value_enum, value_name = "WHAT")]
    only: Option<RenewScope>,
    /// Renew only certificates that expire within this time
    #[arg(long, value_name = "TIME", value_parser = parse_days)]
    within: Option<i64>,
    /// Validity of the new certificates [default: same as the old ones]
    #[arg(long, value_name = "TIME", value_parser = parse_validity)]
    valid_for: Option<i64>,
    /// Also renew certificates in this file or directory (can be repeated)
    #[arg(long = "path", value_name = "PATH")]
    paths: Vec<String>,
    #[command(flatten)]
    planning: PlanArgs,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &RenewCertsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.planning.site(&args.operation, context)?;
    let mode = args.planning.mode();

    if args.ca {
        let options = RotateCertsOptions {
            goal: RotationGoal::Extend,
            only: match args.only {
                Some(RenewScope::Etcd) => vec![KeyPurpose::Etcd],
                Some(RenewScope::Kubernetes) => {
                    vec![KeyPurpose::Kubernetes, KeyPurpose::FrontProxy]
                }
                None => Vec::new(),
            },
            days: args.valid_for.unwrap_or(DEFAULT_CA_DAYS),
            ..RotateCertsOptions::default()
        };
        return args.operation.execute(options, mode, &site, context);
    }

    let limit = args.operation.hosts.limit.as_deref();
    let chosen = site
        .inventory
        .select("all", limit, UnknownNamePolicy::Fault)?;
    let options = RenewOptions {
        hosts: chosen.hosts.iter().map(ToString::to_string).collect(),
        paths: args.paths.clone(),
        only: args.only.map(|which| match which {
            RenewScope::Etcd => CertificateUse::Etcd,
            RenewScope::Kubernetes => CertificateUse::Kubernetes,
        }),
        within: args.within,
        days: args.valid_for,
        is_best_effort: false,
    };
    args.operation.execute(options, mode, &site, context)
}
