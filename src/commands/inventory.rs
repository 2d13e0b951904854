//! `kopsrun inventory`: shows the hosts, groups and variables of an inventory.

use super::vault::files;
use crate::cli::context::CommandContext;
use crate::cli::extra_vars;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::shared_args::{HostArgs, OutputFormat};
use crate::language::inventory::output::{self, InventoryOutput};
use crate::language::inventory::{Inventory as Loaded, UnknownNamePolicy};
use crate::language::value::Value;
use crate::language::yaml;
use clap::Args;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  kopsrun inventory -i inventory.yml --graph
  kopsrun inventory -i inventory.yml --list -l 'kube_node:!node5'
  kopsrun inventory -i inventory.ini --list --yaml --export --output inventory.yml
  kopsrun inventory -i inventory.yml --host node1";

/// Show the hosts, groups and variables of an inventory
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct InventoryArgs {
    #[command(flatten)]
    hosts: HostArgs,
    #[command(flatten)]
    what: InventoryView,
    #[command(flatten)]
    form: InventoryFormat,
    /// Also read group_vars/ and host_vars/ from this playbook directory
    #[arg(long, value_name = "DIR")]
    playbook_dir: Option<PathBuf>,
    /// Set extra variables for all hosts: k=v, JSON, YAML or @FILE
    #[arg(short, long = "extra-vars", value_name = "VARS")]
    extra_vars: Vec<String>,
}

/// One of these.
#[derive(Debug, Args)]
struct InventoryView {
    /// Show all groups, hosts and variables as JSON
    #[arg(long)]
    list: bool,
    /// Show the groups as a tree, starting at all or at GROUP
    #[arg(long, value_name = "GROUP", num_args = 0..=1, default_missing_value = "all")]
    graph: Option<String>,
    /// Show the variables of one host as JSON
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// List the hosts that match a pattern, one per line
    #[arg(long, value_name = "PATTERN")]
    hosts_of: Option<String>,
}

#[derive(Debug, Args)]
struct InventoryFormat {
    /// With --list or --host: print YAML instead of JSON
    #[arg(short, long)]
    yaml: bool,
    /// With --list: show variables at the group or host that defines them
    #[arg(long)]
    export: bool,
    /// With --list: write to this file
    ///
    /// `--output FILE` does the same, unless FILE is text, json or yaml.
    #[arg(long, value_name = "FILE")]
    output_file: Option<PathBuf>,
    /// With --graph: also show host and group variables
    #[arg(long)]
    vars: bool,
}

pub(super) fn run(args: &InventoryArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let what = &args.what;
    let chosen = [
        what.list,
        what.graph.is_some(),
        what.host.is_some(),
        what.hosts_of.is_some(),
    ];
    let message = match chosen.into_iter().filter(|chosen| *chosen).count() {
        0 => "No action selected, at least one of --host, --graph or --list needs to be specified.",
        1 => return show(args, context),
        _ => {
            "Conflicting options used, only one of --host, --graph or --list can be used at the same time."
        }
    };
    Err(CliFailure::new(ExitKind::Usage, message))
}

fn show(args: &InventoryArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    if let Some(dir) = &args.playbook_dir {
        context
            .ansible()
            .plugins
            .add_playbook_dir(&context.path(dir));
    }
    let mut inventory = context.inventory_or_none(&args.hosts)?;
    if let Some(dir) = &args.playbook_dir {
        inventory = inventory.with_playbook_dir(&context.path(dir)).into();
    }

    let extra = extra_vars::parse(&args.extra_vars, context)?;
    let limit = args.hosts.limit.as_deref();
    let limit = limit
        .map(|limit| inventory.select("all", Some(limit), UnknownNamePolicy::Fault))
        .transpose()?;
    let shown = InventoryOutput {
        limit: limit.as_ref().map(|selection| &*selection.hosts),
        export: args.form.export || context.config.flag("INVENTORY_EXPORT"),
        extra: Some(&extra),
    };

    let what = &args.what;
    if let Some(host) = &what.host {
        inventory.select(host, None, UnknownNamePolicy::Fault)?;
        let vars = output::host(&inventory, host, &shown)?;
        context.print(&args.form.document(&vars, context)?)?;
    } else if let Some(group) = &what.graph {
        context.print(&format!("{}\n", inventory.graph(group, args.form.vars)?))?;
    } else if let Some(pattern) = &what.hosts_of {
        names(&inventory, pattern, args, context)?;
    } else {
        let text = if args.form.yaml || context.yaml {
            yaml_text(&output::tree(&inventory, &shown)?)?
        } else {
            json(&output::list(&inventory, &shown)?)
        };
        match &args.form.output_file {
            // Omit the final newline, as ansible-inventory does.
            Some(file) => {
                files::write_output(file, None, text.trim_end_matches('\n').as_bytes(), context)?;
            }
            None => context.print(&text)?,
        }
    }

    crate::cli::warnings::show_of_var_files(&inventory, context);
    Ok(0)
}

fn names(
    inventory: &Loaded,
    pattern: &str,
    args: &InventoryArgs,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let limit = args.hosts.limit.as_deref();
    let hosts = inventory
        .select(pattern, limit, UnknownNamePolicy::Fault)?
        .hosts;
    match context.format {
        OutputFormat::Json => context.print_json(&hosts.iter().map(ToString::to_string).collect()),
        OutputFormat::Text => {
            let lines = hosts.iter().map(|host| format!("{host}\n"));
            context.print(&lines.collect::<String>())
        }
    }
}

impl InventoryFormat {
    fn document(&self, value: &Value, context: &CommandContext) -> Result<String, CliFailure> {
        if self.yaml || context.yaml {
            yaml_text(value)
        } else {
            Ok(json(&output::json(value)))
        }
    }
}

/// Formats JSON with the indentation of ansible-inventory.
fn json(json: &serde_json::Value) -> String {
    format!("{}\n", crate::output::json::to_indented(json))
}

fn yaml_text(value: &Value) -> Result<String, CliFailure> {
    let style = yaml::DumpStyle {
        flow: Some(false),
        ..yaml::DumpStyle::YAML
    };
    Ok(format!(
        "{}\n",
        yaml::dump(value, &style)?.trim_end_matches('\n')
    ))
}
