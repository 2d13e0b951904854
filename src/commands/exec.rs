//! `kopsrun exec`: runs one task on the selected hosts.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::cli::playbook_request;
use crate::cli::profile::ProfileFormat;
use crate::cli::run_playbooks;
use crate::cli::run_record;
use crate::cli::shared_args::OutputFormat;
use crate::cli::shared_args::{BecomeArgs, ConnectionArgs, HostArgs, RecordArgs, RunArgs};
use crate::language::inventory::UnknownNamePolicy;
use crate::runner::PlaySource;
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun exec node4 -i inventory.yml -- uptime
  kopsrun exec etcd -i inventory.yml -m shell -a 'journalctl -u etcd | tail'
  kopsrun exec 'kube_node:!node5' -b -m service -a 'name=containerd state=restarted'
  kopsrun exec all -i inventory.yml -m setup -a 'filter=ansible_distribution*' -v

As in Ansible, -o without a format, or --one-line, prints one line per host.";

/// Run a command or a module on the selected hosts
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ExecArgs {
    /// Host pattern: all, a group, a host, or for example 'etcd:!node3'
    pattern: String,
    /// The command to run, instead of --args
    #[arg(last = true, value_name = "COMMAND", conflicts_with = "args")]
    command: Vec<String>,
    /// The module to run
    #[arg(
        short,
        long = "module-name",
        visible_alias = "module",
        value_name = "MODULE",
        default_value = "command"
    )]
    module: String,
    /// Module arguments: k=v, JSON or a command line
    #[arg(
        short,
        long,
        value_name = "ARGS",
        default_value = "",
        allow_hyphen_values = true
    )]
    args: String,
    /// Only list the matching hosts
    #[arg(long = "list-hosts")]
    list_hosts: bool,
    #[command(flatten)]
    hosts: HostArgs,
    #[command(flatten)]
    run: RunArgs,
    #[command(flatten)]
    escalation: BecomeArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    records: RecordArgs,
}

impl ExecArgs {
    fn module_arguments(&self) -> String {
        let is_command = self.module.rsplit('.').next() == Some("command");
        match self.command.as_slice() {
            [] => self.args.clone(),
            // Each word stays one argument, also one that looks like the module's own `chdir=`.
            [_, _, ..] if is_command => serde_json::json!({ "argv": self.command }).to_string(),
            words => words.join(" "),
        }
    }
}

pub(super) fn run(args: &ExecArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    crate::cli::log_file::open(context);
    let inventory = context.inventory_or_none(&args.hosts)?;
    let limit = args.hosts.limit.as_deref();
    let selection = inventory.select(&args.pattern, limit, UnknownNamePolicy::Fault)?;
    // For --list-hosts, an empty list is a valid result, unless the inventory is missing or broken.
    let is_answer = args.list_hosts && !inventory.hosts().is_empty();
    if selection.hosts.is_empty() && !is_answer && !context.as_ansible {
        return Err(CliFailure::no_hosts(&inventory));
    }

    if args.list_hosts && context.format == OutputFormat::Json {
        let names: Vec<&str> = selection.hosts.iter().map(AsRef::as_ref).collect();
        let listing = serde_json::json!({ "hosts": names });
        context.print(&format!("{}{listing}\n", context.line_begin()))?;
        return Ok(0);
    }
    if args.list_hosts {
        let names = selection.hosts.iter().map(|host| format!("    {host}\n"));
        let names: String = names.collect();
        context.print(&format!("  hosts ({}):\n{names}", selection.hosts.len()))?;
        return Ok(0);
    }

    let task = PlaySource::Task {
        pattern: args.pattern.clone(),
        module: args.module.clone(),
        args: args.module_arguments(),
    };
    let mut request = playbook_request::build_runnable(
        task,
        inventory,
        &args.connection,
        &args.escalation,
        context,
    )?;
    playbook_request::add_run_options(&mut request, &args.run, context)?;
    request.limit.clone_from(&args.hosts.limit);

    let record = run_record::create(
        "exec",
        &context.command_line,
        &context.named_sources(&args.hosts),
        &args.records,
        context,
    )?;
    run_playbooks::run(
        request,
        &OperationArgs::for_play(
            &args.hosts,
            &args.escalation,
            &args.connection,
            &args.records,
        ),
        record,
        &ProfileFormat::Nothing,
        context,
    )
}
