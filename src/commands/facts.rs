//! `kopsrun facts`: gathers, shows and clears the cached facts of hosts.

use crate::cli::connection_pool;
use crate::cli::context::CommandContext;
use crate::cli::etcd_fact_cache;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::playbook_request;
use crate::cli::run_playbooks;
use crate::cli::run_record;
use crate::cli::shared_args::{
    BecomeArgs, ConnectionArgs, HostArgs, OutputFormat, RecordArgs, RunArgs,
};
use crate::facts::cluster_identity::inventory_key;
use crate::journal::EventSink;
use crate::language::inventory::UnknownNamePolicy;
use crate::output::table::TextTable;
use crate::runner::facts::{self, FactCache};
use crate::runner::{PlaySource, SshTransport};
use crate::step_engine::cluster_facts;
use crate::step_engine::hint::suggest_command;
use clap::Args;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  kopsrun facts -i inventory.yml  # list cached facts with their age
  kopsrun facts -i inventory.yml --gather all
  kopsrun facts -i inventory.yml --show node1
  kopsrun facts -i inventory.yml --clear node3

Plays use cached facts if you set fact_caching = jsonfile in ansible.cfg, or
ANSIBLE_CACHE_PLUGIN=jsonfile. This also works for hosts that are down or
excluded by --limit. With fact_caching = etcd, all users of that etcd share the
facts (see docs/modules.md).";

/// Gather, show or clear cached host facts
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct FactsArgs {
    /// Gather facts from the matching hosts now
    #[arg(long, value_name = "PATTERN", num_args = 0..=1, default_missing_value = "all", conflicts_with_all = ["show", "clear"])]
    gather: Option<String>,
    /// Show the cached facts of one host as JSON
    #[arg(long, value_name = "HOST", conflicts_with = "clear")]
    show: Option<String>,
    /// Clear the cached facts of the matching hosts
    #[arg(long, value_name = "PATTERN")]
    clear: Option<String>,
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

pub(super) fn run(args: &FactsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let shared = crate::cli::block_on(context, etcd_fact_cache::open(context))?;
    let done = show_facts(args, context);
    if let Some(shared) = shared {
        crate::cli::block_on(context, async {
            shared.send(context).await;
            Ok(())
        })?;
    }
    done
}

fn show_facts(args: &FactsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let settings = run_playbooks::facts(context);
    let cache = FactCache::new(&folder(args, context), &settings.prefix, settings.ttl);

    if let Some(pattern) = &args.gather {
        return gather(pattern, args, context);
    }

    if let Some(host) = &args.show {
        let facts = cache.load(host).map_err(CliFailure::internal)?;
        let facts = facts.ok_or_else(|| {
            CliFailure::new(
                ExitKind::Input,
                format!("no fresh facts of {host} are cached"),
            )
            .hint(suggest_command("gather them", "kopsrun facts --gather").value(&host))
        })?;
        context.print_json(&facts.into())?;
        return Ok(0);
    }

    if let Some(pattern) = &args.clear {
        let inventory = context.inventory(&args.hosts)?;
        for host in inventory
            .select(
                pattern,
                args.hosts.limit.as_deref(),
                UnknownNamePolicy::Fault,
            )?
            .hosts
        {
            let known = cache.clear(&host).map_err(CliFailure::internal)?;
            context.print(&format!(
                "{host}: {}\n",
                if known { "cleared" } else { "no cached facts" }
            ))?;
        }
        return Ok(0);
    }

    list(&cache, context)
}

/// Returns the directory of the configured fact cache (`fact_caching = jsonfile`), which plays use
/// too. If none is configured, each inventory has a directory of its own, because the hosts of two
/// clusters may have the same names. Without an inventory, it is the one that was last gathered.
fn folder(args: &FactsArgs, context: &CommandContext) -> PathBuf {
    if let Some(configured) = run_playbooks::facts(context).cache {
        return configured;
    }
    let own = run_playbooks::own_facts(context);
    let last = own.join(".last-gathered");
    let sources = context.named_sources(&args.hosts);
    if sources.is_empty() {
        return std::fs::read_to_string(last).map_or(own, PathBuf::from);
    }

    let folder = cluster_facts::directory(&own, &inventory_key(&sources));
    if args.gather.is_some() {
        let _only_without_inventory =
            cluster_facts::write_private(&last, folder.as_os_str().as_encoded_bytes());
    }
    folder
}

fn list(cache: &FactCache, context: &CommandContext) -> Result<u8, CliFailure> {
    let entries = cache.list().map_err(CliFailure::internal)?;
    if context.format == OutputFormat::Json {
        let rows: Vec<_> = entries
            .iter()
            .map(|entry| serde_json::json!({"host": entry.host, "age_seconds": entry.age.as_secs(), "stale": entry.stale}))
            .collect();
        context.print_json(&rows.into())?;
        return Ok(0);
    }

    let mut table = TextTable::new(["HOST", "AGE", "STATE"]);
    for entry in &entries {
        let state = if entry.stale { "too old" } else { "fresh" };
        table.row([entry.host.clone(), age(entry.age), state.to_owned()]);
    }
    context.print(&if entries.is_empty() {
        "no facts are cached\n".to_owned()
    } else {
        table.text()
    })?;
    Ok(0)
}

/// Formats an age as `42 s`, `7 min`, `5 h 12 min` or `3 d 4 h`.
fn age(age: Duration) -> String {
    let seconds = age.as_secs();
    match (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, minutes) => format!("{minutes} min"),
        (0, hours, minutes) => format!("{hours} h {minutes} min"),
        (days, hours, _) => format!("{days} d {hours} h"),
    }
}

fn gather(pattern: &str, args: &FactsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let inventory = context.inventory(&args.hosts)?;
    inventory.select(
        pattern,
        args.hosts.limit.as_deref(),
        UnknownNamePolicy::Fault,
    )?;

    let mut request = playbook_request::build_runnable(
        PlaySource::Playbooks(Vec::new()),
        inventory,
        &args.connection,
        &args.escalation,
        context,
    )?;
    playbook_request::add_run_options(&mut request, &args.run, context)?;
    request.limit.clone_from(&args.hosts.limit);
    request.facts.cache = Some(folder(args, context));

    let pool = connection_pool::pool(&args.connection, context)?;
    let record = run_record::create(
        "facts",
        &context.command_line,
        &context.sources(&args.hosts)?,
        &args.records,
        context,
    )?;
    let record = Arc::new(record);

    crate::cli::block_on(context, async {
        let sink: Arc<dyn EventSink> = Arc::clone(&record) as Arc<dyn EventSink>;
        let result =
            facts::gather(&request, pattern, Arc::new(SshTransport::new(pool)), sink).await;
        run_playbooks::finish(result, record.as_ref())
    })
}
